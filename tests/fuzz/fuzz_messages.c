/*
 * Messages between the daemons: what decodes is encoded to the same bytes. The first byte chooses the
 * message.
 */
#include <assert.h>

#include "lib/proto/append_stats.h"
#include "lib/proto/entry.h"
#include "lib/proto/gatewayd_raftd.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/raftd_stored.h"
#include "lib/proto/v2.h"
#include "lib/proto/v2_auth.h"
#include "lib/util/macros.h"
#include "lib/wire/wire.h"
#include "tests/fuzz/fuzz.h"

/* Decodes and encodes; false: it does not decode. An empty message gives the seed. */
#define MESSAGE(name) MESSAGE_LIKE(name, 0)
/* The seed has these fields. */
#define MESSAGE_LIKE(name, ...)                                                                    \
    static bool again_##name(struct bytes v, struct buf *out)                                      \
    {                                                                                              \
        struct proto_##name m = {__VA_ARGS__};                                                     \
                                                                                                   \
        if (v.data != NULL && proto_##name##_decode(v, &m) != 0)                                   \
            return false;                                                                          \
        proto_##name##_encode(out, &m);                                                            \
        return true;                                                                               \
    }

MESSAGE(hello)
MESSAGE(payload)
MESSAGE(lease_grant)
MESSAGE(lease_clock)
MESSAGE(propose_own)
MESSAGE(forwarded)
MESSAGE(forward_reply)
MESSAGE(forward_result)
MESSAGE(conf_change)
MESSAGE(raft_status)
MESSAGE(read)
MESSAGE(result)
MESSAGE(store_status)
MESSAGE(auth_state)
MESSAGE(auth_claim)
MESSAGE(auth_identity)
MESSAGE(auth_login)
MESSAGE(space)
MESSAGE(raft_call)
MESSAGE(outcome)
MESSAGE(barrier_index)
MESSAGE(applied)
MESSAGE(contents)
MESSAGE(u64)
MESSAGE(snap_meta)
MESSAGE(snap_chunk)
MESSAGE(append_stats)
MESSAGE_LIKE(v2_write, .op = PROTO_V2_SET, .path = BYTES_LIT("/a/b"), .value = BYTES_LIT("v"))
MESSAGE_LIKE(v2_get, .path = BYTES_LIT("/a"))
MESSAGE_LIKE(v2_wait, .since = 7, .path = BYTES_LIT("/a"))
MESSAGE(v2_event)
MESSAGE_LIKE(v2_auth_change, .op = PROTO_V2_AUTH_PUT_USER, .name = BYTES_LIT("u"),
             .set = {BYTES_LIT("\1\1\0\0\0r")})
MESSAGE_LIKE(v2_auth_get, .question = PROTO_V2_AUTH_USER, .name = BYTES_LIT("u"))

static bool again_members(struct bytes v, struct buf *out)
{
    struct wire_reader r = wire_reader(v);
    struct proto_member m = {.id = 9, .name = BYTES_LIT("n"), .peer_urls = BYTES_LIT("http://n:1")};

    if (v.data == NULL)
        proto_member_encode(out, &m);
    while (r.pos < r.end && proto_member_read(&r, &m) == 0)
        proto_member_encode(out, &m);
    return !r.bad;
}

static bool again_entries(struct bytes v, struct buf *out)
{
    struct wire_reader r = wire_reader(v);
    struct proto_entry m = {.index = 1, .term = 2, .data = BYTES_LIT("data")};

    if (v.data == NULL)
        proto_entry_encode(out, &m);
    while (r.pos < r.end && proto_entry_read(&r, &m) == 0)
        proto_entry_encode(out, &m);
    return !r.bad;
}

static bool (*const messages[])(struct bytes v, struct buf *out) = {
    again_v2_write,      again_v2_get,         again_v2_wait,
    again_v2_event,      again_v2_auth_change, again_v2_auth_get,
    again_append_stats,  again_hello,          again_payload,
    again_lease_grant,   again_lease_clock,    again_propose_own,
    again_forwarded,     again_forward_reply,  again_forward_result,
    again_conf_change,   again_raft_status,    again_read,
    again_result,        again_store_status,   again_auth_state,
    again_auth_claim,    again_auth_identity,  again_auth_login,
    again_space,         again_raft_call,      again_outcome,
    again_barrier_index, again_applied,        again_contents,
    again_u64,           again_snap_meta,      again_snap_chunk,
    again_members,       again_entries,
};

static void run(struct bytes input)
{
    CLEANUP(buf_fini) struct buf again = BUF_INIT;
    struct bytes v;

    if (input.len == 0)
        return;
    v = bytes_of(input.data + 1, input.len - 1);
    if (messages[input.data[0] % ARRAY_LEN(messages)](v, &again))
        assert(bytes_eq(buf_bytes(&again), v));
}

static void seed(struct fuzz_corpus *c)
{
    for (size_t i = 0; i < ARRAY_LEN(messages); i++) {
        CLEANUP(buf_fini) struct buf b = BUF_INIT;

        messages[i](BYTES_EMPTY, &b);
        fuzz_add_kind(c, (uint8_t)i, buf_bytes(&b));
    }
}

const struct fuzz_target fuzz_messages = {
    .name = "messages", .runs = 50000, .long_runs = 100000, .seed = seed, .run = run};
