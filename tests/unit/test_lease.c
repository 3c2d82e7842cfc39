/*
 * Leases in the keyspace (lease_table, kv_lease): what entries do, and that every way of opening a
 * store finds the same table. Then lease_keeper with a clock turned by hand: nothing ends early, a
 * renewal that was answered holds, and a new leader goes on where the table says.
 */
#include <criterion/criterion.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/proto/messages.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/engine/engine_mem.h"
#include "stored/lease/lease_keeper.h"
#include "stored/lease_table/lease_table.h"
#include "stored/lease_table/lease_view.h"
#include "tests/unit/kv_harness.h"

enum { KEEPER = 77, TTL_MIN = 2 };

static int grant(struct harness *h, int64_t id, int64_t ttl)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    proto_lease_grant_encode(&b,
                             &(struct proto_lease_grant){.id = id, .ttl = ttl, .ttl_min = TTL_MIN});
    return harness_apply(h, PROTO_KIND_LEASE_GRANT, buf_bytes(&b));
}

static int revoke(struct harness *h, int64_t id)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    pb_put_i64(&b, 1, id);
    return harness_apply(h, PROTO_KIND_LEASE_REVOKE, buf_bytes(&b));
}

static int put(struct harness *h, const char *key, int64_t lease, bool ignore_lease)
{
    CLEANUP(buf_fini) struct buf b = put_body(&(struct kv_put_request){
        .key = KEY(key), .value = KEY("v"), .lease = lease, .ignore_lease = ignore_lease});

    return harness_apply(h, PROTO_KIND_PUT, buf_bytes(&b));
}

static int keeper(struct harness *h, uint64_t id)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    proto_u64_encode(&b, &(struct proto_u64){.value = id});
    return harness_apply(h, PROTO_KIND_LEASE_KEEPER, buf_bytes(&b));
}

static int expire_as_of(struct harness *h, uint64_t id, uint64_t granted, struct bytes ids)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    wire_put_u64(&b, id);
    wire_put_u64(&b, granted);
    buf_append_bytes(&b, ids);
    return harness_apply(h, PROTO_KIND_LEASE_EXPIRE, buf_bytes(&b));
}

static int expire(struct harness *h, uint64_t id, struct bytes ids)
{
    return expire_as_of(h, id, kv_leases(h->kv)->granted, ids);
}

static int tell_clock_as_of(struct harness *h, uint64_t id, uint64_t granted, uint64_t now_ms,
                            struct bytes deadlines)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    proto_lease_clock_encode(
        &b, &(struct proto_lease_clock){
                .keeper = id, .now_ms = now_ms, .granted = granted, .deadlines = deadlines});
    return harness_apply(h, PROTO_KIND_LEASE_CLOCK, buf_bytes(&b));
}

static int tell_clock(struct harness *h, uint64_t id, uint64_t now_ms, struct bytes deadlines)
{
    return tell_clock_as_of(h, id, kv_leases(h->kv)->granted, now_ms, deadlines);
}

static struct lease *find(struct harness *h, int64_t id)
{
    return lease_table_find(kv_leases(h->kv), id);
}

static int64_t revision(struct harness *h)
{
    struct kv_state state;

    kv_get_state(h->kv, &state);
    return state.revision;
}

static uint64_t live(struct harness *h)
{
    struct kv_stats stats;

    kv_get_stats(h->kv, &stats);
    return stats.key_count;
}

/* "a,b": what hangs on a lease; "-": there is no such lease. Static memory. */
static const char *keys_of(struct harness *h, int64_t id)
{
    static char text[256];
    struct lease *l = find(h, id);
    struct bytes *keys;
    size_t n = 0;

    if (l == NULL)
        return "-";
    keys = lease_keys_sorted(&l->keys);
    for (size_t i = 0; i < l->keys.count; i++)
        n += (size_t)snprintf(text + n, sizeof(text) - n, "%s%.*s", i > 0 ? "," : "",
                              (int)keys[i].len, (const char *)keys[i].data);
    text[n] = '\0';
    free(keys);
    return text;
}

static void reopen(struct harness *h)
{
    harness_close(h);
    engine_mem_kill(h->engine);
    cr_assert_eq(harness_open(h), 0);
}

Test(lease, grants)
{
    static const struct {
        int64_t id, ttl;
        int outcome;
        int64_t granted;
    } rows[] = {
        {1, 10, OUT_OK, 10},
        {1, 10, OUT_LEASE_EXIST, 0},
        {1, 9000000001, OUT_LEASE_TTL_TOO_LARGE, 0}, /* looked at first, as etcd does */
        {2, 9000000000, OUT_OK, 9000000000},
        {3, 1, OUT_OK, 2},
        {4, 0, OUT_OK, 2},
        {5, -5, OUT_OK, 2},
        {-6, 3, OUT_OK, 3},
        {0, 10, OUT_LEASE_NOT_FOUND, 0},
        {7, INT64_MAX, OUT_LEASE_TTL_TOO_LARGE, 0},
        {8, INT64_MIN, OUT_OK, 2},
    };
    struct harness h;

    harness_init(&h, false);
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        cr_expect_eq(grant(&h, rows[i].id, rows[i].ttl), rows[i].outcome, "row %zu", i);
        if (rows[i].outcome == OUT_OK)
            cr_expect_eq(find(&h, rows[i].id)->ttl, rows[i].granted, "row %zu", i);
    }
    cr_expect_eq(revision(&h), 1, "a grant makes no revision");
    harness_fini(&h);
}

