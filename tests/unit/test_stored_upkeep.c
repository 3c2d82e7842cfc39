/* stored: compaction, quota, defragmenting, checkpoints. */
#include "tests/unit/stored_side.h"

#include <leveldb/c.h>
#include <stdatomic.h>
#include <stdio.h>
#include <unistd.h>

#include "lib/proto/watch.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "lib/wire/pb.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/disk/kv_reclaim.h"
#include "stored/kv/read/kv_view.h"
#include "stored/kv/apply/store_alarms.h"
#include "stored/upkeep/checkpoint.h"
#include "stored/upkeep/contents.h"
#include "stored/upkeep/defragment.h"
#include "stored/watch/watch_service_internal.h"

TestSuite(stored_upkeep, .init = side_setup, .fini = side_teardown, .timeout = 60);

/* ---- background work ---- */

Test(stored_upkeep, a_physical_compaction_is_answered_when_it_is_done)
{
    uint64_t id;

    one.conf.compaction_batch_limit = 10;
    side_put_many(&one, 200, 10);
    side_put_many(&one, 200, 10);
    id = side_compact(&one, 400, true);
    side_apply_all(&one);
    cr_assert_null(side_answer(&one, id));
    side_expect_outcome(&one, id, OUT_OK);
    cr_assert(!kv_compact_unfinished(stored_state_kv(one.s.state)));
    side_expect_outcome(&one, side_compact(&one, 400, false), OUT_COMPACTED);
    side_expect_outcome(&one, side_compact(&one, 4000, true), OUT_FUTURE_REVISION);
}

Test(stored_upkeep, nobody_else_waits_for_a_physical_compaction)
{
    uint64_t id;

    one.conf.compaction_batch_limit = 10;
    one.conf.compaction_sleep_ns = 3600 * UINT64_C(1000000000);
    side_put_many(&one, 200, 10);
    id = side_compact(&one, 200, true);
    side_expect_outcome(&one, side_put(&one, "k", "v"), OUT_OK);
    cr_assert(kv_compact_unfinished(stored_state_kv(one.s.state)));
    cr_assert_null(side_answer(&one, id));
}

static uint64_t admit(struct side *d, uint64_t cost)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    uint64_t id = d->next_id++;

    proto_u64_encode(&b, &(struct proto_u64){.value = cost});
    side_read(d, id, PROTO_READ_ADMIT, false, buf_bytes(&b));
    return id;
}

static uint64_t set_alarm(struct side *d, uint64_t action, uint64_t type)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    pb_put_u64(&b, 1, action);
    pb_put_u64(&b, 2, MEMBER);
    pb_put_u64(&b, 3, type);
    return side_commit(d, PROTO_KIND_ALARM, MEMBER, GENERATION, buf_bytes(&b));
}

Test(stored_upkeep, the_quota_raises_the_alarm_and_refuses_what_grows)
{
    CLEANUP(buf_fini) struct buf gone = BUF_INIT;
    struct proto_propose_own own;
    uint64_t refused;

    side_stored_down(&one);
    one.conf.quota_backend_bytes = 100000;
    one.raftd_up = one.gateway_up = false;
    side_stored_up(&one);
    until(one.raftd_up && one.gateway_up);
    until(one.space.quota_bytes == 100000);
    side_put_many(&one, 9, 10000);
    until(one.space.used_bytes > 90000);
    side_expect_outcome(&one, admit(&one, 100), OUT_OK);

    buf_clear(&one.own);
    refused = admit(&one, 20000);
    until(one.own.len != 0);
    cr_assert_null(side_answer(&one, refused)); /* not before the alarm is active */
    cr_assert_eq(proto_propose_own_decode(buf_bytes(&one.own), &own), 0);
    cr_assert_eq(own.kind, PROTO_KIND_ALARM);
    side_commit(&one, own.kind, MEMBER, 0, own.body);
    side_expect_outcome(&one, refused, OUT_NO_SPACE);
    side_expect_outcome(&one, admit(&one, 20000), OUT_NO_SPACE); /* at once */
    side_expect_outcome(&one, side_put(&one, "a", "b"), OUT_NO_SPACE);
    pb_put_bytes(&gone, 1, BYTES_LIT("many/00000000"));
    side_expect_outcome(
        &one, side_commit(&one, PROTO_KIND_DELETE_RANGE, MEMBER, GENERATION, buf_bytes(&gone)),
        OUT_OK);
    /* its history still counts; without it there is room */
    side_expect_outcome(&one, side_compact(&one, 11, true), OUT_OK);
    until(one.space.used_bytes < 90000);
    side_expect_outcome(&one, set_alarm(&one, 2, STORE_ALARM_NOSPACE), OUT_OK);
    side_expect_outcome(&one, side_put(&one, "a", "b"), OUT_OK);
    side_expect_outcome(&one, admit(&one, 100), OUT_OK);
}

