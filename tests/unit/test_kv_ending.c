/*
 * A keyspace that deletes, compares and responds in steps, beside one that does all that in one go. Both
 * get the same random requests, and must give the same answers, tell the same events and store the same
 * records. KV_ENDING_SEEDS makes the search longer.
 */
#include <criterion/criterion.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/etcd/fields.h"
#include "lib/util/arena.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/engine/engine_mem.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/read/kv_response.h"
#include "tests/unit/kv_harness.h"

enum { KEYS = 80, LEASES = 3, AT_ONCE = 4, SORT_BYTES = 600, OPS = 4 };

/* A response that is produced while other requests go on. */
struct late {
    struct kv_response *response;
    struct buf want, got;
};

struct pair {
    struct prng prng;
    struct harness plain, stepped;
    struct buf plain_events, stepped_events;
    char names[KEYS + 1][16];
    struct late late[3];
    size_t late_count, attached;
    size_t entries_beside; /* executed while keys were being deleted */
};

static void note_event(void *user, const struct kv_event *e)
{
    wire_put_i64(user, e->main);
    wire_put_u32(user, e->sub);
    wire_put_bytes(user, e->key);
    wire_put_bytes(user, e->record);
}

static void pair_init(struct pair *p, uint64_t seed)
{
    *p = (struct pair){0};
    prng_init(&p->prng, seed);
    for (int i = 0; i <= KEYS; i++)
        snprintf(p->names[i], sizeof(p->names[i]), "k%03d", i);
    harness_init(&p->plain, false);
    harness_init(&p->stepped, true);
    p->stepped.cache_bytes = 1;
    harness_work_in_steps(&p->stepped, AT_ONCE, SORT_BYTES);
    kv_set_observer(p->plain.kv, note_event, &p->plain_events);
    kv_set_observer(p->stepped.kv, note_event, &p->stepped_events);
}

static void pair_fini(struct pair *p)
{
    harness_fini(&p->plain);
    harness_fini(&p->stepped);
    buf_fini(&p->plain_events);
    buf_fini(&p->stepped_events);
}

static int below(struct pair *p, uint64_t bound)
{
    return (int)prng_below(&p->prng, bound);
}

static void same(const struct buf *a, const struct buf *b)
{
    cr_assert(bytes_eq(buf_bytes(a), buf_bytes(b)));
}

static void step_late(struct pair *p, struct late *l)
{
    int r;

    if (l->response == NULL)
        return;
    if (below(p, 30) == 0)
        kv_response_yield(l->response);
    r = kv_response_step(l->response, 1 + (size_t)below(p, 200), &l->got);
    cr_assert_geq(r, 0);
    if (r == 1)
        return;
    if (kv_response_outcome(l->response) == OUT_OK) { /* Otherwise a compaction has overtaken it. */
        same(&l->want, &l->got);
        cr_assert_eq(kv_response_total(l->response), l->got.len);
    }
    kv_response_free(l->response);
    buf_fini(&l->want);
    buf_fini(&l->got);
    l->response = NULL;
}

static void finish_late(struct pair *p, struct late *l)
{
    while (l->response != NULL)
        step_late(p, l);
}

static void compare_answers(struct pair *p, struct kv_response *rest)
{
    struct late *l = &p->late[p->late_count % ARRAY_LEN(p->late)];

    if (rest == NULL) {
        same(&p->plain.answer, &p->stepped.answer);
        return;
    }
    finish_late(p, l);
    l->response = rest;
    buf_append_bytes(&l->want, buf_bytes(&p->plain.answer));
    p->late_count++;
}

static void apply(struct pair *p, enum proto_kind kind, struct buf body)
{
    cr_assert_eq(harness_apply(&p->plain, kind, buf_bytes(&body)),
                 harness_apply(&p->stepped, kind, buf_bytes(&body)));
    compare_answers(p, p->stepped.rest);
    p->entries_beside += kv_is_ending(p->stepped.kv);
    buf_fini(&body);
}