Test(lease, malformed_entries_change_nothing)
{
    static const enum proto_kind kinds[] = {PROTO_KIND_LEASE_GRANT, PROTO_KIND_LEASE_KEEPER,
                                            PROTO_KIND_LEASE_CLOCK, PROTO_KIND_LEASE_EXPIRE,
                                            PROTO_KIND_LEASE_REVOKE};
    struct harness h;

    harness_init(&h, false);
    for (size_t i = 0; i < ARRAY_LEN(kinds); i++) {
        cr_expect_eq(harness_apply(&h, kinds[i], BYTES_LIT("\x08")), OUT_MALFORMED, "%zu", i);
        cr_expect_neq(harness_apply(&h, kinds[i], BYTES_LIT("\x12\x05x")), OUT_OK, "%zu", i);
    }
    cr_expect_eq(lease_table_count(kv_leases(h.kv)), 0);
    cr_expect_eq(kv_leases(h.kv)->keeper_id, 0);
    harness_fini(&h);
}

Test(lease, keys_attach_move_and_detach)
{
    struct harness h;

    harness_init(&h, false);
    cr_expect_eq(put(&h, "a", 1, false), OUT_LEASE_NOT_FOUND);
    grant(&h, 1, 10);
    grant(&h, 2, 10);
    cr_expect_eq(put(&h, "b", 1, false), OUT_OK);
    cr_expect_eq(put(&h, "a", 1, false), OUT_OK);
    cr_expect_eq(put(&h, "a", 1, false), OUT_OK);
    cr_expect_str_eq(keys_of(&h, 1), "a,b");
    cr_expect_eq(put(&h, "a", 2, false), OUT_OK);
    cr_expect_str_eq(keys_of(&h, 1), "b");
    cr_expect_str_eq(keys_of(&h, 2), "a");
    cr_expect_eq(put(&h, "a", 0, true), OUT_OK, "ignore_lease keeps it");
    cr_expect_str_eq(keys_of(&h, 2), "a");
    cr_expect_eq(put(&h, "a", 0, false), OUT_OK, "a put without a lease detaches");
    cr_expect_str_eq(keys_of(&h, 2), "");
    cr_expect_eq(harness_delete(&h, "b", ""), OUT_OK);
    cr_expect_str_eq(keys_of(&h, 1), "");
    for (int i = 0; i < 26; i++)
        put(&h, (char[]){(char)('a' + i), 0}, 1, false);
    for (int i = 0; i < 24; i++)
        harness_delete(&h, (char[]){(char)('a' + i), 0}, "");
    cr_expect_str_eq(keys_of(&h, 1), "y,z");
    harness_fini(&h);
}

Test(lease, revoking_deletes_in_one_revision)
{
    struct harness h;
    int64_t before;

    harness_init(&h, false);
    grant(&h, 1, 10);
    put(&h, "b", 1, false);
    put(&h, "a", 1, false);
    put(&h, "c", 0, false);
    before = revision(&h);
    cr_expect_eq(revoke(&h, 9), OUT_LEASE_NOT_FOUND);
    cr_expect_eq(revoke(&h, 0), OUT_LEASE_NOT_FOUND);
    cr_expect_eq(revoke(&h, 1), OUT_OK);
    cr_expect_eq(revision(&h), before + 1);
    cr_expect_eq(live(&h), 1);
    cr_expect_eq(revoke(&h, 1), OUT_LEASE_NOT_FOUND);
    grant(&h, 1, 10);
    cr_expect_str_eq(keys_of(&h, 1), "", "the id may be used again, and owns nothing");
    cr_expect_eq(revoke(&h, 1), OUT_OK);
    cr_expect_eq(revision(&h), before + 1, "without keys there is no revision");
    harness_fini(&h);
}

Test(lease, only_the_keeper_ends_leases)
{
    CLEANUP(buf_fini) struct buf ids = BUF_INIT;
    struct harness h;
    int64_t before;

    harness_init(&h, false);
    for (int64_t id = 1; id <= 3; id++) {
        grant(&h, id, 10);
        wire_put_i64(&ids, id);
    }
    wire_put_i64(&ids, 99);
    put(&h, "a", 1, false);
    put(&h, "b", 3, false);
    before = revision(&h);
    cr_expect_neq(expire(&h, KEEPER, buf_bytes(&ids)), OUT_OK, "nobody keeps yet");
    keeper(&h, KEEPER);
    cr_expect_neq(expire(&h, KEEPER + 1, buf_bytes(&ids)), OUT_OK, "somebody else");
    h.term++;
    cr_expect_neq(expire(&h, KEEPER, buf_bytes(&ids)), OUT_OK, "an entry of another term");
    cr_expect_neq(tell_clock(&h, KEEPER, 5, BYTES_EMPTY), OUT_OK);
    h.term--;
    keeper(&h, KEEPER + 2);
    cr_expect_neq(expire(&h, KEEPER, buf_bytes(&ids)), OUT_OK, "the one before");
    cr_expect_eq(lease_table_count(kv_leases(h.kv)), 3);
    cr_expect_eq(revision(&h), before);
    cr_expect_eq(expire(&h, KEEPER + 2, buf_bytes(&ids)), OUT_OK);
    cr_expect_eq(lease_table_count(kv_leases(h.kv)), 0);
    cr_expect_eq(revision(&h), before + 2, "a revision for each lease that had keys");
    cr_expect_eq(live(&h), 0);
    put(&h, "c", 0, false);
    cr_expect_eq(revision(&h), before + 3);
    reopen(&h);
    cr_expect_eq(revision(&h), before + 3, "and the store opens with them");
    harness_fini(&h);
}

