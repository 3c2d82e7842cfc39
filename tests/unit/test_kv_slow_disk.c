/*
 * Two keyspaces get the same random entries and reads. The first responds at once. The second has a
 * slow disk and no cache, and takes many reads, snapshots and hashes a step at a time, while further
 * entries, compactions, checkpoints and erasing go on. Both must give the same bytes.
 */
#include <criterion/criterion.h>

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/proto/raftd_stored.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "stored/engine/engine_mem.h"
#include "stored/kv/snapshot/kv_export.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/read/kv_response.h"
#include "stored/kv/read/kv_view.h"
#include "tests/unit/kv_harness.h"
#include "tests/unit/slow_disk.h"

enum { KEYS = 60, LEASES = 3, READS = 12, OPS_MAX = 3, STEPS = 2500, LENT_BYTES = 150 };

/* It has one of the sources, or none if the place is free. */
struct read {
    struct kv_range *range;
    struct kv_response *response;
    struct kv_hash *hash;
    struct kv_snapshot *snapshot;
    struct kv_export *export;
    struct buf expected, got;
    int outcome, result;
    int64_t compact_revision; /* when it began */
    bool job_running;
};

static struct harness fast, slow;
static struct prng prng;
static struct read reads[READS];
static struct kv_checkpoint *checkpoint;
static struct buf checkpoint_file;
static char names[KEYS + 1][8], letters[400];
static unsigned long seed;
static uint64_t erased_beside_holds, waited_entries;

static uint64_t below(uint64_t bound)
{
    return prng_below(&prng, bound);
}

/* ---- requests ---- */

static struct bytes random_key(void)
{
    return KEY(names[below(KEYS)]);
}

static struct bytes random_end(void)
{
    return below(2) == 0 ? BYTES_EMPTY : KEY(names[below(KEYS + 1)]);
}

static struct bytes random_value(void)
{
    size_t at = below(26);

    return bytes_of(letters + at, below(8) == 0 ? 2 * LENT_BYTES : 1 + below(3));
}

static int64_t random_revision(void)
{
    int64_t first = MAX(fast.kv->compact_revision, 1);

    return below(2) == 0 ? 0 : first + (int64_t)below((uint64_t)(fast.kv->revision - first + 1));
}

static struct kv_range_request random_range(void)
{
    struct kv_range_request m = {.key = random_key()};

    m.range_end = random_end();
    m.revision = random_revision();
    m.limit = below(2) == 0 ? 0 : (int64_t)below(20);
    m.keys_only = below(3) == 0;
    m.min_mod_revision = below(4) == 0 ? random_revision() : 0;
    if (below(2) == 0) {
        m.sort_order = (int32_t)below(3);
        m.sort_target = (int32_t)below(5);
    }
    return m;
}

static struct kv_put_request random_put(void)
{
    struct kv_put_request m = {.key = random_key()};

    m.prev_kv = below(2) == 0;
    m.ignore_value = below(6) == 0;
    m.value = m.ignore_value ? BYTES_EMPTY : random_value();
    m.lease = (int64_t)below(LEASES + 1);
    return m;
}

static struct kv_delete_request random_delete(void)
{
    size_t first = below(KEYS - 6);

    return (struct kv_delete_request){
        .key = KEY(names[first]), .range_end = KEY(names[first + 1 + below(6)]), .prev_kv = true};
}

static struct buf random_txn(bool writes)
{
    struct kv_compare compares[OPS_MAX];
    struct op_parts ops[2 * OPS_MAX];

