/* Runs the steps of wal_verify.h on a worker, one at a time, with a pause after each. */
#include "raftd/upkeep/scrub.h"

#include <errno.h>
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/util/clock.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/disk.h"
#include "raftd/members/table.h"
#include "raftd/replication/retention.h"
#include "raftd/self.h"
#include "raftd/wal/wal_verify.h"

enum {
    STEP_BYTES = 1 << 20,
    PAUSE_MS = 50, /* 20 MB/s at most */
    FIRST_PASS_MS = 10000,
    RETRY_MS = 60000, /* after an error that says nothing about the data */
    /* A finding is confirmed after this time. If the whole directory is being deleted, the member
     * has exited by then, and no repair begins. */
    CONFIRM_MS = 1500,
    /* Members that have postponed a finding see the quorum return at the same moment. They act in
     * the order of their ids, so that the later ones see the first one leave. */
    STAGGER_MS = 2 * CONFIRM_MS,
};

struct scrub {
    struct scrub_args args;
    struct loop_timer *timer; /* NULL: freed while a step runs; step_done finishes that */
    uint64_t began_ms;
    bool step_runs, suspects;
    uint64_t postponed_ms; /* when the finding last met no quorum; 0: it never did */
    uint64_t pass_count, bytes, completed_unix_s;

    /* The worker owns these while a step runs. */
    struct wal_verify *pass; /* NULL: between passes */
    int result;
    uint64_t step_bytes;
    struct wal_error error;
};

static uint64_t interval_ms(const struct scrub *s)
{
    return loop_ms_from_ns(s->args.self->conf->scrub_interval_ns);
}

static void step_run(void *arg)
{
    struct scrub *s = arg;
    uint64_t before = wal_verify_bytes(s->pass);

    s->result = wal_verify_step(s->pass, STEP_BYTES, &s->error);
    s->step_bytes = wal_verify_bytes(s->pass) - before;
}

/* These two return the time until the next step. */
static uint64_t complete_pass(struct scrub *s)
{
    uint64_t took_ms = self_now_ms(s->args.self) - s->began_ms;

    wal_verify_free(TAKE(s->pass));
    s->pass_count++;
    s->completed_unix_s = (uint64_t)(clock_unix_ns() / 1000000000);
    return MAX(interval_ms(s), took_ms + PAUSE_MS) - took_ms;
}

static void postpone(struct scrub *s)
{
    bool is_pair = raftd_members_is_one_of_two_voters(s->args.members, s->args.self->member_id);

    if (s->postponed_ms == 0)
        log_error("the WAL is corrupt: %s. The repair is postponed, because the other voters are "
                  "no healthy quorum. This member keeps serving, and drops the segment once the "
                  "keyspace no longer needs it. Do not restart it before that: %s",
                  s->error.text,
                  is_pair ? "start the other voter if it is down, and add a third voter"
                          : "bring the other voters back");
    s->postponed_ms = self_now_ms(s->args.self);
    retention_drop_before(s->args.retention,
                          wal_verify_index_after(s->pass, disk_wal(s->args.disk)));
}

/* A repair takes the member out of the cluster until a quorum of the others lets it back in. */
static void act_on_finding(struct scrub *s)
{
    uint64_t self = s->args.self->member_id;
    size_t healthy = 0, rank = 0;
    struct raft_conf conf;

    raftd_members_conf(s->args.members, &conf);
    for (uint32_t i = 0; i < conf.voter_count; i++) {
        healthy += conf.voters[i] != self && s->args.is_healthy(s->args.user, conf.voters[i]);
        rank += conf.voters[i] < self;
    }
    if (conf.voter_count == 0 || raftd_members_is_sole_voter(s->args.members, self))
        disk_report_corruption(s->args.disk, s->error.text);
    if (healthy * 2 <= conf.voter_count)
        postpone(s);
    else if (s->postponed_ms == 0 ||
             self_now_ms(s->args.self) >= s->postponed_ms + rank * STAGGER_MS)
        disk_report_corruption(s->args.disk, s->error.text);
}

static void forget_finding(struct scrub *s)
{
    if (s->postponed_ms != 0)
        log_warn("the corrupt part of the WAL is gone, and no repair is needed; check the disk");
    s->postponed_ms = 0;
}

static uint64_t take_result(struct scrub *s)
{
    bool suspected = s->suspects;

    s->suspects = false;
    if (s->result == 0 || wal_verify_skip_trimmed(s->pass, disk_wal(s->args.disk)) ||
        s->result > 0) {
        forget_finding(s);
        return s->result == 0 ? complete_pass(s) : PAUSE_MS;
    }
    if (s->result != -EBADMSG) {
        log_warn("cannot scrub the WAL, retrying in a minute: %s", s->error.text);
        return RETRY_MS;
    }
    if (suspected)
        act_on_finding(s);
    s->suspects = true;
    return CONFIRM_MS;
}

static void step_done(void *arg)
{
    struct scrub *s = arg;

    s->step_runs = false;
    if (s->timer == NULL) {
        scrub_free(s);
        return;
    }
    s->bytes += s->step_bytes;
    loop_timer_start(s->timer, take_result(s), 0);
}

static void on_timer(void *user)
{
    struct scrub *s = user;
    const struct wal *wal = disk_wal(s->args.disk);

    if (wal == NULL) { /* The member has not been bootstrapped yet. */
        loop_timer_start(s->timer, MIN(interval_ms(s) + PAUSE_MS, (uint64_t)FIRST_PASS_MS), 0);
        return;
    }
    if (s->pass == NULL) {
        s->pass = wal_verify_new(wal, &wal_io_posix_uncached);
        s->began_ms = self_now_ms(s->args.self);
    }
    s->step_runs = true;
    loop_submit(s->args.self->loop,
                &(struct loop_job){.run = step_run, .done = step_done, .arg = s});
}

struct scrub *scrub_new(const struct scrub_args *args)
{
    struct scrub *s = xcalloc(1, sizeof(*s));

    s->args = *args;
    s->timer = loop_timer_new(args->self->loop, "WAL scrub", on_timer, s);
    if (interval_ms(s) != 0)
        loop_timer_start(s->timer, MIN(interval_ms(s), (uint64_t)FIRST_PASS_MS), 0);
    return s;
}

void scrub_free(struct scrub *s)
{
    if (s == NULL)
        return;
    loop_timer_free(TAKE(s->timer));
    if (s->step_runs)
        return;
    wal_verify_free(s->pass);
    free(s);
}

void scrub_metrics(const struct scrub *s, struct buf *b)
{
    metrics_u64(b, "conclave_raftd_scrub_passes_total", "counter",
                "Completed passes of the WAL scrub.", s->pass_count);
    metrics_u64(b, "conclave_raftd_scrub_bytes_total", "counter",
                "Bytes of the WAL that the scrub has verified.", s->bytes);
    metrics_u64(b, "conclave_raftd_scrub_last_completed_timestamp_seconds", "gauge",
                "Unix time at which the last pass of the WAL scrub completed; 0: none has yet.",
                s->completed_unix_s);
}