Test(stored_upkeep, a_write_waits_for_the_room_of_an_unfinished_deletion)
{
    enum { KEYS = 20000, QUOTA = 3000000 };
    CLEANUP(buf_fini) struct buf all = BUF_INIT;

    side_stored_down(&one);
    one.conf.quota_backend_bytes = QUOTA;
    one.raftd_up = one.gateway_up = false;
    side_stored_up(&one);
    until(one.raftd_up && one.gateway_up);
    side_put_many(&one, KEYS, 100);
    buf_clear(&one.own);
    pb_put_bytes(&all, 1, BYTES_LIT("many/"));
    pb_put_bytes(&all, 2, BYTES_LIT("many0"));
    side_commit(&one, PROTO_KIND_DELETE_RANGE, 0, 0, buf_bytes(&all));
    side_compact(&one, KEYS + 2, false);
    until(kv_applied_index(stored_state_kv(one.s.state)) == KEYS + 2);
    side_expect_outcome(&one, admit(&one, QUOTA - 1000), OUT_OK);
    cr_assert_eq(one.own.len, 0, "the alarm was proposed");
}

Test(stored_upkeep, what_overran_the_quota_raises_the_alarm_too)
{
    side_stored_down(&one);
    one.conf.quota_backend_bytes = 50000;
    one.raftd_up = one.gateway_up = false;
    side_stored_up(&one);
    until(one.raftd_up && one.gateway_up);
    side_put_many(&one, 6, 10000); /* by way of another member */
    until(one.own.len != 0);
}

Test(stored_upkeep, no_quota_admits_everything)
{
    side_stored_down(&one);
    one.conf.quota_backend_bytes = -1;
    one.raftd_up = one.gateway_up = false;
    side_stored_up(&one);
    until(one.raftd_up && one.gateway_up);
    side_expect_outcome(&one, admit(&one, UINT64_MAX), OUT_OK);
}

Test(stored_upkeep, a_defragmentation_waits_for_the_removal_of_history)
{
    uint64_t id, first;

    one.conf.compaction_batch_limit = 10;
    side_put_many(&one, 200, 1000);
    side_put_many(&one, 200, 1000);
    first = side_compact(&one, 400, false);
    side_apply_all(&one);
    id = one.next_id++;
    side_read(&one, id, PROTO_READ_DEFRAGMENT, false, BYTES_EMPTY);
    side_expect_outcome(&one, side_put(&one, "meanwhile", "1"), OUT_OK);
    side_expect_outcome(&one, first, OUT_OK);
    side_expect_outcome(&one, id, OUT_OK);
    cr_assert(!kv_compact_unfinished(stored_state_kv(one.s.state)));
}

Test(stored_upkeep, a_checkpoint_is_made_while_it_runs)
{
    side_put_many(&one, 1000, 100);
    /* Only now, or a checkpoint among the last puts would leave too few changes for another. */
    one.conf.checkpoint_entries = 100;
    until(stored_checkpoint_index(one.s.checkpoint) == 1000);
    until(!stored_checkpoint_is_running(one.s.checkpoint));
    side_put_many(&one, 10, 100);
    side_stored_down(&one);
    side_stored_up(&one);
    until(one.raftd_up && one.hello_count == 2);
    cr_assert_eq(one.hello.applied_index, 1010);
}

static void restart(void)
{
    unsigned int hellos = one.hello_count;

    side_stored_down(&one);
    one.raftd_up = one.gateway_up = false;
    side_stored_up(&one);
    until(one.raftd_up && one.gateway_up && one.hello_count > hellos);
}

/* It takes time by the number of keys: a large store would not end before it is killed. */
Test(stored_upkeep, a_stop_writes_a_checkpoint_only_when_much_changed)
{
    side_put_many(&one, 1000, 10);
    restart();
    cr_assert_eq(stored_checkpoint_index(one.s.checkpoint), 1000);
    side_put_many(&one, 10, 10);
    restart();
    cr_assert_eq(stored_checkpoint_index(one.s.checkpoint), 1000);
    cr_assert_eq(one.hello.applied_index, 1010);
    side_put_many(&one, 100, 10);
    restart();
    cr_assert_eq(stored_checkpoint_index(one.s.checkpoint), 1110);
}