    for (size_t i = 0; i < OPS_MAX; i++) {
        static const int32_t targets[] = {KV_TARGET_VALUE, KV_TARGET_VALUE, KV_TARGET_LEASE,
                                          KV_TARGET_VERSION};
        int32_t target = targets[below(ARRAY_LEN(targets))];

        compares[i] = (struct kv_compare){.key = random_key(), .target = target};
        compares[i].union_target = target;
        compares[i].range_end = random_end();
        /* "Not equal" holds for most keys, so that a single one decides a range. */
        compares[i].result = below(4) == 0 ? (int32_t)below(4) : 3;
        compares[i].value = random_value();
        compares[i].number = (int64_t)below(target == KV_TARGET_LEASE ? 12 : 6);
    }
    for (size_t i = 0; i < ARRAY_LEN(ops); i++) {
        uint64_t kind = writes ? below(7) : 0;

        if (kind < 3)
            ops[i] = (struct op_parts){.type = KV_OP_RANGE, .range = random_range()};
        else if (kind < 6)
            ops[i] = (struct op_parts){.type = KV_OP_PUT, .put = random_put()};
        else
            ops[i] = (struct op_parts){.type = KV_OP_DELETE, .delete_range = random_delete()};
    }
    return txn_body(&(struct txn_parts){.compares = compares,
                                        .compare_count = below(OPS_MAX + 1),
                                        .success = ops,
                                        .success_count = OPS_MAX,
                                        .failure = ops + OPS_MAX,
                                        .failure_count = OPS_MAX});
}

/* ---- reads of the slow keyspace ---- */

static bool is_used(const struct read *r)
{
    return r->range != NULL || r->response != NULL || r->hash != NULL || r->snapshot != NULL ||
           r->export != NULL;
}

static void end_read(struct read *r)
{
    while (r->job_running)
        slow_disk_run_job();
    kv_range_free(r->range);
    kv_response_free(r->response);
    kv_hash_free(r->hash);
    kv_snapshot_free(r->snapshot);
    kv_export_free(r->export);
    buf_fini(&r->expected);
    buf_fini(&r->got);
    *r = (struct read){0};
}

/* Now and then, a read is abandoned for the new one. */
static struct read *new_read(void)
{
    struct read *r = &reads[below(READS)];

    for (size_t i = 0; i < READS && is_used(r); i++)
        r = is_used(&reads[i]) ? r : &reads[i];
    end_read(r);
    r->result = 1;
    r->compact_revision = slow.kv->compact_revision;
    return r;
}

static int step_stream(struct read *r, size_t max_bytes, struct buf *out)
{
    if (r->snapshot != NULL)
        return kv_snapshot_step(r->snapshot, max_bytes, out);
    return kv_export_measure(r->export, 50) == 1 ? 1 : kv_export_step(r->export, max_bytes, out);
}

static void run_stream(void *arg)
{
    struct read *r = arg;

    r->result = step_stream(r, r->export != NULL ? 2000 : 1 + below(600), &r->got);
}

static void stream_done(void *arg)
{
    struct read *r = arg;

    r->job_running = false;
}

static struct kv_view *view_of(struct read *r)
{
    return r->snapshot != NULL ? kv_snapshot_view(r->snapshot) : kv_export_view(r->export);
}

static int step_range(struct read *r)
{
    struct kv_loan loan = {0};
    int result = kv_range_step_lending(r->range, LENT_BYTES, &r->got, &loan);

    if (loan.record.len > 0)
        memcpy(r->got.data + loan.offset, loan.record.data, loan.record.len);
    kv_loan_end(slow.kv, &loan);
    return result;
}

static bool waits(struct read *r)
{
    return r->job_running || (r->range != NULL && kv_range_waits(r->range)) ||
           (r->response != NULL && kv_response_waits(r->response)) ||
           (r->hash != NULL && kv_hash_waits(r->hash));
}

