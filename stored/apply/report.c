/* Remembers the last report to raftd, and sends APPLIED and the state that raftd acts on. */
#include "stored/apply/report.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/messages.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/store_members.h"
#include "stored/lease_table/lease_table.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/v2/v2_store.h"

/* raftd hears of executed entries after this time or this many entries, at the latest. */
enum { REPORT_MS = 5, REPORT_ENTRIES = 256 };
/* Fingerprints can be compared only as of the same entry. So all members take them after the
 * leases' entries, at multiples of this index, and when nothing was applied for this long. */
enum { FINGERPRINT_ENTRIES = 1024, FINGERPRINT_IDLE_MS = 500 };

struct stored_report {
    struct stored_report_args args;
    struct loop_timer *timer, *idle_timer;
    uint64_t reported_index, reported_durable; /* in the last APPLIED */
    bool report_now;                           /* raftd waits for an entry that was executed */
    uint64_t tables_generation;                /* as of the last MEMBERS */
    bool v2_told;                              /* over this connection */
    unsigned int told_version;                 /* likewise; 0: none */
};

static struct kv *kv_of(const struct stored_report *report)
{
    return stored_state_kv(report->args.state);
}

static void send_fingerprint(void *user)
{
    struct stored_report *report = user;
    struct proto_fingerprint m;
    struct buf *b;

    if (!stored_raftd_is_up(report->args.raftd) || kv_of(report) == NULL ||
        !kv_get_fingerprint(kv_of(report), &m))
        return;
    b = ipc_link_begin(stored_raftd_link(report->args.raftd), PROTO_FINGERPRINT, 0);
    if (b == NULL)
        return;
    proto_fingerprint_encode(b, &m);
    ipc_link_end(stored_raftd_link(report->args.raftd));
}

void stored_report_entry(struct stored_report *report, uint64_t index, enum proto_kind kind)
{
    if (index % FINGERPRINT_ENTRIES == 0 || kind == PROTO_KIND_LEASE_KEEPER ||
        kind == PROTO_KIND_LEASE_CLOCK)
        send_fingerprint(report);
}

static void send_applied(struct stored_report *report)
{
    struct kv_stats stats;
    struct kv_state state;
    uint64_t durable;
    struct buf *b;

    report->report_now = false;
    loop_timer_stop(report->timer);
    if (!stored_raftd_is_up(report->args.raftd) || kv_of(report) == NULL)
        return;
    kv_get_state(kv_of(report), &state);
    durable = kv_durable_index(kv_of(report));
    assert(durable <= state.applied_index); /* raftd compacts its log up to the durable index. */
    if (state.applied_index == report->reported_index && durable == report->reported_durable)
        return;
    b = ipc_link_begin(stored_raftd_link(report->args.raftd), PROTO_APPLIED, 0);
    if (b == NULL)
        return;
    kv_get_stats(kv_of(report), &stats);
    proto_applied_encode(b, &(struct proto_applied){.applied_index = state.applied_index,
                                                    .durable_index = durable,
                                                    .chain_hash = state.chain_hash,
                                                    .keyspace_bytes = stats.record_bytes});
    ipc_link_end(stored_raftd_link(report->args.raftd));
    if (state.applied_index != report->reported_index)
        loop_timer_start(report->idle_timer, FINGERPRINT_IDLE_MS, 0);
    report->reported_index = state.applied_index;
    report->reported_durable = durable;
}

/* raftd needs APPLIED to trim its log and to throttle, both by thousands of entries, so the
 * message can usually wait. With small turns, a message per turn would cost both daemons as much
 * as the turn itself. */
static void send_applied_soon(struct stored_report *report)
{
    uint64_t applied;

    if (!stored_raftd_is_up(report->args.raftd))
        return;
    applied = kv_applied_index(kv_of(report));
    if (report->report_now || kv_tables_generation(kv_of(report)) != report->tables_generation ||
        applied >= report->reported_index + REPORT_ENTRIES)
        send_applied(report);
    else if (applied != report->reported_index && !loop_timer_active(report->timer))
        loop_timer_start(report->timer, REPORT_MS, 0);
}

static void send_members(struct stored_report *report)
{
    struct buf *b = ipc_link_begin(stored_raftd_link(report->args.raftd), PROTO_MEMBERS, 0);

    if (b == NULL)
        return;
    store_members_encode(kv_members(kv_of(report)), b);
    ipc_link_end(stored_raftd_link(report->args.raftd));
    report->tables_generation = kv_tables_generation(kv_of(report));
}

static void send_features(struct stored_report *report)
{
    struct ipc_link *link = stored_raftd_link(report->args.raftd);

    if (!stored_raftd_is_up(report->args.raftd))
        return;
    if (report->told_version != kv_cluster_version(kv_of(report))) {
        report->told_version = kv_cluster_version(kv_of(report));
        ipc_link_send(link, PROTO_CLUSTER_VERSION, report->told_version, BYTES_EMPTY);
    }
    if (!report->v2_told && kv_v2(kv_of(report))->begun) {
        report->v2_told = true;
        ipc_link_send(link, PROTO_V2_BEGUN, 0, BYTES_EMPTY);
    }
}

void stored_report_after_apply(struct stored_report *report)
{
    send_features(report);
    send_applied_soon(report);
    if (stored_raftd_is_up(report->args.raftd) &&
        kv_tables_generation(kv_of(report)) != report->tables_generation)
        send_members(report);
}

void stored_report_link_up(struct stored_report *report)
{
    struct kv_state state;

    kv_get_state(kv_of(report), &state);
    report->reported_index = state.applied_index; /* the HELLO said so */
    report->reported_durable = 0;
    log_debug("linked to raftd at index %" PRIu64 ", revision %" PRId64, state.applied_index,
              state.revision);
    send_members(report);
    report->v2_told = false;
    report->told_version = 0;
    send_features(report);
    send_applied(report);
    loop_timer_start(report->idle_timer, FINGERPRINT_IDLE_MS, 0);
}

void stored_report_state_replaced(struct stored_report *report)
{
    report->tables_generation = UINT64_MAX;
    send_features(report);
}

void stored_report_hurry(struct stored_report *report)
{
    report->report_now = true;
}

static void on_due(void *user)
{
    send_applied(user);
}

struct stored_report *stored_report_new(const struct stored_report_args *args)
{
    struct stored_report *report = xcalloc(1, sizeof(*report));

    report->args = *args;
    report->timer = loop_timer_new(report->args.loop, "applied report", on_due, report);
    report->idle_timer = loop_timer_new(report->args.loop, "fingerprint", send_fingerprint, report);
    stored_state_on_durable(report->args.state, on_due, report);
    return report;
}

void stored_report_free(struct stored_report *report)
{
    if (report == NULL)
        return;
    loop_timer_free(report->timer);
    loop_timer_free(report->idle_timer);
    free(report);
}
