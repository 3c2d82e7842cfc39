/* The heavy-hitter table against exact counts, and the rule that groups keys by prefix. */
#include <criterion/criterion.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/util/containers/heavy_hitters.h"
#include "lib/util/cluster/key_prefix.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"

enum { NAMES = 50000, TABLES = 3, SEEDS = 12 };

struct oracle {
    uint64_t exact[NAMES][HITTER_COLUMNS], total[HITTER_COLUMNS];
    uint64_t seen[NAMES][HITTER_COLUMNS];
};

static void add(struct heavy_hitters *h, struct oracle *o, uint32_t id,
                const uint64_t counts[HITTER_COLUMNS])
{
    heavy_hitters_add(h, bytes_of(&id, sizeof(id)), counts);
    for (size_t c = 0; c < HITTER_COLUMNS; c++) {
        o->exact[id][c] += counts[c];
        o->total[c] += counts[c];
    }
}

static void check(const struct heavy_hitters *h, struct oracle *o, uint64_t seed)
{
    for (size_t i = 0; i < h->count; i++) {
        uint32_t id;

        memcpy(&id, h->rows[i].name, sizeof(id));
        cr_assert_eq(o->seen[id][0], 0, "a name has two rows");
        memcpy(o->seen[id], h->rows[i].counts, sizeof(o->seen[id]));
    }
    for (size_t c = 0; c < HITTER_COLUMNS; c++) {
        uint64_t allowed = h->has_dropped ? o->total[c] / HITTERS_ERROR_DIVISOR : 0;

        for (size_t id = 0; id < NAMES; id++)
            if (o->seen[id][c] > o->exact[id][c] || o->exact[id][c] - o->seen[id][c] > allowed)
                cr_assert_fail("seed %" PRIu64 ", name %zu, column %zu: %" PRIu64 " for %" PRIu64,
                               seed, id, c, o->seen[id][c], o->exact[id][c]);
    }
}

/* The heavy names come late and thinly, so they have to win their rows from the flood. Each column
 * has others: one name is frequent and light, another is rare and heavy. */
static void feed(struct heavy_hitters *h, struct oracle *o, struct prng *p, uint64_t names)
{
    uint64_t steps = 10000 + prng_below(p, 30000), spread = 1 + prng_below(p, 1000);

    for (uint64_t i = 0; i < steps; i++) {
        uint64_t counts[HITTER_COLUMNS] = {1, prng_below(p, 2), prng_below(p, spread), spread};
        uint32_t id = (uint32_t)prng_below(p, 1 + prng_below(p, names));

        if (i > steps / 3 && prng_below(p, 10) == 0) {
            id = NAMES - 1 - (uint32_t)prng_below(p, 4);
            counts[2] = counts[3] = 0;
        } else if (i > steps / 3 && prng_below(p, 1500) == 0) {
            size_t column = 2 + prng_below(p, 2);

            id = NAMES - 10 - (uint32_t)column;
            counts[column] = 200 * spread;
        }
        add(h, o, id, counts);
    }
}

Test(heavy_hitters, merged_tables_keep_the_error_bound)
{
    const char *first = getenv("HITTERS_SEED");
    uint64_t seed = first != NULL ? strtoull(first, NULL, 10) : 0;

    for (uint64_t end = seed + SEEDS; seed < end; seed++) {
        static const uint64_t names[] = {300, 2000, NAMES};
        CLEANUP(freep) struct oracle *o = xcalloc(1, sizeof(*o));
        CLEANUP(freep) struct heavy_hitters *sum = xcalloc(1, sizeof(*sum));
        CLEANUP(freep) struct heavy_hitters *h = xcalloc(1, sizeof(*h));
        struct prng p;

        prng_init(&p, seed);
        for (size_t t = 0; t < TABLES; t++) {
            heavy_hitters_clear(h);
            feed(h, o, &p, names[seed % ARRAY_LEN(names)]);
            heavy_hitters_shrink(h);
            cr_assert_leq(h->count, HITTERS_MAX / 2);
            for (size_t i = 0; i < h->count; i++)
                heavy_hitters_merge(sum, hitter_name(&h->rows[i]), h->rows[i].counts,
                                    h->rows[i].credits);
        }
        cr_assert_eq(h->has_dropped, seed % ARRAY_LEN(names) != 0);
        sum->has_dropped = h->has_dropped;
        check(sum, o, seed);
    }
}