/* The frames of a stream depend on its pieces, so the records that they make are compared. */
static void restore(struct buf *stream)
{
    struct engine_mem *engine = engine_mem_new(false);
    struct kv_engine *e = engine_mem_kv(engine);
    struct kv_restore *r = kv_restore_new(e);
    struct kv_snapshot_meta meta;
    struct kv_engine_iter *it;

    cr_assert_eq(kv_restore_feed(r, buf_bytes(stream)), 0, "seed %lu", seed);
    cr_assert_eq(kv_restore_finish(r, &meta), 0, "seed %lu", seed);
    cr_assert(kv_restore_bytes(r) <= stream->len, "seed %lu", seed);
    buf_clear(stream);
    it = e->ops->iter_new(e, false);
    for (e->ops->iter_seek(it, bytes_of("", 1)); e->ops->iter_valid(it); e->ops->iter_next(it))
        kv_batch_put(stream, e->ops->iter_key(it), e->ops->iter_value(it));
    e->ops->iter_free(it);
    kv_restore_free(r);
    engine_mem_free(engine);
}

/* Returns whether it could take a step. */
static bool step_read(struct read *r)
{
    static const bool never = false;
    int outcome;

    if (!is_used(r) || waits(r))
        return false;
    if (r->range != NULL)
        r->result = step_range(r);
    else if (r->response != NULL)
        r->result = kv_response_step(r->response, LENT_BYTES, &r->got);
    else if (r->hash != NULL)
        r->result = kv_hash_step(r->hash, 20, &r->got);
    else if (r->result == 1 && kv_view_prepare(view_of(r), 40) && kv_view_ready(view_of(r))) {
        r->job_running = true;
        kv_engine_submit(slow.kv->engine, (struct kv_engine_job){.run = run_stream,
                                                                 .done = stream_done,
                                                                 .arg = r,
                                                                 .cancelled = &never});
    }
    if (r->result == 1)
        return true;
    cr_assert_eq(r->result, 0, "seed %lu", seed);
    outcome = r->response != NULL ? kv_response_outcome(r->response) : OUT_OK;
    /* A read-only txn checks the revisions of its ranges after its compares. */
    cr_assert(outcome == r->outcome ||
                  (outcome == OUT_COMPACTED && r->compact_revision < slow.kv->compact_revision),
              "seed %lu", seed);
    if (r->snapshot != NULL) {
        restore(&r->got);
        restore(&r->expected);
    }
    cr_assert(outcome != OUT_OK || bytes_eq(buf_bytes(&r->got), buf_bytes(&r->expected)),
              "seed %lu", seed);
    end_read(r);
    return true;
}

/* The fast keyspace has responded with `outcome` and fast.answer. */
static void compare_answer(int outcome, int slow_outcome, const struct kv_answer *answer)
{
    struct read *r;

    if (answer->rest == NULL) {
        cr_assert_eq(slow_outcome, outcome, "seed %lu", seed);
        cr_assert(outcome != OUT_OK || bytes_eq(buf_bytes(&slow.answer), buf_bytes(&fast.answer)),
                  "seed %lu", seed);
        return;
    }
    r = new_read();
    r->response = answer->rest;
    r->outcome = outcome;
    buf_append_bytes(&r->expected, buf_bytes(&fast.answer));
}

static struct kv_answer slow_answer(void)
{
    buf_clear(&slow.answer);
    return (struct kv_answer){
        .header = &harness_header, .message = &slow.answer, .max_bytes = 4 * LENT_BYTES};
}

static void begin_range(void)
{
    struct kv_range_request m = random_range();
    struct kv_answer answer = slow_answer();
    int outcome = harness_range(&fast, &m, 1 << 20);
    int slow_outcome = kv_range_now(slow.kv, &m, &harness_header, answer.max_bytes, &slow.answer);
    struct read *r;

    if (slow_outcome != -E2BIG) {
        compare_answer(outcome, slow_outcome, &answer);
        return;
    }
    r = new_read();
    cr_assert_eq(kv_range_new(slow.kv, &m, &harness_header, &r->range), outcome);
    buf_append_bytes(&r->expected, buf_bytes(&fast.answer));
}

