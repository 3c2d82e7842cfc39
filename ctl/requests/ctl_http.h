/* Asks the endpoints over HTTP for what the v3 API does not report. */
#ifndef CONCLAVE_CTL_CTL_HTTP_H
#define CONCLAVE_CTL_CTL_HTTP_H

#include "ctl/requests/key_range.h"

/* The body from the first endpoint that responds (free()), or NULL unless its status is 200. */
char *ctl_http_get(struct ctl *c, const char *path, const char *authorization);
/* The same from one URL, without a login. */
char *ctl_http_get_at(struct ctl *c, const char *url, const char *path);
/* A value in a body of /metrics, which may be NULL; -1 if it is out of range. */
int64_t ctl_http_metric(const char *metrics, const char *name, int64_t otherwise);
/* The user's password or token as that header (wipe it, and free()), or NULL. */
char *ctl_http_authorization(const struct ctl *c);

/* For an empty range: warns if its first key exists in the v2 API, or if that needs a login. */
void ctl_http_warn_of_v2(struct ctl *c, struct key_range range);

#endif