/* etcd lets a txn put a key that it also deletes, if that range has no end. */
static struct kv_range_request random_range(struct pair *p)
{
    int from = below(p, KEYS), to = from + below(p, below(p, 4) == 0 ? KEYS : AT_ONCE);
    struct kv_range_request m = {.key = KEY(p->names[from])};

    if (to > from)
        m.range_end = to > KEYS ? BYTES_LIT("\0") : KEY(p->names[to]);
    if (below(p, 2) == 0)
        return m;
    m.limit = below(p, 2) * below(p, 20);
    m.sort_order = below(p, 3);
    m.sort_target = below(p, 5);
    m.keys_only = below(p, 4) == 0;
    m.count_only = below(p, 8) == 0;
    m.min_mod_revision = below(p, 4) == 0 ? p->plain.kv->revision - below(p, 50) : 0;
    m.revision = below(p, 4) == 0 ? MAX(p->plain.kv->revision - 9, (int64_t)1) : 0;
    return m;
}

static struct kv_put_request random_put(struct pair *p)
{
    bool keeps = below(p, 8) == 0;

    return (struct kv_put_request){.key = KEY(p->names[below(p, KEYS)]),
                                   .value = KEY(p->names[below(p, 5)]),
                                   .lease = keeps ? 0 : below(p, LEASES + 1),
                                   .ignore_lease = keeps,
                                   .prev_kv = true};
}

static struct kv_delete_request random_delete(struct pair *p)
{
    struct kv_range_request range = random_range(p);

    return (struct kv_delete_request){range.key, range.range_end, below(p, 2) == 0};
}

static struct txn_parts *random_txn(struct pair *p, struct arena *arena, bool writes, int depth)
{
    struct txn_parts *txn = arena_zalloc(arena, sizeof(*txn));
    struct kv_compare *c = arena_zalloc(arena, sizeof(*c));
    struct op_parts *ops = arena_zalloc(arena, 2 * OPS * sizeof(*ops));
    struct kv_range_request range = random_range(p);

    for (size_t i = 0; i < 2 * OPS; i++) {
        int choice = below(p, writes ? 12 : 5);

        if (choice == 0 && depth < 2)
            ops[i] = (struct op_parts){KV_OP_TXN, .txn = random_txn(p, arena, writes, depth + 1)};
        else if (choice < 5)
            ops[i] = (struct op_parts){KV_OP_RANGE, .range = random_range(p)};
        else if (choice < 10)
            ops[i] = (struct op_parts){KV_OP_PUT, .put = random_put(p)};
        else
            ops[i] = (struct op_parts){KV_OP_DELETE, .delete_range = random_delete(p)};
    }
    *c = (struct kv_compare){.key = range.key, .range_end = range.range_end, .value = KEY("k004")};
    c->target = c->union_target = below(p, 5);
    c->result = below(p, 4);
    c->number = below(p, 4);
    *txn = (struct txn_parts){.compares = c, .compare_count = 1, .success = ops};
    txn->failure = ops + OPS;
    txn->success_count = (size_t)below(p, OPS + 1);
    txn->failure_count = (size_t)below(p, OPS + 1);
    return txn;
}

static void read_txn(struct pair *p, struct buf body)
{
    struct kv_answer whole = {.header = &harness_header, .message = &p->plain.answer};
    struct kv_answer part = {
        .header = &harness_header, .message = &p->stepped.answer, .max_bytes = 100};
    int outcome;

    buf_clear(whole.message);
    buf_clear(part.message);
    outcome = kv_txn_read(p->plain.kv, buf_bytes(&body), &whole);
    cr_assert(kv_txn_read(p->stepped.kv, buf_bytes(&body), &part) == outcome || part.rest != NULL);
    compare_answers(p, part.rest);
    buf_fini(&body);
}

static bool count_attached(void *user, struct bytes key)
{
    struct pair *p = user;

    p->attached += !kv_ending_has_detached(p->stepped.kv, key);
    return true;
}