static void begin_txn(void)
{
    CLEANUP(buf_fini) struct buf body = random_txn(false);
    struct kv_answer answer = slow_answer();
    int outcome;

    buf_clear(&fast.answer);
    outcome = kv_txn_read(fast.kv, buf_bytes(&body),
                          &(struct kv_answer){.header = &harness_header, .message = &fast.answer});
    compare_answer(outcome, kv_txn_read(slow.kv, buf_bytes(&body), &answer), &answer);
}

static void begin_view(struct kv *kv, struct read *r, uint64_t kind, int64_t revision)
{
    struct kv_snapshot_meta meta;

    if (kind == 0)
        cr_assert_eq(kv_hash_new(kv, revision, &harness_header, &r->hash), OUT_OK);
    else if (kind == 1)
        r->snapshot = kv_snapshot_new(kv, &meta);
    else
        cr_assert(kv_export_take_leases(r->export = kv_export_new(kv), SIZE_MAX));
}

static void begin_views(void)
{
    struct read at_once = {0}, *r = new_read();
    int64_t revision = random_revision();
    uint64_t kind = below(3);

    begin_view(fast.kv, &at_once, kind, revision);
    cr_assert(kind == 0 || kv_view_ready(view_of(&at_once)));
    while ((kind == 0 ? kv_hash_step(at_once.hash, SIZE_MAX, &r->expected)
                      : step_stream(&at_once, 1 << 20, &r->expected)) == 1) {
    }
    end_read(&at_once);
    begin_view(slow.kv, r, kind, revision);
}

/* ---- entries and upkeep ---- */

static void apply(enum proto_kind kind, struct buf body)
{
    CLEANUP(buf_fini) struct buf payload = BUF_INIT;
    int outcome = harness_apply(&fast, kind, buf_bytes(&body)), slow_outcome;
    struct proto_entry entry = {.index = fast.index, .term = fast.term};
    struct kv_answer answer;

    proto_payload_encode(&payload, &(struct proto_payload){.kind = kind, .body = buf_bytes(&body)});
    entry.data = buf_bytes(&payload);
    do {
        answer = slow_answer();
        kv_begin_turn(slow.kv);
        slow_outcome = kv_apply(slow.kv, &entry, &answer);
        kv_end_turn(slow.kv);
        waited_entries += kv_apply_waits(slow.kv);
        if (slow_outcome == -EAGAIN)
            kv_ending_step(slow.kv, 2);
        while (kv_apply_waits(slow.kv))
            cr_assert(step_read(&reads[below(READS)]) || slow_disk_run_job(), "seed %lu", seed);
    } while (slow_outcome == -EAGAIN);
    compare_answer(outcome, slow_outcome, &answer);
    cr_assert_eq(slow.kv->chain_hash, fast.kv->chain_hash, "seed %lu", seed);
    buf_fini(&body);
}

static void apply_random(void)
{
    struct kv_put_request put = random_put();
    struct kv_delete_request deletion = random_delete();
    uint64_t kind = below(40);

    if (kind == 0)
        apply(PROTO_KIND_LEASE_REVOKE, revoke_body(1 + (int64_t)below(LEASES)));
    else if (kind < 5)
        apply(PROTO_KIND_LEASE_GRANT, grant_body(1 + (int64_t)below(LEASES)));
    else if (kind < 7)
        apply(PROTO_KIND_COMPACT, compact_body(MAX(fast.kv->revision - 5, 1), false));
    else if (kind < 9)
        apply(PROTO_KIND_DELETE_RANGE, delete_body(&deletion));
    else if (kind < 18)
        apply(PROTO_KIND_TXN, random_txn(true));
    else
        apply(PROTO_KIND_PUT, put_body(&put));
}

static void step_checkpoint(void)
{
    uint64_t index = kv_checkpoint_index(checkpoint);

    if (kv_checkpoint_step(checkpoint, 1, &checkpoint_file) == 1)
        return;
    kv_checkpoint_free(TAKE(checkpoint));
    kv_on_durable(slow.kv, engine_mem_sync(slow.engine));
    kv_checkpoint_placed(slow.kv, index);
    buf_fini(&slow.checkpoint);
    slow.checkpoint = checkpoint_file;
    checkpoint_file = BUF_INIT;
}

