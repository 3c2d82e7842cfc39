/* Requests to the cluster, by the local member's admin socket or by trustd, and waiting for it. */
#ifndef CONCLAVE_ADMIN_CLUSTER_H
#define CONCLAVE_ADMIN_CLUSTER_H

#include <jansson.h>
#include <stdint.h>
#include "admin/host/config.h"
#include "lib/cli/ctl_flags.h"
#include "lib/survey/sources.h"
#include "lib/trust/error.h"

#define ADMIN_FLAG_TIMEOUT(time)                                                                   \
    {                                                                                              \
        .name = "timeout", .type = CTL_FLAG_DURATION, .initial = (time),                           \
        .usage = "how long to wait for the cluster at each step"                                   \
    }

enum { CLUSTER_CALL_MS = 20000 };

/* The pacing of a polling loop. */
struct cluster_wait {
    uint64_t start_ms, timeout_ms;
};
uint64_t cluster_timeout_ms(const struct ctl_args *args);
struct cluster_wait cluster_wait_begin(uint64_t timeout_ms);
/* Pauses and returns true, and reports progress once the wait is noticeable. After the timeout it
 * reports a failure and returns false. `what` completes "waiting for ...". */
bool cluster_wait_more(const struct cluster_wait *w, const char *what, const char *why);
/* The same after a failed request. An error that is not to be retried is reported at once. */
bool cluster_retry(const struct cluster_wait *w, const char *what, const struct trust_error *e);
/* The same, but it says why the cluster is busy only after a while, or at the timeout. Each step of
 * another host's join looks like a fault for some seconds. */
bool cluster_retry_calmly(const struct cluster_wait *w, const char *what,
                          const struct trust_error *e);

/* A trustd operation in this host's name, repeated while the cluster is busy or unreachable.
 * Takes `request`, which may be NULL, as may `ret`. Reports a failure. */
int cluster_request(const char *trust_dir, const char *operation, json_t *request,
                    uint64_t timeout_ms, json_t **ret);

/* What the local member says of the cluster, which needs no quorum. */
struct local_view {
    struct arena pool;
    struct view view; /* empty if the member does not respond */
};
/* Reports nothing. */
struct local_view cluster_view(const struct admin_settings *s);
void local_view_fini(struct local_view *v);

/* The member of trustd's list with this value in the field `key`; or NULL. */
const json_t *cluster_find(const json_t *list, const char *key, const char *value);
/* The same in another array, such as the "hosts" of trustd's overview. */
const json_t *cluster_find_in(const json_t *object, const char *list, const char *key,
                              const char *value);
/* The name of a member of trustd's list, or its ID if it has not started. */
const char *cluster_name_of(const json_t *member);
/* The `name`s of an array of objects, or its strings, with commas; free(). */
char *cluster_names(const json_t *list);
/* Names the members that have not got a change, if the response lists any. */
void cluster_warn_unreached(const json_t *response, bool is_revocation);

/* Removes a member by the admin socket; it may be the local one. Reports a failure. */
int cluster_remove_member(const struct admin_settings *s, uint64_t id, bool ignores_absent,
                          uint64_t timeout_ms);

#endif