static void compare_lease(struct pair *p, int lease)
{
    const struct lease *l = lease_table_find(&p->plain.kv->leases, lease);

    if (l == NULL)
        return;
    p->attached = 0;
    lease_keys_each(&lease_table_find(&p->stepped.kv->leases, lease)->keys, count_attached, p);
    cr_assert_eq(p->attached, l->keys.count);
}

static void expire_two_leases(struct pair *p, int first)
{
    enum { KEEPER = 7 };
    struct buf keeper = BUF_INIT, body = BUF_INIT;

    wire_put_u64(&keeper, KEEPER);
    apply(p, PROTO_KIND_LEASE_KEEPER, keeper);
    wire_put_u64(&body, KEEPER);
    wire_put_u64(&body, p->plain.kv->leases.granted);
    wire_put_i64(&body, first);
    wire_put_i64(&body, first % LEASES + 1);
    apply(p, PROTO_KIND_LEASE_EXPIRE, body);
    cr_assert_null(lease_table_find(&p->stepped.kv->leases, first));
    apply(p, PROTO_KIND_LEASE_GRANT, grant_body(first % LEASES + 1));
}

static void step(struct pair *p)
{
    CLEANUP(arena_fini) struct arena arena = ARENA_INIT;
    struct kv_range_request range = random_range(p);
    struct kv_delete_request delete_range = random_delete(p);
    struct kv_put_request put = random_put(p);
    int choice = below(p, 100), lease = 1 + below(p, LEASES);
    struct kv_stats plain, stepped;
    struct kv_state state;

    kv_get_state(p->plain.kv, &state);
    p->stepped.answer_bytes = (size_t[]){0, 1, 1, 100, 200}[below(p, 5)];
    step_late(p, &p->late[below(p, ARRAY_LEN(p->late))]);
    compare_lease(p, lease);
    if (choice < 3) {
        if (choice == 0)
            expire_two_leases(p, lease);
        else
            apply(p, PROTO_KIND_LEASE_REVOKE, revoke_body(lease));
        apply(p, PROTO_KIND_LEASE_GRANT, grant_body(lease));
    } else if (choice < 4) {
        apply(p, PROTO_KIND_COMPACT, compact_body(state.revision - below(p, 50), false));
    } else if (choice < 7) {
        apply(p, PROTO_KIND_DELETE_RANGE, delete_body(&delete_range));
    } else if (choice < 15) {
        apply(p, PROTO_KIND_TXN, txn_body(random_txn(p, &arena, true, 0)));
    } else if (choice < 20) {
        read_txn(p, txn_body(random_txn(p, &arena, false, 0)));
    } else if (choice < 30) {
        range.revision = below(p, 2) * (state.revision - below(p, 10));
        cr_assert_eq(harness_range(&p->plain, &range, 0),
                     harness_range(&p->stepped, &range, 20 * (size_t)below(p, 2)));
        same(&p->plain.answer, &p->stepped.answer);
    } else if (choice < 50) {
        kv_ending_step(p->stepped.kv, 1 + (size_t)below(p, 16));
        kv_on_written(p->stepped.kv, engine_mem_write(p->stepped.engine, (size_t)below(p, 20)));
        kv_on_durable(p->stepped.kv, engine_mem_sync(p->stepped.engine));
        kv_compact_step(p->stepped.kv, 10);
    } else {
        apply(p, PROTO_KIND_PUT, put_body(&put));
    }
    kv_get_stats(p->plain.kv, &plain);
    kv_get_stats(p->stepped.kv, &stepped);
    cr_assert_eq(plain.key_count, stepped.key_count);
}

/* A checkpoint has every version of the index, and the chain hash. */
static void compare_states(struct pair *p)
{
    for (size_t i = 0; i < ARRAY_LEN(p->late); i++)
        finish_late(p, &p->late[i]);
    cr_assert_eq(harness_hash(&p->plain, 0), harness_hash(&p->stepped, 0));
    same(&p->plain_events, &p->stepped_events);
    harness_finish_compaction(&p->plain);
    harness_finish_compaction(&p->stepped);
    harness_checkpoint(&p->plain);
    harness_checkpoint(&p->stepped);
    same(&p->plain.checkpoint, &p->stepped.checkpoint);
}