Test(stored_upkeep, an_idle_member_writes_the_checkpoint_of_its_stop_in_advance)
{
    one.conf.checkpoint_interval_ns = UINT64_MAX;
    one.conf.checkpoint_entries = UINT64_MAX;
    side_put_many(&one, 5000, 10);
    until(stored_checkpoint_index(one.s.checkpoint) == 5000);
}

/* A start replays versions, however few entries they came in. */
Test(stored_upkeep, a_checkpoint_is_due_by_versions_too)
{
    CLEANUP(buf_fini) struct buf txn = BUF_INIT;
    char key[16];

    one.conf.checkpoint_entries = 100;
    for (int i = 0; i < 100; i++) {
        CLEANUP(buf_fini) struct buf put = BUF_INIT;
        CLEANUP(buf_fini) struct buf op = BUF_INIT;

        snprintf(key, sizeof(key), "k%d", i);
        side_put_request(&put, key, bytes_str(key));
        pb_put_message(&op, 2, buf_bytes(&put));
        pb_put_message(&txn, 2, buf_bytes(&op));
    }
    side_commit(&one, PROTO_KIND_TXN, 0, 0, buf_bytes(&txn));
    until(stored_checkpoint_index(one.s.checkpoint) == 1);
}

Test(stored_upkeep, a_checkpoint_is_due_by_bytes_too)
{
    static const char value[100 << 10];
    CLEANUP(buf_fini) struct buf put = BUF_INIT;

    one.conf.checkpoint_entries = 100;
    side_put_request(&put, "k", bytes_of(value, sizeof(value)));
    side_commit(&one, PROTO_KIND_PUT, 0, 0, buf_bytes(&put));
    until(stored_checkpoint_index(one.s.checkpoint) == 1);
}

__typeof__(leveldb_compact_range) __real_leveldb_compact_range, __wrap_leveldb_compact_range;

static atomic_bool holds_merges, is_merge_held;
static atomic_bool was_merged[64]; /* by revision */

void __wrap_leveldb_compact_range(leveldb_t *db, const char *from, size_t from_len, const char *to,
                                  size_t to_len)
{
    while (holds_merges) {
        is_merge_held = true;
        usleep(1000);
    }
    for (size_t revision = 1; revision < ARRAY_LEN(was_merged); revision++) {
        uint8_t key[KV_RECORD_KEY_BYTES];

        kv_record_key(key, (int64_t)revision, 0);
        if (bytes_cmp(bytes_of(from, from_len), bytes_of(key, sizeof(key))) <= 0 &&
            bytes_cmp(bytes_of(key, sizeof(key)), bytes_of(to, to_len)) <= 0)
            was_merged[revision] = true;
    }
    __real_leveldb_compact_range(db, from, from_len, to, to_len);
}

static void make_garbage(struct kv *kv)
{
    for (int i = 0; i < 100; i++)
        side_put_many(&one, 1, 100 << 10);
    side_expect_outcome(&one, side_compact(&one, kv->revision, true), OUT_OK);
}

/* LevelDB repeats a merge for as long as new tables overlap its range, as those with deletes do. */
Test(stored_upkeep, erasing_pauses_during_a_merge_and_resumes_after_it)
{
    struct kv *kv = stored_state_kv(one.s.state);

    kv->reclaim.slack_bytes = 1 << 20;
    holds_merges = true;
    make_garbage(kv);
    until(is_merge_held);
    make_garbage(kv);
    until(kv->reclaim.stage == KV_RECLAIM_SCANNED || kv->reclaim.erased.len > 0);
    for (int i = 0; i < 20; i++)
        side_expect_outcome(&one, side_put(&one, "k", "v"), OUT_OK);
    cr_expect(kv_reclaim_need(kv) == KV_RECLAIM_WAIT && kv->reclaim.stage == KV_RECLAIM_SCANNED);
    cr_expect_eq(kv->reclaim.erased.len, 0);
    holds_merges = false;
    until(kv_reclaim_stats(kv).garbage_bytes < 2 << 20 && kv_reclaim_unmerged_bytes(kv) < 4 << 20);
}

static void defragment(void)
{
    uint64_t id = one.next_id++;

    side_read(&one, id, PROTO_READ_DEFRAGMENT, false, BYTES_EMPTY);
    side_expect_outcome(&one, id, OUT_OK);
}

/* The loop does not run between the release and the stop, so the round cannot end before it. */
Test(stored_upkeep, a_stop_during_a_defragmentation)
{
    int64_t revision;
    uint64_t id;

    make_garbage(stored_state_kv(one.s.state));
    revision = stored_state_kv(one.s.state)->revision;
    holds_merges = true;
    id = one.next_id++;
    side_read(&one, id, PROTO_READ_DEFRAGMENT, false, BYTES_EMPTY);
    until(is_merge_held && stored_defragment_stats(one.s.defragment).merging);
    cr_assert_null(side_answer(&one, id));
    holds_merges = false;
    side_stored_down(&one);

    one.raftd_up = one.gateway_up = false;
    side_stored_up(&one);
    until(one.raftd_up && one.gateway_up);
    cr_expect_eq(stored_state_kv(one.s.state)->revision, revision);
    defragment();
}

