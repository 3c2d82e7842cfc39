#include "admin/cluster/cluster.h"

#include <stdlib.h>
#include <string.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/proto/removal.h"
#include "lib/trust/call.h"
#include "lib/util/clock.h"
#include "lib/trust/host.h"
#include "lib/util/xmalloc.h"

enum { POLL_FAST_MS = 50, POLL_SLOW_MS = 250, QUIET_MS = 1000, CALM_MS = 15000, VIEW_MS = 3000 };

/* ---- waiting ---- */

uint64_t cluster_timeout_ms(const struct ctl_args *args)
{
    return (uint64_t)MAX(ctl_args_int(args, "timeout"), 0) / 1000000;
}

struct cluster_wait cluster_wait_begin(uint64_t timeout_ms)
{
    return (struct cluster_wait){.start_ms = clock_monotonic_ms(), .timeout_ms = timeout_ms};
}

static bool wait_more(const struct cluster_wait *w, const char *what, const char *why,
                      uint64_t explain_ms)
{
    uint64_t waited_ms = clock_monotonic_ms() - w->start_ms;

    if (waited_ms >= w->timeout_ms) {
        admin_fail("timed out waiting for %s: %s", what, why);
        return false;
    }
    if (waited_ms >= explain_ms)
        admin_waiting("Waiting for %s: %s", what, why);
    else if (waited_ms >= QUIET_MS)
        admin_waiting("Waiting for %s.", what);
    admin_sleep_ms(waited_ms < QUIET_MS ? POLL_FAST_MS : POLL_SLOW_MS);
    return true;
}

bool cluster_wait_more(const struct cluster_wait *w, const char *what, const char *why)
{
    return wait_more(w, what, why, QUIET_MS);
}

bool cluster_retry(const struct cluster_wait *w, const char *what, const struct trust_error *e)
{
    if (trust_should_retry(e))
        return cluster_wait_more(w, what, e->text);
    admin_fail("%s", e->text);
    return false;
}

bool cluster_retry_calmly(const struct cluster_wait *w, const char *what,
                          const struct trust_error *e)
{
    return e->code == TRUST_BUSY ? wait_more(w, what, e->text, CALM_MS) : cluster_retry(w, what, e);
}

int cluster_request(const char *trust_dir, const char *operation, json_t *request,
                    uint64_t timeout_ms, json_t **ret)
{
    struct cluster_wait w = cluster_wait_begin(timeout_ms);
    json_auto_t *owned = request;
    struct trust_error e;

    while (trust_request(trust_dir, operation, owned, CLUSTER_CALL_MS, ret, &e) < 0)
        if (!cluster_retry(&w, "the cluster", &e))
            return -1;
    return 0;
}

int cluster_get_overview(const char *trust_dir, uint64_t timeout_ms, struct arena *pool,
                         struct overview *ret)
{
    json_auto_t *response = NULL;

    if (cluster_request(trust_dir, "overview", NULL, timeout_ms, &response) < 0)
        return -1;
    *ret = overview_decode(pool, response);
    return 0;
}

int cluster_try_overview(const char *trust_dir, long timeout_ms, struct arena *pool,
                         struct overview *ret, struct trust_error *e)
{
    json_auto_t *response = NULL;
    int r = trust_request(trust_dir, "overview", NULL, timeout_ms, &response, e);

    *ret = overview_decode(pool, r == 0 ? response : NULL);
    return r;
}

/* ---- the members ---- */

int cluster_try_members(const char *trust_dir, long timeout_ms, struct arena *pool,
                        struct raft_members *ret, struct trust_error *e)
{
    json_auto_t *response = NULL;
    int r = trust_request(trust_dir, "members", NULL, timeout_ms, &response, e);

    *ret = raft_members_decode(pool, r == 0 ? response : NULL);
    return r;
}

int cluster_try_member_list(const char *socket, bool is_linearizable, struct arena *pool,
                            struct etcd_members *ret, struct trust_error *e)
{
    json_auto_t *request = etcd_member_list_encode(is_linearizable), *response = NULL;
    int r = trust_call_member(socket, "/v3/cluster/member/list", request, CLUSTER_CALL_MS,
                              &response, e);

    *ret = etcd_member_list_decode(pool, r == 0 ? response : NULL);
    return r;
}

struct local_view cluster_view(const struct admin_settings *s)
{
    CLEANUP(freep) char *url = xasprintf("unix://%s", admin_socket(s));
    CLEANUP(reply_fini) struct reply reply = {0};
    struct local_view local = {0};
    struct source source = {0};

    if (request_send(
            &(struct request_args){.url = url, .path = "/conclave/view", .timeout_ms = VIEW_MS},
            &reply))
        source_read_view(&local.pool, &source, bytes_str(reply.text));
    local.view = source.view;
    return local;
}

void local_view_fini(struct local_view *v)
{
    arena_fini(&v->pool);
}

int cluster_remove_member(const struct admin_settings *s, uint64_t id, bool ignores_absent,
                          uint64_t timeout_ms)
{
    const char *path = proto_removal_path(ignores_absent);
    json_auto_t *request = etcd_member_remove_encode(id);
    struct cluster_wait w = cluster_wait_begin(timeout_ms);
    struct trust_error e;

    /* "Not found" follows an attempt that succeeded although its response was lost. */
    while (trust_call_member(admin_socket(s), path, request, CLUSTER_CALL_MS, NULL, &e) < 0 &&
           e.code != TRUST_NOT_FOUND) {
        if (!ignores_absent && strstr(e.text, "unhealthy cluster") != NULL)
            trust_fail(&e, e.code,
                       "%s. If another member is absent, bring it back or remove it first. "
                       "If you cannot, --ignore-absent accepts the risk of a second cluster",
                       e.text);
        if (!cluster_retry(&w, "the removal", &e))
            return -1;
    }
    return 0;
}

void cluster_warn_unreached(const json_t *response, bool is_revocation)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct trustd_reach reach = trustd_reach_decode(&pool, response);
    CLEANUP(freep) char *names = texts_describe(&reach.unreached);

    if (*names != '\0' && is_revocation)
        admin_warn(
            "no response from %s on the trust port, so the revocation may not be there yet. A member refuses the key "
            "as soon as it is in contact with the leader",
            names);
    else if (*names != '\0')
        admin_warn("no response from %s on the trust port; a member learns of the change when that "
                   "port responds",
                   names);
}
