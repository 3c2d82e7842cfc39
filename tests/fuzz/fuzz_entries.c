/*
 * Committed entries as every stored executes them: their bodies are clients' bytes. The input is a list of
 * {u8 kind, u16 length, body}; READ_* are reads.
 *
 * A second keyspace executes the same without making answers, as on the members that nobody asked: it must
 * come to the same outcomes and hashes, and to the same tree of API 2. At the end the first is opened anew and
 * has the same state.
 */
#include <assert.h>
#include <stdlib.h>

#include "lib/proto/raftd_stored.h"
#include "lib/proto/v2.h"
#include "lib/util/arena.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/wire/wire.h"
#include "stored/engine/engine_mem.h"
#include "stored/lease_table/v2_lease.h"
#include "stored/v2/v2_list.h"
#include "stored/v2/v2_state.h"
#include "tests/fuzz/fuzz.h"
#include "tests/fuzz/fuzz_stores.h"

enum { READ_RANGE = 64, READ_TXN, READ_ALARMS, READ_V2, KINDS_END };

static void read_range(struct kv *kv, struct bytes body, struct buf *out)
{
    struct kv_range_request m;
    struct kv_range *slices;

    if (kv_decode_range(body, &m) != OUT_OK || kv_check_range(&m) != OUT_OK)
        return;
    kv_range_now(kv, &m, &harness_header, 1 << 16, out);
    if (kv_range_new(kv, &m, &harness_header, &slices) != 0)
        return;
    while (kv_range_step(slices, 64, out) == 1)
        ;
    kv_range_free(slices);
}

static void read_v2(struct kv *kv, struct bytes body, struct buf *out)
{
    struct proto_v2_get m;
    struct v2_list list = {0};

    if (proto_v2_get_decode(body, &m) != 0)
        return;
    if (v2_list_begin(&list, kv_v2(kv), &m, (struct v2_raft){1, 2}, 0, out))
        while (v2_list_next(&list, 64, out))
            ;
    v2_list_fini(&list);
}

/* Of all of it, as members are sent it. */
static uint32_t tree_hash(struct kv *kv)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct v2_state state;

    v2_state_begin(&state, kv_v2(kv));
    v2_state_head(&state, &b);
    while (v2_state_next(&state, 1 << 10, &b))
        ;
    v2_state_fini(&state);
    return crc32c(0, b.data, b.len);
}

static int apply(struct kv *kv, const struct proto_entry *e, struct kv_answer *answer)
{
    int outcome;

    kv_begin_turn(kv);
    outcome = kv_apply(kv, e, answer);
    kv_end_turn(kv);
    return outcome;
}

struct twins {
    struct harness asked, other;
    uint64_t index;
};

static void execute(struct twins *t, uint8_t kind, struct bytes body, struct buf *out)
{
    CLEANUP(buf_fini) struct buf payload = BUF_INIT;
    struct kv_answer answer = {.header = &harness_header, .message = out};
    struct proto_entry e = {.index = ++t->index,
                            .term = 2,
                            .type = kind == PROTO_KIND_CONF_CHANGE ? PROTO_ENTRY_CONF
                                                                   : PROTO_ENTRY_NORMAL};
    struct kv_state a, b;
    int outcome, twin_outcome;

    proto_payload_encode(&payload, &(struct proto_payload){.kind = kind, .body = body});
    e.data = buf_bytes(&payload);
    outcome = apply(t->asked.kv, &e, &answer);
    twin_outcome = apply(t->other.kv, &e, NULL);
    assert(outcome == twin_outcome);
    kv_get_state(t->asked.kv, &a);
    kv_get_state(t->other.kv, &b);
    assert(a.chain_hash == b.chain_hash);
}

static void run(struct bytes input)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    struct wire_reader r = wire_reader(input);
    struct kv_state before, after;
    struct twins t = {0};
    uint32_t tree;
    int e;

    harness_init(&t.asked, false);
    harness_init(&t.other, false);
    while (r.pos < r.end) {
        uint8_t kind = wire_get_u8(&r);
        size_t len = wire_get_u16(&r), left = (size_t)(r.end - r.pos);
        struct bytes body;

        if (r.bad)
            break;
        body = bytes_of(r.pos, MIN(len, left));
        r.pos += body.len;
        buf_clear(&out);
        if (kind == READ_RANGE)
            read_range(t.asked.kv, body, &out);
        else if (kind == READ_TXN)
            kv_txn_read(t.asked.kv, body,
                        &(struct kv_answer){.header = &harness_header, .message = &out});
        else if (kind == READ_ALARMS)
            kv_alarm_list(t.asked.kv, body, &harness_header, &out);
        else if (kind == READ_V2)
            read_v2(t.asked.kv, body, &out);
        else
            execute(&t, kind, body, &out);
    }
    kv_get_state(t.asked.kv, &before);
    tree = tree_hash(t.asked.kv);
    assert(tree == tree_hash(t.other.kv));
    harness_close(&t.asked);
    engine_mem_kill(t.asked.engine);
    engine_mem_sync(t.asked.engine);
    e = harness_open(&t.asked);
    assert(e == 0);
    kv_get_state(t.asked.kv, &after);
    assert(after.applied_index == before.applied_index && after.chain_hash == before.chain_hash);
    assert(after.revision == before.revision && after.compact_revision == before.compact_revision);
    assert(tree == tree_hash(t.asked.kv));
    harness_fini(&t.asked);
    harness_fini(&t.other);
}

