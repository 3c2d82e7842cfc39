/* Follows the keyspace, the clocks and the role, and makes a mark of each new revision. */
#include "stored/times/times_internal.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/clock.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/lease_table/lease_table.h"
#include "stored/state/state.h"
#include "stored/state/stored_dir.h"
#include "stored/stored_conf.h"
#include "stored/times/time_file.h"
#include "stored/turn/turn.h"

enum { NS_PER_MS = 1000000, CLOCK_CHECK_MS = 1000 };

static int64_t uptime_ms(const struct stored_times *t)
{
    return t->origin_ms + (int64_t)(loop_clock_ns() / NS_PER_MS);
}

/* ---- the clock ---- */

static void follow_step(struct stored_times *t, int64_t step_ms)
{
    bool is_outvoted = t->clock.is_confirmed && !t->was_confirmed;

    log_warn("the clock for the times of revisions moved %s by %lld s%s",
             step_ms > 0 ? "ahead" : "back", llabs(step_ms) / 1000,
             is_outvoted ? ", to that of most members; check this host's clock" : "");
    if (is_outvoted) {
        time_record_correct(
            &t->record, (struct time_now){t->started_ms + t->offset_ms, t->started_ms}, step_ms);
        times_sync_changed(t, 1);
    } else {
        time_record_note_step(&t->record, step_ms);
        times_sync_changed(t, t->kv.revision);
    }
}

/* A pause between the two readings would look like a step. */
static void read_own_clock(struct stored_times *t)
{
    do {
        t->now.uptime_ms = uptime_ms(t);
        t->clock.own_ms = clock_unix_ns() / NS_PER_MS - t->now.uptime_ms;
    } while (uptime_ms(t) - t->now.uptime_ms > TIME_CLOCK_SAME_MS / 5);
}

static void read_clock(struct stored_times *t)
{
    int64_t offset_ms;

    read_own_clock(t);
    if (t->leads)
        times_sync_vote(t);
    offset_ms = time_clock_offset_ms(&t->clock);
    if (llabs(offset_ms - t->offset_ms) > TIME_STEP_MS)
        follow_step(t, offset_ms - t->offset_ms);
    t->offset_ms = offset_ms;
    t->was_confirmed = t->clock.is_confirmed;
    t->now.wall_ms = t->now.uptime_ms + offset_ms;
}

/* The leader has to hear of a step before the next write. */
static void on_clock_timer(void *user)
{
    struct stored_times *t = user;

    if (llabs(clock_unix_ns() / NS_PER_MS - uptime_ms(t) - t->clock.own_ms) > TIME_CLOCK_SAME_MS)
        stored_turn_request(t->args.turn);
}

/* ---- the keyspace and the role ---- */

static void advance_not_before(struct stored_times *t)
{
    if (t->kv.applied_index + 1 < t->next_index)
        return;
    t->not_before_ms = MAX(t->not_before_ms, t->next_not_before_ms);
    t->next_index = 0;
}

void stored_times_committed(struct stored_times *t, uint64_t not_before_ms, struct bytes entries)
{
    struct wire_reader r = wire_reader(entries);
    struct proto_entry first;

    /* An earlier bound holds for later entries too, so a backlog needs only one in waiting. */
    if (t->next_index != 0 || proto_entry_read(&r, &first) != 0)
        return;
    t->next_not_before_ms = not_before_ms;
    t->next_index = first.index;
    advance_not_before(t);
}

static uint32_t width_ms(const struct stored_times *t)
{
    int64_t width = t->now.uptime_ms - t->origin_ms - (int64_t)t->not_before_ms;

    if (t->not_before_ms == 0)
        return TIME_WIDTH_UNKNOWN;
    return (uint32_t)MIN(MAX(width, 0) + 1, (int64_t)TIME_WIDTH_UNKNOWN);
}

static void follow_keyspace(struct stored_times *t)
{
    int64_t previous = t->kv.revision;

    kv_get_state(stored_state_kv(t->args.state), &t->kv);
    /* Marks beyond the WAL are of writes that were lost, and whose revisions will be reused. */
    if (t->kv.applied_index >= t->wal_index) {
        time_record_truncate(&t->record, t->kv.revision);
        t->wal_index = UINT64_MAX - 1;
    }
    time_record_observe(&t->record, previous, t->now, TIME_WIDTH_UNKNOWN);
    time_record_observe(&t->record, t->kv.revision, t->now, width_ms(t));
    time_record_trim(&t->record, t->kv.compact_revision);
    lease_journal_date(&kv_leases(stored_state_kv(t->args.state))->journal,
                       (int64_t)t->not_before_ms, t->now.uptime_ms - t->origin_ms + 1,
                       t->origin_ms + t->offset_ms);
    advance_not_before(t);
    if (t->leads)
        t->shared_revision = t->kv.revision;
}

static void follow_role(struct stored_times *t)
{
    const struct proto_raft_status *role = stored_raftd_role(t->args.raftd);
    uint64_t leader_id = stored_raftd_has_leader(t->args.raftd) ? role->leader_id : 0;

    if (stored_raftd_has_role(t->args.raftd)) {
        if (t->wal_index == UINT64_MAX)
            t->wal_index = role->last_index;
        if (!time_file_claim(t->file, stored_state_cluster_id(t->args.state), role->incarnation)) {
            log_info("dropped the times of revisions from before the restore or forced start");
            t->shared_revision = 0;
        }
    }
    if (leader_id == t->leader_id && role->term == t->term)
        return;
    t->leader_id = leader_id;
    t->term = role->term;
    t->leads = leader_id != 0 && role->state == PROTO_RAFT_LEADER;
    t->record.open_until_ms = 0; /* A new leader may have another history. */
    times_sync_reset(t);
    times_query_hurry(t);
}

