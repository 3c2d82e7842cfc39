/*
 * The compares of a txn: random nested txns against a model that takes one compare at a time, and the
 * work of many compares on one range. KV_PATH_SEEDS makes the search longer.
 */
#include <criterion/criterion.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/util/arena.h"
#include "lib/util/prng.h"
#include "stored/kv/read/kv_response.h"
#include "tests/unit/kv_harness.h"

enum { KEYS = 24, COMPARES_MAX = 4, NESTED_MAX = 2, DEPTH_MAX = 3, LEASE = 2 };

struct model {
    struct {
        int64_t numbers[KV_TARGET_LEASE + 1]; /* by target; all zero: the key does not exist */
    } keys[KEYS];
};

struct search {
    struct prng prng;
    struct harness h;
    struct model model;
    int64_t revision;
    size_t branches[2], late_count;
};

/* Keys and values sort as their numbers do, and some are prefixes of the next: a, ab, abc, d, de... */
static struct bytes word(int64_t number)
{
    static const char letters[] = "abcdefghijklmnopqrstuvwxyz";

    return bytes_of(letters + number - number % 3, (size_t)(1 + number % 3));
}

static int number_of(struct bytes text)
{
    return text.data[text.len - 1] - 'a';
}

static int below(struct search *s, int limit)
{
    return (int)prng_below(&s->prng, (uint64_t)limit);
}

static void apply(struct harness *h, enum proto_kind kind, struct buf body)
{
    cr_assert_eq(harness_apply(h, kind, buf_bytes(&body)), OUT_OK);
    buf_fini(&body);
}

static void change_a_key(struct search *s)
{
    int key = below(s, KEYS), value = below(s, 4), lease = below(s, 4) == 0 ? LEASE : 0;
    int64_t *numbers = s->model.keys[key].numbers;

    s->revision++;
    if (numbers[KV_TARGET_VERSION] > 0 && below(s, 2) == 0) {
        apply(&s->h, PROTO_KIND_DELETE_RANGE,
              delete_body(&(struct kv_delete_request){.key = word(key)}));
        memset(&s->model.keys[key], 0, sizeof(s->model.keys[key]));
        return;
    }
    apply(
        &s->h, PROTO_KIND_PUT,
        put_body(&(struct kv_put_request){.key = word(key), .value = word(value), .lease = lease}));
    if (numbers[KV_TARGET_VERSION]++ == 0)
        numbers[KV_TARGET_CREATE] = s->revision;
    numbers[KV_TARGET_MOD] = s->revision;
    numbers[KV_TARGET_VALUE] = value;
    numbers[KV_TARGET_LEASE] = lease;
}

static bool relation_holds(int64_t number, const struct kv_compare *c)
{
    return (bool[]){[KV_EQUAL] = number == c->number,
                    [KV_GREATER] = (number > c->number),
                    [KV_LESS] = (number < c->number),
                    [KV_NOT_EQUAL] = number != c->number}[c->result];
}

static bool compare_holds(const struct model *m, const struct kv_compare *c)
{
    int from = number_of(c->key), to = from + 1;
    bool has_key = false;

    if (c->range_end.len > 0)
        to = c->range_end.data[0] == 0 ? KEYS : number_of(c->range_end);
    for (int key = from; key < MIN(to, KEYS); key++) {
        if (m->keys[key].numbers[KV_TARGET_VERSION] == 0)
            continue;
        if (!relation_holds(m->keys[key].numbers[c->target], c))
            return false;
        has_key = true;
    }
    return has_key || (c->target != KV_TARGET_VALUE && relation_holds(0, c));
}

static struct kv_compare any_compare(struct search *s)
{
    struct kv_compare c = {.key = word(below(s, KEYS + 1)), .result = below(s, 4)};
    int shape = below(s, 6);

    if (shape > 1)
        c.range_end = shape == 2 ? BYTES_LIT("\0") : word(below(s, KEYS + 2));
    c.target = c.union_target = below(s, KV_TARGET_LEASE + 1);
    c.number = s->model.keys[below(s, KEYS)].numbers[c.target] + below(s, 2);
    if (c.target == KV_TARGET_VALUE)
        c.value = word(c.number);
    return c;
}

