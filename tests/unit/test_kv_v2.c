/* API 2 in the keyspace: entries, and that every way of opening a store finds the same tree, events
 * and leases. Its semantics are in test_v2_store. */
#include <criterion/criterion.h>

#include <stdio.h>
#include "lib/proto/messages.h"
#include "lib/proto/v2.h"
#include "lib/proto/v2_auth.h"
#include "lib/util/macros.h"
#include "lib/wire/wire.h"
#include "stored/engine/engine_mem.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/apply/kv_recovery.h"
#include "stored/lease_table/lease_table.h"
#include "stored/lease_table/v2_lease.h"
#include "stored/v2/v2_state.h"
#include "tests/unit/kv_harness.h"

enum { KEEPER = 77, WRITES = 1300 /* more than the history holds */ };

static int write_key(struct harness *h, const char *path, const char *value, uint64_t ttl_s)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    proto_v2_write_encode(&b, &(struct proto_v2_write){.op = PROTO_V2_SET,
                                                       .flags = ttl_s > 0 ? PROTO_V2_TTL : 0,
                                                       .ttl_s = ttl_s,
                                                       .path = bytes_str(path),
                                                       .value = bytes_str(value)});
    return harness_apply(h, PROTO_KIND_V2_WRITE, buf_bytes(&b));
}

static int add_user(struct harness *h, const char *name)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    proto_v2_auth_change_encode(&b, &(struct proto_v2_auth_change){.op = PROTO_V2_AUTH_PUT_USER,
                                                                   .name = bytes_str(name),
                                                                   .password = BYTES_LIT("hash")});
    return harness_apply(h, PROTO_KIND_V2_AUTH, buf_bytes(&b));
}

static int begin(struct harness *h)
{
    return harness_apply(h, PROTO_KIND_V2_BEGIN, BYTES_EMPTY);
}

static void dump(struct harness *h, struct buf *out)
{
    struct v2_state w;

    v2_state_begin(&w, kv_v2(h->kv));
    v2_state_head(&w, out);
    while (v2_state_next(&w, 100000, out)) {
    }
    v2_state_fini(&w);
}

static void reopen(struct harness *h)
{
    harness_close(h);
    engine_mem_kill(h->engine);
    cr_assert_eq(harness_open(h), 0);
}

static void fill(struct harness *h)
{
    char path[32];

    cr_assert_eq(begin(h), OUT_OK);
    cr_assert_eq(write_key(h, "/timed", "x", 50), OUT_OK);
    cr_assert_eq(add_user(h, "ann"), OUT_OK);
    for (int i = 0; i < WRITES; i++) {
        snprintf(path, sizeof(path), "/d%d/k%d", i % 7, i);
        cr_assert_eq(write_key(h, path, path, i % 100 == 0 ? 60 : 0), OUT_OK);
        if (i == WRITES / 2)
            harness_checkpoint(h);
        if (i == WRITES / 2 + 1)
            cr_assert_eq(add_user(h, "bob"), OUT_OK);
    }
}

static void check_same(struct harness *h, struct bytes before)
{
    CLEANUP(buf_fini) struct buf now = BUF_INIT;
    const struct lease *l = lease_table_find(kv_leases(h->kv), v2_lease_id(4));

    dump(h, &now);
    cr_assert(bytes_eq(buf_bytes(&now), before));
    cr_assert_not_null(l);
    cr_assert_eq(l->keys.count, 1);
    cr_assert_eq(lease_table_count(kv_leases(h->kv)), kv_v2(h->kv)->root->children.timed);
}

Test(kv_v2, writes_wait_until_every_member_knows_them)
{
    struct harness h;

    harness_init(&h, false);
    cr_assert_eq(write_key(&h, "/a", "1", 0), OUT_NOT_CAPABLE);
    cr_assert_eq(begin(&h), OUT_OK);
    cr_assert_eq(write_key(&h, "/a", "1", 0), OUT_OK);
    harness_fini(&h);
}