/* Its id was freed and granted again while the entry was on its way. */
Test(lease, an_entry_means_the_lease_there_was_when_it_was_proposed)
{
    CLEANUP(buf_fini) struct buf ids = BUF_INIT;
    CLEANUP(buf_fini) struct buf deadlines = BUF_INIT;
    struct harness h;
    uint64_t then;

    harness_init(&h, false);
    keeper(&h, KEEPER);
    grant(&h, 1, 10);
    grant(&h, 2, 10);
    then = kv_leases(h.kv)->granted;
    for (int64_t id = 1; id <= 2; id++) {
        wire_put_i64(&ids, id);
        wire_put_i64(&deadlines, id);
        wire_put_u64(&deadlines, 5000);
    }
    revoke(&h, 1);
    grant(&h, 1, 100);
    put(&h, "a", 1, false);
    for (int i = 0; i < 3; i++) {
        cr_expect_eq(tell_clock_as_of(&h, KEEPER, then, 1000, buf_bytes(&deadlines)), OUT_OK);
        cr_expect_eq(find(&h, 1)->deadline_ms, 0, "%d", i);
        cr_expect_eq(find(&h, 2)->deadline_ms, 5000, "%d", i);
        if (i == 1)
            harness_checkpoint(&h);
        reopen(&h);
    }
    cr_expect_eq(expire_as_of(&h, KEEPER, then, buf_bytes(&ids)), OUT_OK);
    cr_expect_null(find(&h, 2));
    cr_expect_str_eq(keys_of(&h, 1), "a");
    cr_expect_eq(expire_as_of(&h, KEEPER, then + 1, buf_bytes(&ids)), OUT_OK);
    cr_expect_null(find(&h, 1));
    harness_fini(&h);
}

/* ---- opening ---- */

static void fill(struct harness *h)
{
    CLEANUP(buf_fini) struct buf deadlines = BUF_INIT;

    keeper(h, KEEPER);
    for (int64_t id = 1; id <= 5; id++)
        grant(h, id * 1000, id * 10);
    put(h, "a", 1000, false);
    put(h, "b", 1000, false);
    put(h, "c", 2000, false);
    put(h, "gone", 3000, false);
    put(h, "gone", 0, false);
    revoke(h, 4000);
    wire_put_i64(&deadlines, 1000);
    wire_put_u64(&deadlines, 123456);
    tell_clock(h, KEEPER, 5000, buf_bytes(&deadlines));
}

static void expect_filled(struct harness *h, const char *how)
{
    const struct lease_table *t = kv_leases(h->kv);

    cr_expect_eq(lease_table_count(t), 4, "%s", how);
    cr_expect_eq(t->clock_ms, 5000, "%s", how);
    cr_expect_eq(t->keeper_id, KEEPER, "%s", how);
    cr_expect_eq(t->keeper_term, 2, "%s", how);
    cr_assert_not_null(find(h, 1000), "%s", how);
    cr_expect_eq(find(h, 1000)->deadline_ms, 123456, "%s", how);
    cr_expect_eq(find(h, 2000)->deadline_ms, 0, "%s", how);
    cr_expect_eq(find(h, 5000)->ttl, 50, "%s", how);
    cr_expect_str_eq(keys_of(h, 1000), "a,b", "%s", how);
    cr_expect_str_eq(keys_of(h, 2000), "c", "%s", how);
    cr_expect_str_eq(keys_of(h, 3000), "", "%s", how);
}

Test(lease, every_way_of_opening_finds_them)
{
    struct harness h;
    uint64_t index;

    harness_init(&h, false);
    fill(&h);
    reopen(&h);
    expect_filled(&h, "from batch records");
    harness_checkpoint(&h);
    index = h.index;
    reopen(&h);
    expect_filled(&h, "from the checkpoint");
    harness_checkpoint(&h);
    cr_assert_eq(index, h.index);
    grant(&h, 6000, 60);
    put(&h, "late", 6000, false);
    kv_checkpoint_placed(h.kv, index);
    reopen(&h);
    cr_expect_str_eq(keys_of(&h, 6000), "late");
    revoke(&h, 6000);
    expect_filled(&h, "checkpoint and batch records");
    h.checkpoint.data[h.checkpoint.len / 2] ^= 1;
    reopen(&h);
    expect_filled(&h, "trimmed, without a checkpoint");
    buf_clear(&h.checkpoint);
    put(&h, "more", 1000, false);
    cr_expect_str_eq(keys_of(&h, 1000), "a,b,more");
    reopen(&h);
    cr_expect_str_eq(keys_of(&h, 1000), "a,b,more");
    harness_fini(&h);
}