Test(heavy_hitters, names_with_equal_counts_do_not_all_vanish)
{
    CLEANUP(freep) struct heavy_hitters *h = xcalloc(1, sizeof(*h));
    const struct hitter *rows[HITTERS_MAX];

    for (uint32_t i = 0; i < 3 * 5000; i++)
        heavy_hitters_add(h, bytes_of(&(uint32_t){i % 5000}, 4), (uint64_t[HITTER_COLUMNS]){1});
    cr_assert_eq(heavy_hitters_top(h, 10, rows), 10);
    cr_assert_eq(rows[9]->counts[0], 3);
}

Test(heavy_hitters, the_top_has_the_leaders_of_each_column)
{
    CLEANUP(freep) struct heavy_hitters *h = xcalloc(1, sizeof(*h));
    const struct hitter *rows[HITTERS_MAX];

    heavy_hitters_add(h, BYTES_LIT("large"), (uint64_t[HITTER_COLUMNS]){1, 0, 0, 900});
    heavy_hitters_add(h, BYTES_LIT("average"), (uint64_t[HITTER_COLUMNS]){5, 0, 0, 50});
    heavy_hitters_add(h, BYTES_LIT("frequent"), (uint64_t[HITTER_COLUMNS]){9, 0, 0, 9});
    cr_assert_eq(heavy_hitters_top(h, 1, rows), 2);
    cr_assert(bytes_eq(hitter_name(rows[0]), BYTES_LIT("frequent")));
    cr_assert(bytes_eq(hitter_name(rows[1]), BYTES_LIT("large")));
}

Test(key_prefix, rule)
{
    static const char *const rows[][2] = {
        {"/registry/pods/default/web-0", "/registry/pods/"},
        {"/registry/pods/", "/registry/pods/"},
        {"/registry/cert-manager.io/certificates/default/a",
         "/registry/cert-manager.io/certificates/"},
        {"/registry/a.io/b.c/d/e", "/registry/a.io/b.c/"},
        {"/app/service/x", "/app/service/"},
        {"/app/a.b/c/d", "/app/a.b/"},
        {"/app/v2/x", "/app/v2/"},
        {"/app/x", "/app/"},
        {"app/service/x", "app/service/"},
        {"/users/48213/profile", "/users/"},
        {"/jobs/0b9f3c2e-77aa/state", "/jobs/"},
        {"run-20260101/x", "run-"},
        {"session:ab:c", "session:"},
        {"feature.flags", "feature."},
        {"job17", "job"},
        {"17", "1"},
        {"/leader", "/leader"},
        {"/", "/"},
        {"a\001b", "a"},
        {"", ""},
    };
    char longest[200];

    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        cr_expect(bytes_eq(key_prefix(bytes_str(rows[i][0])), bytes_str(rows[i][1])), "%s",
                  rows[i][0]);
    memset(longest, 'x', sizeof(longest));
    cr_expect_eq(key_prefix(bytes_of(longest, sizeof(longest))).len, KEY_PREFIX_BYTES_MAX);
}

Test(key_prefix, names_are_printable)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;

    /* ESC, a C1 control, a zero-width space, a stray byte, and a cut character. */
    key_put_json(&out, BYTES_LIT("\xc3\xa9\"\\\x1b\xc2\x9b\xe2\x80\x8b\xff\xc3"));
    buf_append_u8(&out, 0);
    cr_assert_str_eq((char *)out.data, "\"\xc3\xa9\\\"\\\\\\\\\\\\x1b\\\\xc2\\\\x9b"
                                       "\\\\xe2\\\\x80\\\\x8b\\\\xff\\\\xc3\"");
}
