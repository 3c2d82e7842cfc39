/* The space by prefix against a model, while writes and compactions go on between the steps. */
#include <criterion/criterion.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>

#include "lib/util/text/json_fields.h"
#include "lib/util/prng.h"
#include "stored/kv/read/kv_usage.h"
#include "tests/unit/kv_harness.h"

enum { PREFIXES = 5, KEYS = 12, SEEDS = 20, ROUNDS = 6 };

struct model {
    uint64_t live[PREFIXES][KEYS]; /* the size of the record; 0: there is none */
    uint64_t history[PREFIXES];
};

static int64_t revision_of(const struct harness *h)
{
    struct kv_state state;

    kv_get_state(h->kv, &state);
    return state.revision;
}

static uint64_t record_size(struct harness *h, const char *key)
{
    Etcdserverpb__RangeResponse *r;
    uint64_t size;

    cr_assert_eq(harness_range(h, &(struct kv_range_request){.key = KEY(key)}, 0), OUT_OK);
    r = harness_range_answer(h);
    size = mvccpb__key_value__get_packed_size(r->kvs[0]);
    protobuf_c_message_free_unpacked(&r->base, NULL);
    return size;
}

/* Half of the changes hit one key, whose history therefore takes several steps. */
static void change(struct harness *h, struct model *m, struct prng *p)
{
    static const char text[] = "0123456789012345678901234567890123456789";
    bool is_hot = prng_below(p, 2) == 0;
    size_t prefix = is_hot ? 1 : prng_below(p, PREFIXES), n = is_hot ? 1 : prng_below(p, KEYS);
    char key[32];

    snprintf(key, sizeof(key), "/app/%zu/%zu", prefix, n);
    m->history[prefix] += m->live[prefix][n];
    m->live[prefix][n] = 0;
    if (prng_below(p, 4) == 0) {
        cr_assert_eq(harness_delete(h, key, ""), OUT_OK);
        return;
    }
    cr_assert_eq(harness_put(h, key, text + prng_below(p, sizeof(text))), OUT_OK);
    m->live[prefix][n] = record_size(h, key);
}

static json_t *result_of(struct kv_usage *u)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;

    kv_usage_put_json(u, &out);
    kv_usage_free(u);
    return json_loadb((const char *)out.data, out.len, 0, NULL);
}

static void check(const json_t *result, const struct model *m, uint64_t seed)
{
    const json_t *rows = json_object_get(result, "prefixes");

    for (size_t prefix = 0; prefix < PREFIXES; prefix++) {
        uint64_t keys = 0, bytes = m->history[prefix];
        const json_t *row = NULL;
        char name[32];

        snprintf(name, sizeof(name), "/app/%zu/", prefix);
        for (size_t i = 0; i < json_array_size(rows); i++)
            if (field_is(json_array_get(rows, i), "name", name))
                row = json_array_get(rows, i);
        for (size_t n = 0; n < KEYS; n++) {
            keys += m->live[prefix][n] != 0;
            bytes += m->live[prefix][n];
        }
        cr_assert_eq((uint64_t)field_number(row, "keys"), keys, "seed %" PRIu64, seed);
        cr_assert_eq((uint64_t)field_number(row, "bytes"), bytes, "seed %" PRIu64, seed);
        cr_assert_eq((uint64_t)field_number(row, "history_bytes"), m->history[prefix],
                     "seed %" PRIu64, seed);
    }
    cr_assert(field_flag(result, "exact"));
}

static void run_round(struct harness *h, struct model *m, struct prng *p, uint64_t seed)
{
    json_auto_t *result = NULL;
    struct kv_stats stats;
    struct model before;
    struct kv_usage *u;

    for (uint64_t n = prng_below(p, 400); n > 0; n--)
        change(h, m, p);
    before = *m;
    kv_get_stats(h->kv, &stats);
    u = kv_usage_new(h->kv);
    while (kv_usage_step(u, 1 + prng_below(p, 20)))
        change(h, m, p);
    result = result_of(u);
    check(result, &before, seed);
    cr_assert_eq((uint64_t)field_number(result, "bytes"), stats.record_bytes);
    cr_assert_eq((uint64_t)field_number(result, "keys"), stats.key_count);
}