/* Most hold, since one that fails hides all the others of its txn. */
static struct kv_compare random_compare(struct search *s)
{
    bool is_to_hold = below(s, 5) > 0;
    struct kv_compare c;

    do
        c = any_compare(s);
    while (compare_holds(&s->model, &c) != is_to_hold);
    return c;
}

static struct txn_parts *random_txn(struct search *s, struct arena *arena, int depth)
{
    struct txn_parts *txn = arena_zalloc(arena, sizeof(*txn));
    struct kv_compare *compares = arena_alloc(arena, COMPARES_MAX * sizeof(*compares));
    struct op_parts *ops = arena_alloc(arena, 2 * sizeof(*ops) * NESTED_MAX);

    txn->compares = compares;
    txn->compare_count = (size_t)below(s, COMPARES_MAX + 1);
    for (size_t i = 0; i < txn->compare_count; i++)
        compares[i] = random_compare(s);
    if (depth == DEPTH_MAX)
        return txn;
    txn->success_count = (size_t)below(s, NESTED_MAX + 1);
    txn->failure_count = (size_t)below(s, NESTED_MAX + 1);
    txn->success = ops;
    txn->failure = ops + txn->success_count;
    for (size_t i = 0; i < txn->success_count + txn->failure_count; i++)
        ops[i] = (struct op_parts){KV_OP_TXN, .txn = random_txn(s, arena, depth + 1)};
    return txn;
}

static void check_path(struct search *s, const struct model *m, const struct txn_parts *txn,
                       const Etcdserverpb__TxnResponse *response)
{
    bool succeeds = true;

    for (size_t i = 0; i < txn->compare_count; i++)
        succeeds = succeeds && compare_holds(m, &txn->compares[i]);
    s->branches[succeeds]++;
    cr_assert_eq(response->succeeded, succeeds);
    cr_assert_eq(response->n_responses, succeeds ? txn->success_count : txn->failure_count);
    for (size_t i = 0; i < response->n_responses; i++)
        check_path(s, m, (succeeds ? txn->success : txn->failure)[i].txn,
                   response->responses[i]->response_txn);
}

static void check_answer(struct search *s, const struct model *m, const struct txn_parts *txn)
{
    Etcdserverpb__TxnResponse *response = harness_txn_answer(&s->h);

    check_path(s, m, txn, response);
    etcdserverpb__txn_response__free_unpacked(response, NULL);
}

/* The keys change between the slices of a read. */
static void check_a_read(struct search *s, const struct txn_parts *txn)
{
    CLEANUP(buf_fini) struct buf body = txn_body(txn);
    CLEANUP(buf_fini) struct buf message = BUF_INIT;
    struct kv_answer answer = {.header = &harness_header, .message = &message, .max_bytes = 100};
    struct model before = s->model;

    cr_assert_eq(kv_txn_read(s->h.kv, buf_bytes(&body), &answer), OUT_OK);
    if (answer.rest != NULL) {
        int r;

        do {
            change_a_key(s);
            r = kv_response_step(answer.rest, 100, &message);
        } while (r > 0);
        cr_assert_eq(r, 0);
        kv_response_free(answer.rest);
        s->late_count++;
    }
    buf_clear(&s->h.answer);
    buf_append_bytes(&s->h.answer, buf_bytes(&message));
    check_answer(s, &before, txn);
}