Test(kv_ending, steps_cannot_be_told_from_one_go)
{
    const char *seeds = getenv("KV_ENDING_SEEDS");

    for (uint64_t seed = 1; seed <= (seeds != NULL ? strtoull(seeds, NULL, 10) : 10); seed++) {
        struct pair p;

        pair_init(&p, seed);
        for (int i = 1; i <= 3000; i++) {
            step(&p);
            if (i % 300 == 0)
                compare_states(&p);
        }
        cr_assert_gt(p.entries_beside, 200);
        cr_assert_gt(p.late_count, 100);
        cr_assert_gt(p.stepped.retries, 20);
        pair_fini(&p);
    }
}

static void put_all_keys(struct pair *p)
{
    apply(p, PROTO_KIND_LEASE_GRANT, grant_body(1));
    for (int i = 0; i < KEYS; i++)
        apply(p, PROTO_KIND_PUT,
              put_body(&(struct kv_put_request){.key = KEY(p->names[i]), .lease = 1}));
}

static void put_sorted_keys(const struct lease *l, struct buf *out)
{
    CLEANUP(freep) struct bytes *keys = lease_keys_sorted(&l->keys);

    for (size_t i = 0; i < l->keys.count; i++)
        pb_put_message(out, PB_LEASE_TIME_TO_LIVE_RESPONSE__KEYS, keys[i]);
}

Test(kv_ending, a_lease_is_listed_as_it_was)
{
    size_t listed = 0;

    for (uint64_t seed = 1; seed <= 24; seed++) {
        CLEANUP(buf_fini) struct buf want = BUF_INIT;
        CLEANUP(buf_fini) struct buf got = BUF_INIT;
        const char *stray = (const char *[]){"k0", "k1", "a", "\xff"}[seed % 4];
        struct kv_range *range;
        struct pair p;
        int r = 1;

        pair_init(&p, seed);
        put_all_keys(&p);
        apply(&p, PROTO_KIND_PUT,
              put_body(&(struct kv_put_request){.key = KEY(stray), .lease = 1}));
        for (int i = below(&p, 40); i > 0; i--)
            step(&p);
        buf_append_bytes(&want, KEY("head"));
        range = kv_range_of_lease(p.stepped.kv, lease_table_find(&p.stepped.kv->leases, 1),
                                  buf_bytes(&want));
        put_sorted_keys(lease_table_find(&p.plain.kv->leases, 1), &want);
        for (; range != NULL && r == 1; r = kv_range_step(range, 30, &got))
            for (int i = 0; i < 5; i++)
                step(&p);
        if (range != NULL) {
            same(&want, &got);
            cr_assert_eq(kv_range_total(range), got.len);
            listed++;
        }
        kv_range_free(range);
        compare_states(&p);
        pair_fini(&p);
    }
    cr_assert_gt(listed, 8);
}

/* As after the import of a snapshot in which etcd has left keys of a lease that is gone. */
Test(kv_ending, a_key_that_only_names_a_lease_is_not_listed)
{
    CLEANUP(buf_fini) struct buf put =
        put_body(&(struct kv_put_request){.key = KEY("k-"), .lease = 1});
    struct lease_keys keys;
    struct pair p;
    struct kv *kv;

    pair_init(&p, 1);
    kv = p.stepped.kv;
    lease_table_grant_own(&kv->leases, 1, 10);
    cr_assert_eq(harness_apply(&p.stepped, PROTO_KIND_PUT, buf_bytes(&put)), 0);
    lease_table_remove(&kv->leases, lease_table_find(&kv->leases, 1), &keys);
    lease_keys_fini(&keys);
    cr_assert_eq(harness_put(&p.stepped, "other", ""), 0);
    engine_mem_write(p.stepped.engine, SIZE_MAX);
    harness_close(&p.stepped);
    engine_mem_kill(p.stepped.engine);
    cr_assert_eq(harness_open(&p.stepped), 0);
    kv = p.stepped.kv;
    lease_table_grant_own(&kv->leases, 1, 10);
    for (int i = 0; i < KEYS; i++) {
        buf_fini(&put);
        put = put_body(&(struct kv_put_request){.key = KEY(p.names[i]), .lease = 1});
        cr_assert_eq(harness_apply(&p.stepped, PROTO_KIND_PUT, buf_bytes(&put)), 0);
    }
    cr_assert_eq(lease_table_find(&kv->leases, 1)->keys.count, KEYS);
    cr_assert_null(kv_range_of_lease(kv, lease_table_find(&kv->leases, 1), BYTES_EMPTY));
    pair_fini(&p);
}