/* The history may be gone in part by the time that the scan reaches it, but no live key is lost. */
static void compact_during_scan(struct harness *h, struct model *m, struct prng *p)
{
    struct kv_usage *u = kv_usage_new(h->kv);
    json_auto_t *result = NULL;
    struct kv_stats stats;

    kv_get_stats(h->kv, &stats);
    for (uint64_t n = prng_below(p, 10); n > 0; n--)
        kv_usage_step(u, 5);
    for (int i = 0; i < 30; i++)
        change(h, m, p);
    cr_assert_eq(harness_compact(h, revision_of(h)), OUT_OK);
    harness_finish_compaction(h);
    while (kv_usage_step(u, 5))
        ;
    result = result_of(u);
    cr_assert_eq((uint64_t)field_number(result, "keys"), stats.key_count);
    harness_finish_compaction(h);
    memset(m->history, 0, sizeof(m->history));
}

Test(kv_usage, matches_a_model)
{
    for (uint64_t seed = 0; seed < SEEDS; seed++) {
        struct model m = {0};
        struct harness h;
        struct prng p;

        prng_init(&p, seed);
        harness_init(&h, false);
        for (int round = 0; round < ROUNDS; round++) {
            run_round(&h, &m, &p, seed);
            if (prng_below(&p, 3) == 0)
                compact_during_scan(&h, &m, &p);
        }
        harness_fini(&h);
    }
}

Test(kv_usage, counts_a_key_that_changes_twice_in_a_revision)
{
    struct op_parts ops[] = {
        {.type = KV_OP_DELETE, .delete_range = {.key = KEY("/"), .range_end = BYTES_LIT("\0")}},
        {.type = KV_OP_PUT, .put = {.key = KEY("/app/k"), .value = KEY("v")}}};
    json_auto_t *result = NULL;
    struct kv_stats stats;
    struct kv_usage *u;
    struct harness h;

    harness_init(&h, false);
    for (int i = 0; i < 100; i++)
        cr_assert_eq(harness_txn(&h, &(struct txn_parts){.success = ops, .success_count = 2}),
                     OUT_OK);
    kv_get_stats(h.kv, &stats);
    u = kv_usage_new(h.kv);
    while (kv_usage_step(u, 5))
        ;
    result = result_of(u);
    cr_expect_eq((uint64_t)field_number(result, "bytes"), stats.record_bytes);
    harness_fini(&h);
}

/* USAGE_KEYS=1000000 tries a large keyspace. */
Test(kv_usage, finds_a_large_prefix_among_too_many)
{
    const char *wanted = getenv("USAGE_KEYS");
    int64_t count = wanted != NULL ? strtoll(wanted, NULL, 10) : 10000;
    json_auto_t *result = NULL;
    const json_t *largest;
    struct kv_usage *u;
    struct harness h;
    char key[64];

    harness_init(&h, false);
    for (int64_t i = 0; i < count; i++) {
        if (i % 10 == 0)
            snprintf(key, sizeof(key), "/z/large/%" PRId64, i);
        else
            snprintf(key, sizeof(key), "/%" PRId64 "/%" PRId64 "/k", i / 1000, i % 1000);
        cr_assert_eq(harness_put(&h, key, "value"), OUT_OK);
    }
    u = kv_usage_new(h.kv);
    while (kv_usage_step(u, 512))
        ;
    result = result_of(u);
    largest = json_array_get(json_object_get(result, "prefixes"), 0);
    cr_expect_eq(field_number(result, "keys"), count);
    cr_expect_not(field_flag(result, "exact"));
    cr_expect_str_eq(field_text(largest, "name"), "/z/large/");
    cr_expect_eq(field_number(largest, "keys"), count / 10);
    harness_fini(&h);
}