Test(kv_v2, every_way_of_opening_finds_the_same)
{
    CLEANUP(buf_fini) struct buf before = BUF_INIT;
    struct harness h;

    harness_init(&h, false);
    fill(&h);
    dump(&h, &before);
    reopen(&h); /* from the checkpoint in the middle and the records behind it */
    check_same(&h, buf_bytes(&before));
    buf_clear(&h.checkpoint);
    reopen(&h); /* from the records alone */
    check_same(&h, buf_bytes(&before));
    harness_checkpoint(&h);
    reopen(&h); /* from a checkpoint alone */
    check_same(&h, buf_bytes(&before));
    harness_fini(&h);
}

/* As stored does it: a checkpoint, and what it makes needless. The engine's bytes are the result. */
static uint64_t checkpoint_and_trim(struct harness *h)
{
    harness_checkpoint(h);
    kv_on_durable(h->kv, engine_mem_sync(h->engine));
    kv_checkpoint_placed(h->kv, kv_applied_index(h->kv));
    return engine_mem_bytes(h->engine);
}

Test(kv_v2, a_tree_that_did_not_change_is_not_written_again)
{
    CLEANUP(buf_fini) struct buf before = BUF_INIT;
    struct harness h;
    uint64_t bytes, handed;

    harness_init(&h, false);
    fill(&h);
    bytes = checkpoint_and_trim(&h);
    dump(&h, &before);
    for (int i = 0; i < 3; i++) {
        cr_assert_eq(harness_apply(&h, PROTO_KIND_LEASE_REVOKE, BYTES_EMPTY), OUT_LEASE_NOT_FOUND);
        handed = engine_mem_bytes(h.engine);
        harness_checkpoint(&h);
        cr_assert_lt(engine_mem_bytes(h.engine), handed + before.len / 4);
        cr_assert_lt(checkpoint_and_trim(&h), bytes + 1000);
        if (i == 1)
            reopen(&h); /* and it knows from there what the engine has */
        check_same(&h, buf_bytes(&before));
    }
    cr_assert_eq(write_key(&h, "/d1/k1", "changed", 0), OUT_OK);
    checkpoint_and_trim(&h);
    buf_clear(&before);
    dump(&h, &before);
    reopen(&h);
    check_same(&h, buf_bytes(&before));
    cr_assert_lt(engine_mem_bytes(h.engine), bytes + 1000); /* the old parts are gone */
    harness_fini(&h);
}

Test(kv_v2, a_snapshot_carries_it)
{
    CLEANUP(buf_fini) struct buf before = BUF_INIT;
    CLEANUP(buf_fini) struct buf stream = BUF_INIT;
    struct kv_snapshot_meta meta;
    struct kv_snapshot *s;
    struct kv_restore *r;
    struct harness from, to;

    harness_init(&from, false);
    harness_init(&to, false);
    fill(&from);
    dump(&from, &before);
    s = kv_snapshot_new(from.kv, &meta);
    cr_assert(kv_snapshot_ready(s));
    while (kv_snapshot_step(s, 1000, &stream) == 1) {
    }
    kv_snapshot_free(s);
    harness_close(&to);
    engine_mem_free(to.engine);
    to.engine = engine_mem_new(false);
    r = kv_restore_new(engine_mem_kv(to.engine));
    cr_assert_eq(kv_restore_feed(r, buf_bytes(&stream)), 0, "%s", kv_restore_problem(r));
    cr_assert_eq(kv_restore_finish(r, &meta), 0);
    kv_restore_free(r);
    engine_mem_kill(to.engine);
    cr_assert_eq(harness_open(&to), 0);
    check_same(&to, buf_bytes(&before));
    harness_fini(&from);
    harness_fini(&to);
}