/* ---- seeds ---- */

static void put(struct buf *b, uint8_t kind, struct buf body)
{
    wire_put_u8(b, kind);
    wire_put_u16(b, (uint16_t)body.len);
    buf_append_bytes(b, buf_bytes(&body));
    buf_fini(&body);
}

static struct buf v2_body(const struct proto_v2_write *m)
{
    struct buf b = BUF_INIT;

    proto_v2_write_encode(&b, m);
    return b;
}

/* A tree with TTLs, one of which ends. */
static void seed_v2(struct fuzz_corpus *c)
{
    static const struct proto_v2_write writes[] = {
        {.op = PROTO_V2_SET, .path = BYTES_LIT("/a/b"), .value = BYTES_LIT("v")},
        {.op = PROTO_V2_SET,
         .flags = PROTO_V2_TTL | PROTO_V2_DIR,
         .ttl_s = 5,
         .path = BYTES_LIT("/d")},
        {.op = PROTO_V2_CREATE_IN_ORDER, .path = BYTES_LIT("/d"), .value = BYTES_LIT("1")},
        {.op = PROTO_V2_COMPARE_AND_SWAP, .prev_value = BYTES_LIT("v"), .path = BYTES_LIT("/a/b")},
        {.op = PROTO_V2_UPDATE,
         .flags = PROTO_V2_TTL | PROTO_V2_REFRESH,
         .ttl_s = 9,
         .path = BYTES_LIT("/a/b")},
        {.op = PROTO_V2_CREATE, .path = BYTES_LIT("/a/c")},
        {.op = PROTO_V2_COMPARE_AND_DELETE, .prev_index = 9, .path = BYTES_LIT("/a/c")},
    };
    enum { KEEPER = 7, TTL_INDEX = 5 /* of the second write: a store begins at 3 */ };
    struct buf keeper = BUF_INIT, expiry = BUF_INIT, get = BUF_INIT;
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    put(&b, PROTO_KIND_V2_BEGIN, BUF_INIT);
    for (size_t i = 0; i < ARRAY_LEN(writes); i++)
        put(&b, PROTO_KIND_V2_WRITE, v2_body(&writes[i]));
    wire_put_u64(&keeper, KEEPER);
    put(&b, PROTO_KIND_LEASE_KEEPER, keeper);
    wire_put_u64(&expiry, KEEPER);
    wire_put_u64(&expiry, 100); /* leases granted so far, or more */
    wire_put_i64(&expiry, v2_lease_id(TTL_INDEX));
    put(&b, PROTO_KIND_LEASE_EXPIRE, expiry);
    proto_v2_get_encode(&get, &(struct proto_v2_get){PROTO_V2_GET_RECURSIVE, BYTES_LIT("/")});
    put(&b, READ_V2, get);
    put(&b, PROTO_KIND_V2_WRITE,
        v2_body(&(struct proto_v2_write){
            .op = PROTO_V2_DELETE, .flags = PROTO_V2_RECURSIVE, .path = BYTES_LIT("/a")}));
    fuzz_add(c, buf_bytes(&b));
}

static void seed(struct fuzz_corpus *c)
{
    seed_v2(c);
    const struct kv_compare exists = {
        .key = KEY("a"), .union_target = KV_TARGET_VERSION, .number = 1};
    const struct op_parts then[] = {
        {.type = KV_OP_PUT, .put = {.key = KEY("b"), .value = KEY("1")}},
        {.type = KV_OP_RANGE, .range = {.key = KEY("a"), .range_end = KEY("c")}},
        {.type = KV_OP_DELETE, .delete_range = {.key = KEY("a")}},
    };
    const struct txn_parts txn = {.compares = &exists,
                                  .compare_count = 1,
                                  .success = then,
                                  .success_count = ARRAY_LEN(then),
                                  .failure = then,
                                  .failure_count = 1};
    const struct kv_range_request all = {.key = BYTES_LIT("\0"), .range_end = BYTES_LIT("\0")};
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    put(&b, PROTO_KIND_PUT, put_body(&(struct kv_put_request){.key = KEY("a"), .value = KEY("v")}));
    put(&b, PROTO_KIND_TXN, txn_body(&txn));
    put(&b, READ_RANGE, range_body(&all));
    put(&b, PROTO_KIND_DELETE_RANGE, delete_body(&(struct kv_delete_request){.key = KEY("b")}));
    put(&b, PROTO_KIND_COMPACT, compact_body(3, false));
    put(&b, READ_TXN, txn_body(&(struct txn_parts){.success = then + 1, .success_count = 1}));
    fuzz_add(c, buf_bytes(&b));
    for (uint8_t kind = 0; kind < 40; kind++) { /* the other kinds, with a field or two */
        buf_clear(&b);
        put(&b, PROTO_KIND_PUT, put_body(&(struct kv_put_request){.key = KEY("a")}));
        wire_put_u8(&b, kind);
        wire_put_u16(&b, 8);
        buf_append(&b, "\n\1a\x12\1b\x18\1", 8);
        fuzz_add(c, buf_bytes(&b));
    }
}

const struct fuzz_target fuzz_entries = {
    .name = "entries", .runs = 800, .long_runs = 20000, .seed = seed, .run = run};