Test(stored_upkeep, a_defragmentation_rewrites_only_where_history_was_compacted)
{
    static char value[256 << 10];
    struct prng prng;
    char key[16];

    prng_init(&prng, 1);
    for (size_t i = 0; i + 1 < sizeof(value); i++)
        value[i] = (char)(1 + prng_below(&prng, 255));
    for (int revision = 2; revision <= 50; revision++) {
        snprintf(key, sizeof(key), "k%d", MIN(revision, 49));
        side_expect_outcome(&one, side_put(&one, key, value), OUT_OK);
    }
    side_expect_outcome(&one, side_compact(&one, 50, true), OUT_OK);
    defragment();
    cr_expect_geq(kv_reclaim_stats(stored_state_kv(one.s.state)).reclaimed_bytes, sizeof(value));
    cr_expect(was_merged[49]);
    cr_expect(!was_merged[20]);
}

Test(stored_upkeep, a_view_that_begins_during_a_defragmentation_keeps_nothing_from_it)
{
    struct kv *kv = stored_state_kv(one.s.state);
    uint64_t id = one.next_id++;
    struct kv_view *view;

    make_garbage(kv);
    holds_merges = true;
    side_read(&one, id, PROTO_READ_DEFRAGMENT, false, BYTES_EMPTY);
    until(is_merge_held && stored_defragment_stats(one.s.defragment).merging);
    cr_assert_eq(kv_reclaim_stats(kv).reclaimed_bytes, 0, "the round has begun already");
    kv->reclaim.slack_bytes = 1 << 20;
    view = kv_view_new(kv, KV_VIEW_FILE);
    until(kv_view_ready(view));
    holds_merges = false;
    side_expect_outcome(&one, id, OUT_OK);
    cr_expect_geq(kv_reclaim_stats(kv).reclaimed_bytes, 99 * (100 << 10));
    kv_view_free(view);
}

Test(stored_upkeep, a_physical_compaction_and_a_defragmentation_wait_for_a_checkpoint)
{
    struct kv *kv = stored_state_kv(one.s.state);
    struct kv_checkpoint *checkpoint;
    uint64_t compaction, defragmentation = one.next_id++;

    side_put_many(&one, 1, 100);
    checkpoint = kv_checkpoint_new(kv);
    for (int i = 0; i < 10; i++)
        side_put_many(&one, 1, 100);
    compaction = side_compact(&one, kv->revision, true);
    until(kv_compact_finished_revision(kv) == 2);
    side_read(&one, defragmentation, PROTO_READ_DEFRAGMENT, false, BYTES_EMPTY);
    side_expect_outcome(&one, side_put(&one, "k", "v"), OUT_OK);
    until(stored_defragment_stats(one.s.defragment).has_callers ||
          side_answer(&one, defragmentation) != NULL);
    cr_expect_null(side_answer(&one, compaction));
    cr_expect_null(side_answer(&one, defragmentation));
    cr_expect_not(stored_defragment_stats(one.s.defragment).merging);
    kv_checkpoint_free(checkpoint);
    side_expect_outcome(&one, defragmentation, OUT_OK);
    side_expect_outcome(&one, compaction, OUT_OK);
    cr_expect_eq(kv_compact_finished_revision(kv), kv->compact_revision);
}

Test(stored_upkeep, a_defragmentation_makes_up_for_merges_that_a_stop_has_prevented)
{
    struct kv *kv = stored_state_kv(one.s.state);
    static char value[256 << 10];
    char key[16];

    memset(value, 'v', sizeof(value) - 1);
    for (int revision = 2; revision <= 50; revision++) {
        snprintf(key, sizeof(key), "k%d", revision == 21 ? 20 : revision);
        side_expect_outcome(&one, side_put(&one, key, value), OUT_OK);
    }
    defragment();
    side_expect_outcome(&one, side_compact(&one, 50, true), OUT_OK);
    until(kv_reclaim_need(kv) == KV_RECLAIM_DONE);
    cr_assert(kv_reclaim_begin(kv, KV_RECLAIM_ALL));
    until(kv_reclaim_need(kv) == KV_RECLAIM_DONE);
    cr_assert_geq(kv_reclaim_unmerged_bytes(kv), sizeof(value));
    side_stored_down(&one);
    one.raftd_up = one.gateway_up = false;
    side_stored_up(&one);
    until(one.raftd_up && one.gateway_up);
    was_merged[20] = false;
    defragment();
    cr_expect(was_merged[20]);
    was_merged[20] = false;
    defragment();
    cr_expect(!was_merged[20]);
}