/* What a start depends on is never written again: the parts of another writing do not fit, as
 * leases granted meanwhile take up room in them. */
Test(lease, a_second_checkpoint_of_an_index_may_be_cut_off)
{
    enum { COUNT = 5000 };
    struct kv_checkpoint *c;
    CLEANUP(buf_fini) struct buf file = BUF_INIT;
    struct harness h;

    harness_init(&h, false);
    for (int64_t id = 1; id <= COUNT; id++)
        grant(&h, id * 2, 10);
    harness_checkpoint(&h);
    kv_on_durable(h.kv, engine_mem_sync(h.engine));
    kv_checkpoint_placed(h.kv, h.index);
    reopen(&h);
    c = kv_checkpoint_new(h.kv);
    for (int64_t id = 1; id <= COUNT; id++) {
        if (id < 3)
            cr_assert_geq(kv_checkpoint_step(c, 1, &file), 0);
        grant(&h, id * 2 - 1, 10);
    }
    cr_assert_geq(kv_checkpoint_step(c, 1, &file), 0);
    kv_checkpoint_free(c);
    reopen(&h);
    cr_expect_eq(lease_table_count(kv_leases(h.kv)), 2 * COUNT);
    harness_fini(&h);
}

Test(lease, a_snapshot_carries_them)
{
    CLEANUP(buf_fini) struct buf stream = BUF_INIT;
    struct harness from, to;
    struct kv_snapshot_meta meta;
    struct kv_snapshot *s;
    struct kv_restore *r;

    harness_init(&from, false);
    fill(&from);
    s = kv_snapshot_new(from.kv, &meta);
    grant(&from, 7000, 70); /* after it: not part of it */
    cr_assert(kv_snapshot_ready(s));
    while (kv_snapshot_step(s, 1000, &stream) == 1)
        ;
    kv_snapshot_free(s);
    harness_init(&to, false);
    harness_close(&to);
    engine_mem_free(to.engine);
    to.engine = engine_mem_new(false);
    r = kv_restore_new(engine_mem_kv(to.engine));
    cr_assert_eq(kv_restore_feed(r, buf_bytes(&stream)), 0);
    cr_assert_eq(kv_restore_finish(r, &meta), 0);
    kv_restore_free(r);
    engine_mem_kill(to.engine);
    cr_assert_eq(harness_open(&to), 0);
    expect_filled(&to, "from a snapshot");
    harness_checkpoint(&to);
    put(&to, "x", 2000, false);
    reopen(&to);
    cr_expect_str_eq(keys_of(&to, 2000), "c,x");
    harness_fini(&to);
    harness_fini(&from);
}

/* Views read in slices between changes give what there was when each began. */
Test(lease, a_view_is_of_one_moment)
{
    enum { IDS = 300, VIEWS = 3, STEPS = 20000 };
    struct lease_record then[VIEWS][IDS];
    size_t then_count[VIEWS] = {0}, seen[VIEWS] = {0};
    struct lease_view views[VIEWS] = {0};
    struct lease_table t;
    struct prng p;

    prng_init(&p, 3);
    lease_table_init(&t);
    for (int step = 0; step < STEPS; step++) {
        int64_t id = (int64_t)prng_below(&p, IDS) + 1;
        struct lease *l = lease_table_find(&t, id);
        size_t v = prng_below(&p, VIEWS);
        struct lease_record got[10];
        struct lease_keys keys;

        if (l == NULL)
            cr_assert_eq(lease_table_grant(&t, id, (int64_t)prng_below(&p, 100) + 1, 1, &l),
                         OUT_OK);
        else if (prng_below(&p, 3) == 0)
            lease_table_remove(&t, l, &keys);
        else
            lease_table_set_deadline(&t, l, prng_next(&p));
        if (prng_below(&p, 4) != 0)
            continue;
        if (views[v].table == NULL) {
            lease_view_init(&views[v], &t);
            then_count[v] = seen[v] = 0;
            for (id = 1; id <= IDS; id++)
                if ((l = lease_table_find(&t, id)) != NULL)
                    then[v][then_count[v]++] = (struct lease_record){l->id, l->ttl, l->number,
                                                                     l->deadline_ms, l->client_id};
            cr_assert_eq(views[v].left, then_count[v]);
        }
        for (size_t i = 0, n = lease_view_read(&views[v], got, 1 + prng_below(&p, 10)); i < n; i++)
            cr_assert_eq(memcmp(&got[i], &then[v][seen[v]++], sizeof(got[i])), 0);
        if (views[v].left == 0 || prng_below(&p, 100) == 0) { /* some are given up */
            cr_assert(views[v].left > 0 || seen[v] == then_count[v]);
            lease_view_fini(&views[v]);
        }
    }
    for (size_t v = 0; v < VIEWS; v++)
        lease_view_fini(&views[v]);
    lease_table_fini(&t);
}

/* ---- the keeper ---- */

static uint64_t hand_ms; /* the monotonic clock */

static uint64_t hand_clock(void *user)
{
    return hand_ms;
}

enum { ELECTION_MS = 1000, STEP_MS = 50 };

static uint64_t v2_wall_left_ms;