/* What clients of API 3 may see and touch of the leases that end nodes: nothing. */
Test(kv_v2, its_leases_are_nobody_elses)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    CLEANUP(buf_fini) struct buf keeper = BUF_INIT;
    int64_t id = v2_lease_id(4);
    struct kv_stats stats;
    struct harness h;

    harness_init(&h, false);
    begin(&h);
    write_key(&h, "/timed", "x", 50);
    kv_get_stats(h.kv, &stats);
    cr_assert_eq(stats.lease_count, 0);
    b = put_body(&(struct kv_put_request){.key = KEY("k"), .value = KEY("v"), .lease = id});
    cr_assert_eq(harness_apply(&h, PROTO_KIND_PUT, buf_bytes(&b)), OUT_LEASE_NOT_FOUND);
    buf_clear(&b);
    proto_lease_grant_encode(&b, &(struct proto_lease_grant){.id = id, .ttl = 5, .ttl_min = 1});
    cr_assert_eq(harness_apply(&h, PROTO_KIND_LEASE_GRANT, buf_bytes(&b)), OUT_LEASE_EXIST);
    cr_assert_eq(kv_v2(h.kv)->root->children.count, 1);
    /* but its keeper ends the node by it */
    proto_u64_encode(&keeper, &(struct proto_u64){.value = KEEPER});
    cr_assert_eq(harness_apply(&h, PROTO_KIND_LEASE_KEEPER, buf_bytes(&keeper)), OUT_OK);
    buf_clear(&b);
    wire_put_u64(&b, KEEPER);
    wire_put_u64(&b, kv_leases(h.kv)->granted);
    wire_put_i64(&b, id);
    cr_assert_eq(harness_apply(&h, PROTO_KIND_LEASE_EXPIRE, buf_bytes(&b)), OUT_OK);
    cr_assert_eq(kv_v2(h.kv)->root->children.count, 0);
    cr_assert_eq(lease_table_count(kv_leases(h.kv)), 0);
    reopen(&h);
    cr_assert_eq(kv_v2(h.kv)->index, 5);
    cr_assert_eq(kv_v2(h.kv)->root->children.count, 0);
    harness_fini(&h);
}

/* The entry of a restored member, `after_s` seconds into 2027. Returns the TTL of the pause. */
static int64_t recover(struct harness *h, int64_t session_ttl_s, bool had_logins, int64_t after_s)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    const struct lease *pause;

    wire_put_i64(&b, 1);
    wire_put_i64(&b, session_ttl_s);
    wire_put_u8(&b, had_logins);
    wire_put_i64(&b, (1798761600 + after_s) * 1000000);
    cr_assert_eq(harness_apply(h, PROTO_KIND_RECOVERY, buf_bytes(&b)), OUT_OK);
    pause = lease_table_find(kv_leases(h->kv), KV_PAUSE_LEASE);
    return pause != NULL ? pause->ttl : 0;
}

Test(kv_v2, every_restored_member_counts_for_the_pause)
{
    struct harness h;

    harness_init(&h, false);
    cr_assert_eq(recover(&h, 0, false, 0), 0);
    cr_assert_eq(recover(&h, 5, false, 5), 0, "that pause would be over");
    cr_assert_eq(recover(&h, 10, false, 6), 4);
    cr_assert_eq(recover(&h, 37, false, 7), 30);
    cr_assert_eq(recover(&h, 20, false, 8), 30);
    cr_assert_eq(recover(&h, 31, false, 9), 30, "a running pause is never shortened");
    reopen(&h);
    cr_assert_eq(recover(&h, 50, true, 3600), 30, "a latecomer stops no running cluster");
    cr_assert(kv_auth_store(h.kv)->enabled);
    cr_assert_eq(kv_v2(h.kv)->index, V2_FIRST_INDEX, "an unused store is left alone");
    harness_fini(&h);
}

Test(kv_v2, every_way_of_opening_finds_a_recovery)
{
    CLEANUP(buf_fini) struct buf before = BUF_INIT;
    struct harness h;

    harness_init(&h, false);
    fill(&h);
    recover(&h, 0, true, 0);
    dump(&h, &before);
    for (int has_checkpoint = 0; has_checkpoint < 2; has_checkpoint++) {
        CLEANUP(buf_fini) struct buf now = BUF_INIT;

        reopen(&h);
        dump(&h, &now);
        cr_assert(bytes_eq(buf_bytes(&now), buf_bytes(&before)));
        cr_assert(kv_auth_store(h.kv)->enabled);
        cr_assert_not(v2_auth_allows_guests(&kv_v2(h.kv)->auth, false));
        cr_assert_not(v2_store_is_migrated(kv_v2(h.kv)));
        cr_assert_eq(lease_table_count(kv_leases(h.kv)), 0);
        harness_checkpoint(&h);
    }
    harness_fini(&h);
}