static void search(uint64_t seed)
{
    struct search s = {.revision = 1};
    size_t keys_at_once = (size_t[]){0, 1, 3, 6}[seed % 4];

    prng_init(&s.prng, seed);
    harness_init(&s.h, false);
    harness_work_in_steps(&s.h, keys_at_once, 0);
    apply(&s.h, PROTO_KIND_LEASE_GRANT, grant_body(LEASE));
    for (int i = 0; i < 500; i++) {
        CLEANUP(arena_fini) struct arena arena = ARENA_INIT;
        struct txn_parts *txn;

        change_a_key(&s);
        txn = random_txn(&s, &arena, 0);
        cr_assert_eq(harness_txn(&s.h, txn), OUT_OK);
        check_answer(&s, &s.model, txn);
        check_a_read(&s, random_txn(&s, &arena, DEPTH_MAX));
    }
    cr_assert(s.branches[false] > 300 && s.branches[true] > 300);
    cr_assert(keys_at_once == 0 || (s.late_count > 20 && s.h.retries > 20));
    harness_fini(&s.h);
}

Test(kv_path, is_that_of_one_compare_at_a_time)
{
    const char *seeds = getenv("KV_PATH_SEEDS");

    for (uint64_t seed = 1; seed <= (seeds != NULL ? strtoull(seeds, NULL, 10) : 12); seed++)
        search(seed);
}

static size_t slices_of(struct harness *h, const struct txn_parts *txn, bool succeeds)
{
    Etcdserverpb__TxnResponse *response;

    h->retries = 0;
    cr_assert_eq(harness_txn(h, txn), OUT_OK);
    response = harness_txn_answer(h);
    cr_assert_eq(response->succeeded, succeeds);
    etcdserverpb__txn_response__free_unpacked(response, NULL);
    return 1 + h->retries;
}

Test(kv_path, many_compares_read_a_range_once)
{
    enum { MANY = 30 };
    static char value[1000], names[1000][8];
    struct kv_compare compares[MANY], missing = {.key = KEY("z")};
    struct txn_parts chain[MANY], guard;
    struct op_parts links[MANY];
    struct harness h;
    size_t one;

    harness_init(&h, false);
    harness_work_in_steps(&h, 2000, 0);
    memset(value, 'v', sizeof(value) - 1);
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        snprintf(names[i], sizeof(names[i]), "k%04zu", i);
        harness_put(&h, names[i], value);
    }
    for (size_t i = 0; i < MANY; i++) {
        compares[i] = (struct kv_compare){.key = KEY(names[i]),
                                          .range_end = KEY("l"),
                                          .target = KV_TARGET_VALUE,
                                          .union_target = KV_TARGET_VALUE,
                                          .result = KV_NOT_EQUAL,
                                          .value = KEY(names[i])};
        links[i] = (struct op_parts){KV_OP_TXN, .txn = chain + i + 1};
        chain[i] = (struct txn_parts){.compares = &compares[i],
                                      .compare_count = 1,
                                      .success = &links[i],
                                      .success_count = i + 1 < MANY};
    }
    one = slices_of(&h, &(struct txn_parts){.compares = compares, .compare_count = 1}, true);
    cr_assert_gt(one, 10);
    cr_expect_lt(
        slices_of(&h, &(struct txn_parts){.compares = compares, .compare_count = MANY}, true),
        2 * one);
    cr_expect_lt(slices_of(&h, chain, true), 2 * one, "nested txns share the walk");

    guard = (struct txn_parts){
        .compares = &missing, .compare_count = 1, .failure = links, .failure_count = 1};
    cr_expect_eq(slices_of(&h, &guard, true), 1, "a branch that is not taken is not read");
    missing.result = KV_NOT_EQUAL;
    guard = (struct txn_parts){
        .compares = &missing, .compare_count = 1, .success = links, .success_count = 1};
    cr_expect_eq(slices_of(&h, &guard, false), 1, "a branch that is not taken is not read");

    compares[1].result = KV_EQUAL;
    cr_expect_eq(
        slices_of(&h, &(struct txn_parts){.compares = compares, .compare_count = MANY}, false), 1,
        "the walk ends when the txn has failed");
    compares[1].key = KEY("z");
    compares[1].range_end = BYTES_EMPTY;
    cr_expect_eq(
        slices_of(&h, &(struct txn_parts){.compares = compares, .compare_count = MANY}, false), 1,
        "a single key that fails spares the ranges");
    harness_fini(&h);
}
