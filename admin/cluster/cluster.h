/* Requests to the cluster, by the local member's admin socket or by trustd, and waiting for it. */
#ifndef CONCLAVE_ADMIN_CLUSTER_H
#define CONCLAVE_ADMIN_CLUSTER_H

#include <jansson.h>
#include <stdint.h>
#include "admin/host/config.h"
#include "admin/json/etcd_messages.h"
#include "admin/json/trustd_messages.h"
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

/* trustd's overview, by cluster_request. */
int cluster_get_overview(const char *trust_dir, uint64_t timeout_ms, struct arena *pool,
                         struct overview *ret);
/* These three make one attempt, and report nothing. After a failure, *ret is empty. */
int cluster_try_overview(const char *trust_dir, long timeout_ms, struct arena *pool,
                         struct overview *ret, struct trust_error *e);
/* The members as trustd lists them, with their addresses. */
int cluster_try_members(const char *trust_dir, long timeout_ms, struct arena *pool,
                        struct raft_members *ret, struct trust_error *e);
/* The members as the member at this admin socket lists them, with their URLs. */
int cluster_try_member_list(const char *socket, bool is_linearizable, struct arena *pool,
                            struct etcd_members *ret, struct trust_error *e);

/* What the local member says of the cluster, which needs no quorum. */
struct local_view {
    struct arena pool;
    struct view view; /* empty if the member does not respond */
};
/* Reports nothing. */
struct local_view cluster_view(const struct admin_settings *s);
void local_view_fini(struct local_view *v);

/* Names the members that have not got a change, if the response lists any. */
void cluster_warn_unreached(const json_t *response, bool is_revocation);

/* Removes a member by the admin socket; it may be the local one. Reports a failure. */
int cluster_remove_member(const struct admin_settings *s, uint64_t id, bool ignores_absent,
                          uint64_t timeout_ms);

#endif