static void end_a_lease_with_all_keys(struct pair *p)
{
    put_all_keys(p);
    apply(p, PROTO_KIND_LEASE_REVOKE, revoke_body(1));
}

/* Of the batches that were not synced, those in `lost` do not survive. Returns whether it ended. */
static bool crash_after(bool of_lease, int steps, unsigned int lost)
{
    bool survives[8], is_complete, ending;
    struct kv_stats stats;
    struct pair p;

    pair_init(&p, 1);
    put_all_keys(&p);
    harness_finish_compaction(&p.stepped);
    if (steps % 2 == 0) /* A start from a checkpoint reads the pieces before it drops them. */
        harness_place_checkpoint(&p.stepped);
    if (of_lease)
        apply(&p, PROTO_KIND_LEASE_REVOKE, revoke_body(1));
    else
        apply(&p, PROTO_KIND_DELETE_RANGE,
              delete_body(&(struct kv_delete_request){.key = KEY("k"), .range_end = KEY("l")}));
    apply(&p, PROTO_KIND_PUT, put_body(&(struct kv_put_request){.key = KEY(p.names[7])}));
    for (int i = 0; i < steps; i++) {
        kv_ending_step(p.stepped.kv, 8);
        cr_assert_leq(p.stepped.kv->endings.record_count, KEYS / 2, "deletions leave in pieces");
    }
    ending = kv_is_ending(p.stepped.kv);
    cr_assert(ending || steps >= KEYS / 8);
    engine_mem_write(p.stepped.engine, SIZE_MAX);
    cr_assert_lt(engine_mem_unsynced(p.stepped.engine), ARRAY_LEN(survives));
    for (size_t i = 0; i < ARRAY_LEN(survives); i++)
        survives[i] = (lost >> i & 1) == 0;
    is_complete = !ending && survives[engine_mem_unsynced(p.stepped.engine) - 1];
    harness_close(&p.stepped);
    engine_mem_crash(p.stepped.engine, survives);
    cr_assert_eq(harness_open(&p.stepped), 0);
    kv_get_stats(p.stepped.kv, &stats);
    cr_assert_eq(p.stepped.index, p.plain.index - (is_complete ? 0 : 2));
    cr_assert_eq(stats.key_count, is_complete ? 1 : KEYS);
    cr_assert_eq(harness_hash(&p.stepped, 0), harness_hash(&p.plain, p.stepped.kv->revision));
    pair_fini(&p);
    return !ending;
}

Test(kv_ending, a_crash_at_any_step_keeps_all_or_nothing)
{
    for (unsigned int lost = 0; lost < 8; lost++)
        for (int of_lease = 0; of_lease < 2; of_lease++)
            for (int steps = 0; !crash_after(of_lease, steps, lost); steps++) {
            }
}

Test(kv_ending, overlapping_endings_ask_for_a_pause)
{
    struct pair p;

    pair_init(&p, 1);
    for (int i = 0; !kv_ending_is_full(p.stepped.kv); i++) {
        cr_assert_lt(i, 10);
        end_a_lease_with_all_keys(&p);
        cr_assert_eq(kv_settled_revision(p.stepped.kv), 1 + KEYS);
    }
    compare_states(&p);
    pair_fini(&p);
}
