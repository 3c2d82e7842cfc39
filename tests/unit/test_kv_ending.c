/*
 * A keyspace that ends leases in steps, beside one that ends them in one go. Both get the same random
 * requests, and must give the same answers, tell the same events and store the same records.
 */
#include <criterion/criterion.h>
#include <stdio.h>

#include "lib/util/prng.h"
#include "lib/wire/wire.h"
#include "stored/engine/engine_mem.h"
#include "tests/unit/kv_harness.h"

enum { KEYS = 80, LEASES = 3, AT_ONCE = 4 };

struct pair {
    struct prng prng;
    struct harness plain, stepped;
    struct buf plain_events, stepped_events;
    char names[KEYS + 1][16];
    size_t entries_beside; /* executed while a lease was ending */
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
    harness_init(&p->stepped, false);
    harness_end_leases_in_steps(&p->stepped, AT_ONCE);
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

static void apply(struct pair *p, enum proto_kind kind, struct buf body)
{
    cr_assert_eq(harness_apply(&p->plain, kind, buf_bytes(&body)),
                 harness_apply(&p->stepped, kind, buf_bytes(&body)));
    same(&p->plain.answer, &p->stepped.answer);
    p->entries_beside += kv_is_ending(p->stepped.kv);
    buf_fini(&body);
}

static struct kv_range_request random_range(struct pair *p)
{
    int from = below(p, KEYS), to = from + below(p, below(p, 20) == 0 ? KEYS : AT_ONCE);

    return (struct kv_range_request){.key = KEY(p->names[from]),
                                     .range_end =
                                         to == from ? BYTES_EMPTY : KEY(p->names[MIN(to, KEYS)])};
}

static struct kv_put_request random_put(struct pair *p)
{
    bool keeps = below(p, 8) == 0;

    return (struct kv_put_request){.key = KEY(p->names[below(p, KEYS)]),
                                   .value = KEY("v"),
                                   .lease = keeps ? 0 : below(p, LEASES + 1),
                                   .ignore_lease = keeps,
                                   .prev_kv = true};
}

static void txn(struct pair *p)
{
    struct kv_range_request range = random_range(p);
    struct kv_compare is_new = {.key = range.key, .range_end = range.range_end};
    struct op_parts ops[] = {{.type = KV_OP_PUT, .put = random_put(p)},
                             {.type = KV_OP_RANGE, .range = random_range(p)}};

    apply(p, PROTO_KIND_TXN,
          txn_body(&(struct txn_parts){.compares = &is_new,
                                       .compare_count = 1,
                                       .success = ops,
                                       .success_count = 2,
                                       .failure = ops,
                                       .failure_count = 1}));
}

static void step(struct pair *p)
{
    struct kv_range_request range = random_range(p);
    struct kv_put_request put = random_put(p);
    int choice = below(p, 100), lease = 1 + below(p, LEASES);
    struct kv_stats plain, stepped;
    struct kv_state state;

    kv_get_state(p->plain.kv, &state);
    if (choice < 3) {
        apply(p, PROTO_KIND_LEASE_REVOKE, revoke_body(lease));
        apply(p, PROTO_KIND_LEASE_GRANT, grant_body(lease));
    } else if (choice < 4) {
        apply(p, PROTO_KIND_COMPACT, compact_body(state.revision - below(p, 50), false));
    } else if (choice < 7) {
        apply(p, PROTO_KIND_DELETE_RANGE,
              delete_body(&(struct kv_delete_request){
                  .key = range.key, .range_end = range.range_end, .prev_kv = true}));
    } else if (choice < 15) {
        txn(p);
    } else if (choice < 30) {
        range.revision = below(p, 2) * (state.revision - below(p, 10));
        cr_assert_eq(harness_range(&p->plain, &range, 0),
                     harness_range(&p->stepped, &range, 20 * (size_t)below(p, 2)));
        same(&p->plain.answer, &p->stepped.answer);
    } else if (choice < 50) {
        kv_ending_step(p->stepped.kv, 1 + (size_t)below(p, 3));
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
    for (uint64_t seed = 1; seed <= 10; seed++) {
        struct pair p;

        pair_init(&p, seed);
        for (int i = 1; i <= 3000; i++) {
            step(&p);
            if (i % 300 == 0)
                compare_states(&p);
        }
        cr_assert_gt(p.entries_beside, 200);
        pair_fini(&p);
    }
}

static void end_a_lease_with_all_keys(struct pair *p)
{
    apply(p, PROTO_KIND_LEASE_GRANT, grant_body(1));
    for (int i = 0; i < KEYS; i++)
        apply(p, PROTO_KIND_PUT,
              put_body(&(struct kv_put_request){.key = KEY(p->names[i]), .lease = 1}));
    apply(p, PROTO_KIND_LEASE_REVOKE, revoke_body(1));
}

Test(kv_ending, a_crash_at_any_step_keeps_all_or_nothing)
{
    bool ending = true;

    for (int steps = 0; ending; steps++) {
        struct kv_stats stats;
        struct pair p;

        pair_init(&p, 1);
        end_a_lease_with_all_keys(&p);
        apply(&p, PROTO_KIND_PUT, put_body(&(struct kv_put_request){.key = KEY(p.names[7])}));
        for (int i = 0; i < steps; i++)
            kv_ending_step(p.stepped.kv, 8);
        ending = kv_is_ending(p.stepped.kv);
        cr_assert(ending || steps > KEYS / 8);
        harness_close(&p.stepped);
        engine_mem_kill(p.stepped.engine);
        cr_assert_eq(harness_open(&p.stepped), 0);
        kv_get_stats(p.stepped.kv, &stats);
        cr_assert_eq(p.stepped.index, p.plain.index - (ending ? 2 : 0));
        cr_assert_eq(stats.key_count, ending ? KEYS : 1);
        pair_fini(&p);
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
