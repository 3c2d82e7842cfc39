/* Keeps one txn in flight, for a lease that has been granted or else for the oldest grant that waits. */
#include "stored/upkeep/orphans.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/loop/loop.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/apply/kv_orphans.h"
#include "stored/lease_table/lease_table.h"
#include "stored/links/gateways.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"

enum {
    PROPOSE_AGAIN_MS = 500, /* The entry may have been lost. */
    WAITING_MAX = 1024,
    TXN_BYTES_MAX = 512 << 10, /* raftd takes as much with any max-request-bytes. */
};

struct waiting_grant {
    struct list node;
    uint64_t gateway_generation, id;
    int64_t lease;
};

struct stored_orphans {
    struct stored_orphans_args args;
    struct list waiting; /* oldest first */
    size_t waiting_count;
    struct buf proposed;      /* the last txn */
    struct loop_timer *timer; /* runs while there is work */
    struct log_pace pace;
};

static void respond(struct stored_orphans *orphans, struct waiting_grant *w, int outcome)
{
    struct stored_gateway *gw = stored_gateways_find(orphans->args.gateways, w->gateway_generation);

    if (gw != NULL)
        stored_gateway_send_result(gw, w->id, outcome, BYTES_EMPTY);
    list_remove(&w->node);
    orphans->waiting_count--;
    free(w);
}

/* Returns false if a key is too long for that. */
static bool propose(struct stored_orphans *orphans, struct kv *kv, int64_t lease)
{
    CLEANUP(buf_fini) struct buf txn = BUF_INIT;

    if (!kv_orphans_of(kv, lease, &txn) || bytes_eq(buf_bytes(&txn), buf_bytes(&orphans->proposed)))
        return true;
    if (txn.len > TXN_BYTES_MAX)
        return false;
    if (log_pace_allows(&orphans->pace, loop_now_ms(orphans->args.loop), NULL))
        log_warn("imported keys name the lease %016" PRIx64
                 ", which their file lacked and a client "
                 "may grant again: putting them without a lease",
                 (uint64_t)lease);
    stored_raftd_propose_own(orphans->args.raftd, 0, PROTO_KIND_TXN, buf_bytes(&txn));
    buf_clear(&orphans->proposed);
    buf_append_bytes(&orphans->proposed, buf_bytes(&txn));
    return true;
}

void stored_orphans_work(struct stored_orphans *orphans)
{
    struct kv *kv = stored_state_kv(orphans->args.state);
    int64_t granted;
    bool is_busy;
    int refusal;

    if (kv == NULL)
        return;
    granted = kv_orphans_granted(kv);
    if (granted == 0 && list_empty(&orphans->waiting))
        return;
    refusal = kv_orphans_check_writable(kv);
    is_busy = granted != 0 && refusal == OUT_OK && propose(orphans, kv, granted);
    LIST_FOREACH_SAFE(it, tmp, &orphans->waiting) {
        struct waiting_grant *w = LIST_ENTRY(it, struct waiting_grant, node);

        if (refusal != OUT_OK || !kv_orphans_of(kv, w->lease, NULL))
            respond(orphans, w, refusal);
        else if (is_busy || propose(orphans, kv, w->lease))
            is_busy = true;
        else
            respond(orphans, w, OUT_REQUEST_TOO_LARGE);
    }
    if (!loop_timer_active(orphans->timer))
        loop_timer_start(orphans->timer, PROPOSE_AGAIN_MS, 0);
}

static void on_timer(void *user)
{
    struct stored_orphans *orphans = user;

    buf_fini(&orphans->proposed);
    stored_orphans_work(orphans);
}

int stored_orphans_admit(struct stored_orphans *orphans, struct stored_gateway *gw, uint64_t id,
                         struct bytes body)
{
    struct kv *kv = stored_state_kv(orphans->args.state);
    struct proto_lease_grant m;
    struct waiting_grant *w;
    int outcome;

    if (proto_lease_grant_decode(body, &m) != 0)
        return OUT_MALFORMED;
    /* With such a TTL the grant fails when it is applied, so it must change no key. */
    if (m.ttl > LEASE_TTL_MAX_S || !kv_orphans_of(kv, m.id, NULL))
        return OUT_OK;
    outcome = orphans->waiting_count < WAITING_MAX ? kv_orphans_check_writable(kv)
                                                   : OUT_TOO_MANY_REQUESTS;
    if (outcome != OUT_OK)
        return outcome;
    w = xmalloc(sizeof(*w));
    *w = (struct waiting_grant){.gateway_generation = gw->generation, .id = id, .lease = m.id};
    list_push_back(&orphans->waiting, &w->node);
    orphans->waiting_count++;
    stored_orphans_work(orphans);
    return -EINPROGRESS;
}

struct stored_orphans *stored_orphans_new(const struct stored_orphans_args *args)
{
    struct stored_orphans *orphans = xcalloc(1, sizeof(*orphans));

    orphans->args = *args;
    list_init(&orphans->waiting);
    orphans->timer = loop_timer_new(args->loop, "orphans", on_timer, orphans);
    return orphans;
}

void stored_orphans_free(struct stored_orphans *orphans)
{
    if (orphans == NULL)
        return;
    while (!list_empty(&orphans->waiting))
        free(LIST_ENTRY(list_pop_front(&orphans->waiting), struct waiting_grant, node));
    loop_timer_free(orphans->timer);
    buf_fini(&orphans->proposed);
    free(orphans);
}
