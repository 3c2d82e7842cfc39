/* What the commands token, cert and ca share: requests to trustd, and the wording of times. */
#ifndef CONCLAVE_ADMIN_AUTHORITY_H
#define CONCLAVE_ADMIN_AUTHORITY_H

#include <jansson.h>
#include <stdint.h>
#include "admin/cluster/cluster.h"

#define AUTHORITY_FLAG_TIMEOUT ADMIN_FLAG_TIMEOUT("10s")

/* The trust directory of this enrolled host; free(). NULL after a reported failure. */
char *authority_dir(const struct ctl_args *args, bool needs_member);
/* cluster_request from that directory. Warns of members that have not got a change. */
int authority_ask(const struct ctl_args *args, bool needs_member, const char *operation,
                  json_t *request, json_t **ret);

/* A flag or argument such as 90d or 1h30m. Reports a usage error that names `what`. */
int authority_read_duration(const char *what, const char *text, int64_t *ret_s);

struct time_text {
    char text[64];
};
/* "2027-01-31 12:00:00 UTC" */
struct time_text authority_date(int64_t time);
/* "90d", "1h30m0s" */
struct time_text authority_duration(int64_t seconds);

#endif