static uint64_t hand_v2_left(void *user, const struct lease *l)
{
    return v2_wall_left_ms;
}

struct kept {
    struct harness h;
    struct lease_keeper keeper;
    struct lease_clock clock;
    struct buf deadlines, ids; /* of the last take */
};

static void note(struct kept *t)
{
    lease_clock_note(&t->clock, kv_leases(t->h.kv), hand_ms);
}

static void kept_start(struct kept *t)
{
    cr_assert_eq(keeper(&t->h, KEEPER), OUT_OK);
    note(t);
    lease_keeper_start(&t->keeper, kv_leases(t->h.kv), &t->clock);
    lease_time_expect(&t->keeper.time, 0, ELECTION_MS);
    t->clock.informed = true;
}

static void kept_init(struct kept *t)
{
    hand_ms = 50000;
    v2_wall_left_ms = UINT64_MAX;
    *t = (struct kept){0};
    harness_init(&t->h, false);
    lease_keeper_init(&t->keeper, &(struct lease_keeper_args){.clock_ms = hand_clock,
                                                              .v2_left_ms = hand_v2_left});
    kept_start(t);
}

static void kept_fini(struct kept *t)
{
    lease_keeper_fini(&t->keeper);
    harness_fini(&t->h);
    buf_fini(&t->deadlines);
    buf_fini(&t->ids);
}

/* Another primary takes over after an outage. */
static void succeed(struct kept *t, uint64_t outage_ms)
{
    lease_keeper_stop(&t->keeper);
    hand_ms += outage_ms;
    kept_start(t);
}

/* Time passes, and a read index proves it. */
static void pass(struct kept *t, uint64_t ms)
{
    hand_ms += ms;
    lease_time_check(&t->keeper.time, hand_ms);
    lease_time_confirmed(&t->keeper.time, hand_ms, hand_ms);
}

static bool take(struct kept *t)
{
    buf_clear(&t->deadlines);
    buf_clear(&t->ids);
    return lease_keeper_take(&t->keeper, &t->deadlines, &t->ids);
}

static void apply_clock(struct kept *t, uint64_t clock_ms, struct bytes deadlines)
{
    cr_assert_eq(tell_clock(&t->h, KEEPER, clock_ms, deadlines), OUT_OK);
    note(t);
}

/* Proposes and applies all that is due. */
static void serve(struct kept *t)
{
    for (bool more = true; more;) {
        more = take(t);
        apply_clock(t, t->keeper.time.proven_ms, buf_bytes(&t->deadlines));
        cr_assert_eq(expire(&t->h, KEEPER, buf_bytes(&t->ids)), OUT_OK);
    }
}

static void run(struct kept *t, uint64_t ms)
{
    for (uint64_t end = hand_ms + ms; hand_ms < end;) {
        pass(t, STEP_MS);
        serve(t);
    }
}

static void expect_life(struct kept *t, int64_t id, uint64_t ms)
{
    uint64_t begun = hand_ms;

    while (find(&t->h, id) != NULL && hand_ms < begun + ms + 60000)
        run(t, STEP_MS);
    cr_expect(hand_ms >= begun + ms && hand_ms <= begun + ms + 2 * STEP_MS,
              "lease %ld lived %lu ms, not %lu", (long)id, (unsigned long)(hand_ms - begun),
              (unsigned long)ms);
}

static enum lease_renewal renew(struct kept *t, int64_t id)
{
    return lease_keeper_renew(&t->keeper, find(&t->h, id));
}

static void clear(struct kept *t, int64_t id, uint64_t clock_ms)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    wire_put_i64(&b, id);
    wire_put_u64(&b, 0);
    apply_clock(t, clock_ms, buf_bytes(&b));
}

/* Returns whether the keep-alive needed an entry. */
static bool keep_alive(struct kept *t, int64_t id)
{
    bool cleared = renew(t, id) == LEASE_MUST_CLEAR;

    if (cleared)
        clear(t, id, t->keeper.time.proven_ms);
    cr_assert_eq(renew(t, id), LEASE_RENEWED);
    return cleared;
}

static int64_t grant_v2(struct kept *t, int64_t ttl)
{
    int64_t id = v2_lease_id(kv_leases(t->h.kv)->granted + 1);

    lease_table_grant_own(kv_leases(t->h.kv), id, ttl);
    return id;
}

Test(keeper, leases_end_in_order_and_never_early)
{
    static const int64_t ttls[] = {7, 3, 5, 3, 9};
    struct kept t;
    uint64_t begun;

    kept_init(&t);
    begun = hand_ms;
    for (size_t i = 0; i < ARRAY_LEN(ttls); i++)
        grant(&t.h, (int64_t)i + 1, ttls[i]);
    while (hand_ms < begun + 10000) {
        run(&t, 100);
        for (size_t i = 0; i < ARRAY_LEN(ttls); i++) {
            bool is_there = find(&t.h, (int64_t)i + 1) != NULL;
            uint64_t age = hand_ms - begun, ttl = (uint64_t)ttls[i] * 1000;

            cr_assert(is_there || age > ttl, "lease %zu after %lu ms", i + 1, (unsigned long)age);
            cr_assert(!is_there || age <= ttl + 100, "lease %zu", i + 1);
        }
    }
    kept_fini(&t);
}