Test(stored_upkeep, durable_follows)
{
    side_put_many(&one, 100, 100);
    cr_assert_leq(one.applied.durable_index, 100);
    engine_leveldb_sync(stored_state_engine(one.s.state));
    while (one.applied.durable_index < 100) {
        loop_run_once(loop, 100);
        engine_leveldb_sync(stored_state_engine(one.s.state));
    }
    cr_assert_eq(one.applied.durable_index, 100);
}

/* ---- what it holds, for the comparison with other members ---- */

static void ask_contents(struct side *d)
{
    side_commit(d, PROTO_KIND_CONTENTS, MEMBER, 0, BYTES_EMPTY);
}

static uint64_t told_contents(struct side *d, uint64_t index)
{
    until(d->contents.index == index && d->contents.hash != 0);
    return d->contents.hash;
}

static void delete_all(struct side *d)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    pb_put_bytes(&b, 1, bytes_of("", 1));
    pb_put_bytes(&b, 2, bytes_of("", 1));
    side_commit(d, PROTO_KIND_DELETE_RANGE, MEMBER, GENERATION, buf_bytes(&b));
}

Test(stored_upkeep, contents_are_told_as_of_the_entry_that_asks)
{
    struct side *both[] = {&one, &two};
    uint64_t index;

    side_init(&two);
    side_up(&two);
    for (size_t i = 0; i < ARRAY_LEN(both); i++) {
        side_put_many(both[i], 2000, 10);
        side_put_many(both[i], 1000, 20);
        side_compact(both[i], 2500, false);
    }
    index = one.next_index;
    /* one has removed the history and stands still */
    until(!kv_compact_unfinished(stored_state_kv(one.s.state)));
    ask_contents(&one);
    /* two has it yet, and goes on at once, so that nothing of what it read is left in the end */
    ask_contents(&two);
    delete_all(&two);
    side_compact(&two, 3001, false);
    side_put_many(&two, 100, 10);
    cr_assert_eq(told_contents(&one, index), told_contents(&two, index));
    until(!kv_compact_unfinished(stored_state_kv(two.s.state)));

    /* after a restart it is still the same; what differs, differs */
    side_stored_down(&one);
    side_stored_up(&one);
    until(one.hello_count == 2);
    delete_all(&one);
    side_compact(&one, 3001, false);
    side_put_many(&one, 100, 10);
    index = one.next_index;
    cr_assert_eq(two.next_index, index);
    ask_contents(&one);
    ask_contents(&two);
    cr_assert_eq(told_contents(&one, index), told_contents(&two, index));
    side_put(&one, "key", "1");
    side_put(&two, "key", "2");
    ask_contents(&one);
    ask_contents(&two);
    cr_assert_neq(told_contents(&one, index + 2), told_contents(&two, index + 2));
}

Test(stored_upkeep, a_reading_that_is_given_up_is_not_waited_for)
{
    side_put_many(&one, 10, 10);
    stored_contents_begin(one.s.contents, 10);
    until(one.contents.index == 10);
    stored_contents_begin(one.s.contents, 10);
    stored_contents_give_up(one.s.contents);
    until(one.contents.index == 0);
    cr_assert_not(stored_contents_is_running(one.s.contents));
}

static void watch(struct stored_gateway *gw, uint32_t id)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    proto_watch_create_encode(&b, &(struct proto_watch_create){.key = BYTES_LIT("key")});
    cr_assert_eq(stored_watch_frame(one.s.watch, gw, PROTO_WATCH_CREATE, id, buf_bytes(&b)), 0);
}

/* A gatewayd that crashes as soon as it is back leaves few watchers, the one before it had all. Only
 * these are worth slices. */
Test(stored_upkeep, many_watchers_are_never_forgotten_at_once)
{
    struct stored_gateway *gw = &one.s.gateways->items[0];
    const struct watch_lane *lane = &one.s.watch->lanes[0];
    const struct watch_hub *many;

    for (uint32_t id = 0; id < 1000; id++)
        watch(gw, id);
    many = lane->hub;
    stored_watch_gateway_down(one.s.watch, gw);
    watch(gw, 0);
    stored_watch_gateway_down(one.s.watch, gw);
    cr_assert_eq(lane->dropped, many);
    cr_assert_null(lane->hub);
    until(lane->dropped == NULL);
}