static bool refresh(struct stored_times *t)
{
    if (t->file == NULL || stored_state_kv(t->args.state) == NULL)
        return false;
    follow_role(t);
    read_clock(t);
    follow_keyspace(t);
    return true;
}

void stored_times_work(struct stored_times *t)
{
    int64_t sync_ms, query_ms, due_ms;

    if (!refresh(t))
        return;
    sync_ms = times_sync_work(t);
    query_ms = times_query_work(t);
    due_ms = MIN(sync_ms, query_ms);
    if (due_ms == TIMES_NEVER || (loop_timer_active(t->timer) && t->timer_ms <= due_ms))
        return;
    t->timer_ms = due_ms;
    loop_timer_start(t->timer, (uint64_t)MAX(due_ms - t->now.uptime_ms, 1), 0);
}

int64_t stored_times_revision_aged(struct stored_times *t, uint64_t age_ms)
{
    int64_t revision = time_record_revision_at_uptime(&t->record, uptime_ms(t) - (int64_t)age_ms);

    if (revision < t->kv.revision)
        time_file_note_uptime(t->file, uptime_ms(t));
    return revision <= t->kv.revision ? revision : 0;
}

/* ---- messages between members ---- */

static int respond(struct stored_times *t, const struct proto_forwarded *m, struct buf *out)
{
    struct wire_reader r = wire_reader(m->body);

    wire_get_u8(&r);
    if (!refresh(t) || !t->leads)
        return OUT_NOT_LEADER;
    switch (wire_get_u8(&r)) {
    case TIMES_OP_SYNC:
        return times_sync_respond(t, m->member_id, wire_rest(&r), out);
    case TIMES_OP_QUERY:
        return times_query_respond(t, wire_rest(&r), out);
    default:
        return OUT_UNIMPLEMENTED;
    }
}

int stored_times_forwarded(struct stored_times *t, uint64_t id, const struct proto_forwarded *m)
{
    CLEANUP(buf_fini) struct buf response = BUF_INIT;
    int outcome = respond(t, m, &response);

    if (outcome < 0)
        return outcome;
    stored_raftd_reply(t->args.raftd, id,
                       &(struct proto_forward_reply){.member_id = m->member_id,
                                                     .outcome = (uint16_t)outcome,
                                                     .body = buf_bytes(&response)});
    stored_turn_request(t->args.turn); /* The follower's clock may have decided the vote. */
    return 0;
}

bool stored_times_awaits(const struct stored_times *t, uint64_t id)
{
    return id - t->first_id < t->id_count;
}

int stored_times_forward_result(struct stored_times *t, uint64_t id, struct bytes body)
{
    struct proto_forward_result m;

    if (proto_forward_result_decode(body, &m) != 0)
        return -EBADMSG;
    if (!refresh(t))
        return 0;
    stored_turn_request(t->args.turn);
    return id == t->follower.asked_id ? times_sync_take(t, &m) : times_query_take(t, id, &m);
}

/* ---- life ---- */

static void on_timer(void *user)
{
    struct stored_times *t = user;

    stored_turn_request(t->args.turn);
}

struct stored_times *stored_times_new(const struct stored_times_args *args)
{
    struct stored_times *t = xcalloc(1, sizeof(*t));

    t->args = *args;
    /* Far from the IDs of the leases, and from those of a predecessor process. */
    t->first_id = args->generation * UINT64_C(0x9e3779b97f4a7c15) + (UINT64_C(1) << 63);
    t->wal_index = UINT64_MAX;
    list_init(&t->queries);
    t->timer = loop_timer_new(args->loop, "times", on_timer, t);
    t->clock_timer = loop_timer_new(args->loop, "wall clock", on_clock_timer, t);
    return t;
}

void stored_times_start(struct stored_times *t)
{
    int64_t saved_ms;

    t->file =
        time_file_open(&(struct time_file_args){.loop = t->args.loop,
                                                .member_dir = stored_state_dir(t->args.state)->path,
                                                .record = &t->record,
                                                .no_fsync = t->args.conf->unsafe_no_fsync},
                       &saved_ms);
    t->started_ms = saved_ms;
    t->origin_ms = saved_ms + 1 - uptime_ms(t);
    read_own_clock(t);
    t->offset_ms = t->clock.own_ms;
    kv_get_state(stored_state_kv(t->args.state), &t->kv);
    loop_timer_start_chore(t->clock_timer, CLOCK_CHECK_MS);
}

void stored_times_stop(struct stored_times *t)
{
    loop_timer_stop(t->timer);
    loop_timer_stop(t->clock_timer);
    time_file_close(TAKE(t->file), uptime_ms(t));
}

void stored_times_free(struct stored_times *t)
{
    if (t == NULL)
        return;
    stored_times_stop(t);
    times_sync_reset(t);
    time_view_fini(&t->view);
    time_record_fini(&t->record);
    loop_timer_free(t->timer);
    loop_timer_free(t->clock_timer);
    free(t);
}