Test(keeper, quiet_times_miss_no_end)
{
    struct kept t;
    uint64_t begun;
    int ticks = 0;

    kept_init(&t);
    begun = hand_ms;
    grant(&t.h, 1, 10);
    for (; find(&t.h, 1) != NULL && ticks < 10; ticks++) {
        pass(&t, lease_keeper_quiet_ms(&t.keeper));
        serve(&t);
    }
    cr_expect_eq(hand_ms, begun + 10001);
    cr_expect_eq(ticks, 2, "one records the deadline, and one expires the lease");
    kept_fini(&t);
}

Test(keeper, many_at_once_go_in_bounded_entries)
{
    enum { LEASES = 20000 };
    CLEANUP(buf_fini) struct buf all = BUF_INIT;
    struct kept t;
    size_t entries = 0;

    kept_init(&t);
    for (int64_t id = 1; id <= LEASES; id++)
        grant(&t.h, id, 5);
    put(&t.h, "a", 17, false);
    pass(&t, 5002);
    for (take(&t); t.ids.len > 0; take(&t), entries++) {
        cr_assert_leq(t.ids.len, LEASE_EXPIRE_MAX * sizeof(int64_t));
        buf_append_bytes(&all, buf_bytes(&t.ids));
    }
    cr_expect_eq(entries, LEASE_ENDING_MAX / LEASE_EXPIRE_MAX, "and so many under way");
    cr_assert_eq(expire(&t.h, KEEPER, buf_bytes(&all)), OUT_OK);
    serve(&t);
    cr_expect_eq(lease_table_count(kv_leases(t.h.kv)), 0);
    cr_expect_eq(live(&t.h), 0);
    kept_fini(&t);
}

Test(keeper, regular_keep_alives_need_no_entry)
{
    static const int64_t ttls[] = {2, 10, 60, 600};

    for (size_t i = 0; i < ARRAY_LEN(ttls); i++) {
        uint64_t pause_ms = (uint64_t)ttls[i] * 1000 / 3 + 500; /* Go's client */
        struct kept t;

        kept_init(&t);
        grant(&t.h, 1, ttls[i]);
        for (int n = 0; n < 6; n++) {
            cr_assert(!keep_alive(&t, 1) || n == 1, "TTL %ld, keep-alive %d", (long)ttls[i], n);
            pass(&t, pause_ms);
            serve(&t);
        }
        keep_alive(&t, 1);
        run(&t, (uint64_t)ttls[i] * 500 + 1000 + STEP_MS);
        cr_expect(find(&t.h, 1) == NULL || find(&t.h, 1)->deadline_ms != 0, "not recorded");
        kept_fini(&t);
    }
}

Test(keeper, the_first_keep_alive_of_a_short_lease_needs_no_entry)
{
    struct kept t;

    kept_init(&t);
    grant(&t.h, 1, 10);
    run(&t, 3800);
    cr_expect_not(keep_alive(&t, 1));
    kept_fini(&t);
}

Test(keeper, a_stated_deadline_is_cleared_before_a_renewal)
{
    struct kept t;

    kept_init(&t);
    grant(&t.h, 1, 5);
    pass(&t, 4000);
    take(&t);
    cr_assert_gt(t.deadlines.len, 0, "the statement is under way");
    cr_expect_eq(renew(&t, 1), LEASE_MUST_CLEAR);
    cr_expect_eq(renew(&t, 1), LEASE_WAIT);
    apply_clock(&t, t.keeper.time.proven_ms, buf_bytes(&t.deadlines));
    cr_expect_neq(find(&t.h, 1)->deadline_ms, 0);
    cr_expect_eq(renew(&t, 1), LEASE_WAIT, "the clearing entry comes after it");
    pass(&t, LEASE_ASK_AGAIN_MS);
    take(&t);
    cr_expect_eq(t.deadlines.len, 0, "nothing more is stated while it is being cleared");
    cr_expect_eq(renew(&t, 1), LEASE_MUST_CLEAR, "it seems lost");
    for (int i = 0; i < 20; i++) {
        run(&t, 1000);
        cr_assert_not_null(find(&t.h, 1), "it expired while its keep-alive waited");
        cr_assert_neq(renew(&t, 1), LEASE_RENEWED);
    }
    clear(&t, 1, t.keeper.time.proven_ms);
    cr_expect_eq(renew(&t, 1), LEASE_RENEWED);
    expect_life(&t, 1, 5000);
    kept_fini(&t);
}

Test(keeper, a_repeated_clearing_does_not_stand_for_a_later_one)
{
    struct kept t;
    uint64_t first_ms;

    kept_init(&t);
    grant(&t.h, 1, 20);
    run(&t, 1000);
    first_ms = t.keeper.time.proven_ms;
    cr_assert(keep_alive(&t, 1));
    pass(&t, 10000);
    take(&t);
    cr_assert_eq(renew(&t, 1), LEASE_MUST_CLEAR);
    clear(&t, 1, first_ms);
    cr_expect_eq(renew(&t, 1), LEASE_WAIT, "the new deadline is still in flight");
    apply_clock(&t, t.keeper.time.proven_ms, buf_bytes(&t.deadlines));
    clear(&t, 1, t.keeper.time.proven_ms);
    cr_expect_eq(renew(&t, 1), LEASE_RENEWED);
    kept_fini(&t);
}