static void step_upkeep(void)
{
    uint64_t erased = slow.kv->reclaim.reclaimed_bytes;

    kv_ending_step(slow.kv, 3);
    kv_on_durable(slow.kv, engine_mem_sync(slow.engine));
    kv_compact_step(slow.kv, 30);
    if (checkpoint != NULL)
        step_checkpoint();
    else if (kv_reclaim_need(slow.kv) == KV_RECLAIM_CHECKPOINT)
        checkpoint = kv_checkpoint_new(slow.kv);
    if (kv_reclaim_need(slow.kv) == KV_RECLAIM_DONE)
        kv_reclaim_begin(slow.kv, below(20) == 0 ? KV_RECLAIM_ALL : KV_RECLAIM_CHEAP);
    kv_reclaim_set_merging(slow.kv, below(4) == 0);
    for (int i = 0; i < 4; i++)
        cr_assert_eq(kv_reclaim_step(slow.kv, 50), 0, "seed %lu", seed);
    if (!list_empty(&slow.kv->reclaim.holds))
        erased_beside_holds += slow.kv->reclaim.reclaimed_bytes - erased;
}

static bool step_something(void)
{
    bool has_stepped = slow_disk_run_job();

    for (size_t i = 0; i < READS; i++)
        has_stepped = step_read(&reads[i]) || has_stepped;
    return has_stepped;
}

static void compare_after_restart(void)
{
    harness_close(&slow);
    engine_mem_kill(slow.engine);
    cr_assert_eq(harness_open(&slow), 0, "seed %lu", seed);
    cr_assert_eq(harness_hash(&slow, 0), harness_hash(&fast, 0), "seed %lu", seed);
    cr_assert_eq(harness_scrub(&slow), 0, "seed %lu", seed);
}

static void run(void)
{
    prng_init(&prng, seed);
    harness_init(&fast, false);
    harness_init(&slow, false);
    slow.cache_bytes = 1;
    harness_work_in_steps(&slow, seed % 2 == 0 ? 3 : 1000, 100 + seed % 7 * 300);
    slow_disk_attach(slow.kv->engine, seed, seed % 3 == 0 ? 100 : 40);
    for (int i = 0; i < STEPS; i++) {
        uint64_t what = below(100);

        if (what < 25)
            apply_random();
        else if (what < 32)
            begin_range();
        else if (what < 35)
            begin_txn();
        else if (what < 36)
            begin_views();
        else if (what < 55)
            step_upkeep();
        for (uint64_t n = below(5); n > 0; n--)
            step_something();
    }
    kv_ending_finish(slow.kv);
    while (step_something()) {
    }
    for (size_t i = 0; i < READS; i++)
        cr_assert_not(is_used(&reads[i]), "seed %lu: a read waits for nothing", seed);
    kv_checkpoint_free(TAKE(checkpoint));
    buf_fini(&checkpoint_file);
    kv_reclaim_cancel(slow.kv);
    slow_disk_detach();
    cr_assert_eq(engine_mem_corruption_count(slow.engine), 0, "seed %lu", seed);
    compare_after_restart();
    harness_fini(&fast);
    harness_fini(&slow);
}

Test(kv_slow_disk, responses_are_those_of_a_fast_one)
{
    const char *count = getenv("KV_SLOW_DISK_SEEDS");

    for (int i = 0; i <= KEYS; i++)
        snprintf(names[i], sizeof(names[i]), "k%02d", i);
    for (size_t i = 0; i < sizeof(letters); i++)
        letters[i] = (char)('a' + i % 26);
    for (seed = 1; seed <= (count != NULL ? strtoul(count, NULL, 10) : 40); seed++)
        run();
    cr_expect_gt(erased_beside_holds, 0);
    cr_expect_gt(waited_entries, 0);
}