Test(keeper, an_end_that_seems_lost_is_proposed_again_and_nothing_renews)
{
    struct kept t;

    kept_init(&t);
    grant(&t.h, 1, 5);
    pass(&t, 5001);
    take(&t);
    cr_assert_eq(t.ids.len, sizeof(int64_t));
    take(&t);
    cr_expect_eq(t.ids.len, 0);
    cr_expect_eq(renew(&t, 1), LEASE_WAIT);
    pass(&t, LEASE_ASK_AGAIN_MS);
    cr_expect_eq(renew(&t, 1), LEASE_WAIT, "the first entry may still come");
    take(&t);
    cr_assert_eq(t.ids.len, sizeof(int64_t));
    expire(&t.h, KEEPER, buf_bytes(&t.ids));
    grant(&t.h, 1, 5);
    expect_life(&t, 1, 5000);
    kept_fini(&t);
}

static void lose_the_leader(struct kept *t, uint64_t ms)
{
    succeed(t, ms);
}

static void lose_the_quorum(struct kept *t, uint64_t ms)
{
    lease_time_asked(&t->keeper.time, hand_ms);
    for (uint64_t end = hand_ms + ms; hand_ms < end;) {
        hand_ms += STEP_MS;
        lease_time_check(&t->keeper.time, hand_ms);
        take(t);
        cr_assert_eq(t->ids.len, 0);
    }
    lease_time_confirmed(&t->keeper.time, hand_ms, hand_ms);
}

static void hang_the_disks(struct kept *t, uint64_t ms)
{
    lease_time_proposed(&t->keeper.time, hand_ms);
    for (uint64_t end = hand_ms + ms; hand_ms < end;) {
        pass(t, STEP_MS);
        take(t);
        cr_assert_eq(t->ids.len, 0);
    }
    lease_time_applied(&t->keeper.time);
}

static void stall(struct kept *t, uint64_t ms)
{
    lease_time_expect(&t->keeper.time, hand_ms + STEP_MS, ELECTION_MS);
    pass(t, ms);
}

Test(keeper, an_outage_counts_for_v2_only_and_a_grace_period_follows)
{
    static void (*const outages[])(struct kept *, uint64_t) = {lose_the_leader, lose_the_quorum,
                                                               hang_the_disks, stall};

    for (size_t i = 0; i < ARRAY_LEN(outages); i++) {
        struct kept t;
        int64_t soon, later;

        kept_init(&t);
        grant(&t.h, 1, 5);
        grant(&t.h, 2, 30);
        soon = grant_v2(&t, 5);
        later = grant_v2(&t, 20);
        run(&t, 4000);
        outages[i](&t, 12000);
        expect_life(&t, soon, 0);
        run(&t, 1000 - STEP_MS);
        succeed(&t, 0); /* The table has the shortened v2 TTL, and the grace period goes on. */
        expect_life(&t, later, 3000);
        expect_life(&t, 1, LEASE_GRACE_MAX_MS - 4000 - STEP_MS);
        expect_life(&t, 2, 26000 - LEASE_GRACE_MAX_MS - 2 * STEP_MS);
        kept_fini(&t);
    }
}

Test(keeper, a_grant_is_not_counted_from_the_end_of_a_stall)
{
    struct kept t;

    kept_init(&t);
    grant(&t.h, 1, 100);
    lease_time_expect(&t.keeper.time, hand_ms + STEP_MS, ELECTION_MS);
    hand_ms += 3600000;
    grant(&t.h, 2, 20);
    expect_life(&t, 2, 20000);
    kept_fini(&t);
}

Test(keeper, leases_expire_while_every_read_index_is_late)
{
    struct kept t;

    kept_init(&t);
    grant(&t.h, 1, 5);
    for (int i = 0; i < 40 && find(&t.h, 1) != NULL; i++) {
        lose_the_quorum(&t, 2 * ELECTION_MS);
        serve(&t);
    }
    cr_expect_null(find(&t.h, 1));
    kept_fini(&t);
}

Test(keeper, an_abandoned_lease_outlives_no_number_of_restarts)
{
    struct kept t;
    uint64_t up_ms = 0;

    kept_init(&t);
    grant(&t.h, 1, 10);
    keep_alive(&t, 1);
    for (; find(&t.h, 1) != NULL && up_ms < 100000; up_ms += 200) {
        run(&t, 200);
        t.clock = (struct lease_clock){0};
        succeed(&t, 5000);
    }
    cr_expect_geq(up_ms, 10000 + LEASE_GRACE_MAX_MS);
    cr_expect_leq(up_ms, 10000 + LEASE_GRACE_MAX_MS + LEADER_LEASE_MS + 400);
    kept_fini(&t);
}

Test(keeper, the_wall_clock_shortens_a_v2_ttl_after_a_restart)
{
    struct kept t;
    int64_t id;

    kept_init(&t);
    id = grant_v2(&t, 60);
    v2_wall_left_ms = 2000;
    run(&t, 1000);
    succeed(&t, 0);
    run(&t, 5000);
    t.clock = (struct lease_clock){0};
    succeed(&t, 52000);
    expect_life(&t, id, 2000);
    kept_fini(&t);
}

Test(keeper, a_clock_entry_that_waits_through_an_outage_does_not_prolong_a_v2_ttl)
{
    struct kept t;
    int64_t id;

    kept_init(&t);
    id = grant_v2(&t, 60);
    run(&t, 1000);
    hand_ms += 20000;
    apply_clock(&t, t.keeper.time.proven_ms + 1, BYTES_EMPTY);
    v2_wall_left_ms = 0; /* A wrong wall clock takes no more than the outage. */
    succeed(&t, 0);
    expect_life(&t, id, 39000);
    kept_fini(&t);
}

Test(keeper, a_successor_keeps_recorded_deadlines_and_adds_its_margin_to_others)
{
    struct kept t;

    kept_init(&t);
    grant(&t.h, 1, 20);
    run(&t, 4000);
    grant(&t.h, 2, 20);
    succeed(&t, 1000);
    cr_expect_eq(lease_keeper_remaining(&t.keeper, find(&t.h, 1)), 16);
    cr_expect_eq(lease_keeper_remaining(&t.keeper, find(&t.h, 2)), 20, "unknown: all");
    cr_expect_eq(renew(&t, 2), LEASE_RENEWED, "and the predecessor's promise still holds");
    expect_life(&t, 1, 16000 - STEP_MS);
    expect_life(&t, 2, 4000 + LEADER_LEASE_MS);
    kept_fini(&t);
}

/* Ids are ordered as unsigned numbers: behind -1 there is none. */
Test(keeper, taking_over_ends_behind_the_last_id)
{
    struct kept t;

    kept_init(&t);
    grant(&t.h, -1, 10);
    for (int64_t id = 1; id < LEASE_TAKE_OVER_MAX; id++)
        grant(&t.h, id, 10);
    succeed(&t, 0);
    serve(&t);
    serve(&t);
    cr_expect_not(lease_keeper_is_sweeping(&t.keeper));
    kept_fini(&t);
}

/* A new keeper takes over slice by slice; what is asked of a lease before its turn is right too. */
Test(keeper, takes_over_in_slices)
{
    enum { COUNT = 3 * LEASE_TAKE_OVER_MAX, RENEWED = COUNT - (COUNT - 3) % 7 /* 13 seconds */ };
    struct kept t;
    size_t slices = 0;

    kept_init(&t);
    for (int64_t id = 1; id <= COUNT; id++)
        grant(&t.h, id, 10 + id % 7);
    succeed(&t, 2000);
    pass(&t, 3000);
    cr_expect_eq(lease_keeper_remaining(&t.keeper, find(&t.h, COUNT)), 7 + COUNT % 7);
    cr_expect_eq(renew(&t, RENEWED), LEASE_RENEWED);
    revoke(&t.h, RENEWED - 1);
    grant(&t.h, COUNT + 1, 60);
    for (; lease_keeper_is_sweeping(&t.keeper); slices++)
        serve(&t);
    cr_expect_geq(slices, 3);
    run(&t, 7000);
    cr_expect_eq(lease_table_count(kv_leases(t.h.kv)), COUNT);
    run(&t, 4500);
    cr_expect_null(find(&t.h, 3), "13 seconds");
    cr_expect_not_null(find(&t.h, RENEWED), "13 seconds, but renewed");
    run(&t, 2500);
    cr_expect_eq(lease_table_count(kv_leases(t.h.kv)), 1, "the new one");
    kept_fini(&t);
}

/* Also when the keeper is replayed at a start, and while a checkpoint reads the table. */
Test(lease, the_first_keeper_after_a_migration_resets_the_count)
{
    struct lease_table applied, replayed;
    struct lease_record records[2];
    struct lease_view view;

    lease_table_init(&applied);
    lease_table_init(&replayed);
    replayed.granted = 40;
    lease_table_grant_own(&replayed, 5, 60);
    lease_table_grant_own(&applied, 5, 60);
    lease_table_set_deadline(&applied, lease_table_find(&applied, 5), 1000);
    lease_table_mark_migrated(&applied);
    lease_table_mark_migrated(&replayed);
    cr_expect_eq(lease_table_find(&applied, 5)->deadline_ms, 0);
    buf_clear(&applied.ops);

    lease_view_init(&view, &applied);
    lease_table_set_keeper(&applied, 2, KEEPER);
    lease_table_grant_own(&applied, 6, 60);
    lease_table_set_keeper(&applied, 3, KEEPER);
    cr_assert_eq(lease_view_read(&view, records, 2), 1);
    cr_expect_eq(records[0].number, 1);
    lease_view_fini(&view);

    cr_assert_eq(lease_table_replay(&replayed, buf_bytes(&applied.ops)), 0);
    cr_expect_eq(replayed.granted, applied.granted);
    cr_expect_eq(lease_table_find(&replayed, 5)->number, applied.granted - 1);
    cr_expect_eq(lease_table_find(&applied, 5)->number, applied.granted - 1);
    cr_expect_null(lease_table_find_as_of(&applied, 6, applied.granted - 1));
    cr_expect_not_null(lease_table_find_as_of(&applied, 6, 2), "a leader that was not renumbered");
    lease_table_fini(&applied);
    lease_table_fini(&replayed);
}
