/* A connection from another member: its header, its frames and the body of each kind. */
#include <assert.h>
#include <errno.h>

#include "lib/proto/entry.h"
#include "lib/proto/messages.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/macros.h"
#include "lib/wire/wire.h"
#include "raftd/peer/peer_msg.h"
#include "tests/fuzz/fuzz.h"

static void read_members(struct bytes list)
{
    struct wire_reader r = wire_reader(list);
    struct proto_member m;

    while (r.pos < r.end && proto_member_read(&r, &m) == 0)
        fuzz_touch(m.peer_urls);
}

static void read_raft(struct bytes body, const struct peer_header *h)
{
    CLEANUP(buf_fini) struct buf again = BUF_INIT;
    struct raft_msg m;

    if (peer_raft_msg_decode(body, h, &m) != 0)
        return;
    for (size_t i = 0; i < m.entry_count; i++)
        fuzz_touch(raft_entry_bytes(m.entries[i]));
    peer_raft_msg_encode(&again, &m);
    assert(bytes_eq(buf_bytes(&again), body));
    raft_msg_fini(&m);
}

static void read_snap_meta(struct bytes body)
{
    struct peer_snap_meta m;
    struct proto_snap_meta meta;

    if (peer_snap_meta_decode(body, &m) == 0 && proto_snap_meta_decode(m.meta, &meta) == 0)
        read_members(meta.conf_state);
}

static void read_snap_chunk(struct bytes body)
{
    struct wire_reader r = wire_reader(body);
    struct proto_snap_chunk m;

    wire_get_u64(&r);
    if (!r.bad && proto_snap_chunk_decode(wire_rest(&r), &m) == 0)
        fuzz_touch(m.data);
}

static void read_body(const struct peer_frame *f, const struct peer_header *h)
{
    union {
        struct peer_hello hello;
        struct peer_propose_failed failed;
        struct peer_members members;
        struct peer_snap_ack ack;
        struct peer_snap_end end;
        struct peer_hash hash;
        struct peer_forward forward;
        struct peer_forward_reply reply;
        struct proto_payload payload;
        struct proto_u64 number;
    } m;

    switch (f->type) {
    case PEER_HELLO:
        if (peer_hello_decode(f->body, &m.hello) == 0)
            fuzz_touch(m.hello.peer_urls);
        break;
    case PEER_RAFT:
        read_raft(f->body, h);
        break;
    case PEER_PROPOSE_IN_TERM:
        if (proto_payload_decode(f->body, &m.payload) == 0)
            fuzz_touch(m.payload.body);
        break;
    case PEER_PROPOSE_FAILED_IN_TERM:
        peer_propose_failed_decode(f->body, &m.failed);
        break;
    case PEER_MEMBERS:
        if (peer_members_decode(f->body, &m.members) == 0)
            read_members(m.members.members);
        break;
    case PEER_SNAP_META:
        read_snap_meta(f->body);
        break;
    case PEER_SNAP_CHUNK:
        read_snap_chunk(f->body);
        break;
    case PEER_SNAP_ACK:
        peer_snap_ack_decode(f->body, &m.ack);
        break;
    case PEER_SNAP_END:
        peer_snap_end_decode(f->body, &m.end);
        break;
    case PEER_HASH:
        peer_hash_decode(f->body, &m.hash);
        break;
    case PEER_FORWARD:
        if (peer_forward_decode(f->body, &m.forward) == 0)
            fuzz_touch(m.forward.body);
        break;
    case PEER_FORWARD_REPLY:
        if (peer_forward_reply_decode(f->body, &m.reply) == 0)
            fuzz_touch(m.reply.body);
        break;
    default:
        proto_u64_decode(f->body, &m.number);
    }
}

static void run(struct bytes input)
{
    struct peer_header h;
    struct peer_frame f;
    int r = peer_header_read(&input, &h);

    if (r != 1)
        return;
    while ((r = peer_frame_read(&input, PEER_FRAME_BYTES_MAX, &f)) == 1)
        read_body(&f, &h);
    assert(r == 0 || r == -EBADMSG || r == -EMSGSIZE);
}

/* ---- seeds ---- */

static void begin(struct buf *b, uint8_t type, size_t *at)
{
    buf_clear(b);
    peer_header_encode(b, &(struct peer_header){1, 2, 3, 4, 5});
    *at = peer_frame_begin(b, type);
}

static void end(struct fuzz_corpus *c, struct buf *b, size_t at)
{
    peer_frame_end(b, at);
    fuzz_add(c, buf_bytes(b));
}

static void seed_raft(struct fuzz_corpus *c, struct buf *b)
{
    struct raft_entry *entries[] = {
        raft_entry_new(11, 7, RAFT_ENTRY_NORMAL, BYTES_LIT("payload")),
        raft_entry_new(12, 7, RAFT_ENTRY_CONF, BYTES_LIT("p")),
    };
    size_t at;

    begin(b, PEER_RAFT, &at);
    peer_raft_msg_encode(b, &(struct raft_msg){.type = RAFT_MSG_APPEND,
                                               .term = 7,
                                               .log_index = 10,
                                               .entries = entries,
                                               .entry_count = ARRAY_LEN(entries)});
    end(c, b, at);
    for (size_t i = 0; i < ARRAY_LEN(entries); i++)
        raft_entry_unref(entries[i]);
}

static void seed(struct fuzz_corpus *c)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    CLEANUP(buf_fini) struct buf list = BUF_INIT;
    CLEANUP(buf_fini) struct buf meta = BUF_INIT;
    size_t at;

    proto_member_encode(&list,
                        &(struct proto_member){.id = 9, .peer_urls = BYTES_LIT("http://n:1")});
    proto_snap_meta_encode(
        &meta, &(struct proto_snap_meta){.index = 1, .term = 2, .conf_state = buf_bytes(&list)});
    seed_raft(c, &b);
    begin(&b, PEER_HELLO, &at);
    peer_hello_encode(&b, &(struct peer_hello){BYTES_LIT("http://n:1")});
    end(c, &b, at);
    begin(&b, PEER_PROPOSE_IN_TERM, &at);
    proto_payload_encode(&b, &(struct proto_payload){.kind = PROTO_KIND_PUT,
                                                     .identity = BYTES_LIT("id"),
                                                     .body = BYTES_LIT("body")});
    end(c, &b, at);
    begin(&b, PEER_PROPOSE_FAILED_IN_TERM, &at);
    peer_propose_failed_encode(&b, &(struct peer_propose_failed){1, 2, 3});
    end(c, &b, at);
    begin(&b, PEER_MEMBERS, &at);
    peer_members_encode(&b, &(struct peer_members){1, buf_bytes(&list)});
    end(c, &b, at);
    begin(&b, PEER_SNAP_META, &at);
    peer_snap_meta_encode(&b,
                          &(struct peer_snap_meta){1, 2, buf_bytes(&meta), PEER_COMPARISON_DONE});
    end(c, &b, at);
    begin(&b, PEER_SNAP_CHUNK, &at);
    wire_put_u64(&b, 1);
    proto_snap_chunk_encode(&b, &(struct proto_snap_chunk){0, true, BYTES_LIT("data")});
    end(c, &b, at);
    begin(&b, PEER_HASH, &at);
    peer_hash_encode(&b, &(struct peer_hash){1, 2, 3, 4, {5, 6, 7, 8, 9}, true});
    end(c, &b, at);
    begin(&b, PEER_FORWARD_REPLY, &at);
    peer_forward_reply_encode(&b, &(struct peer_forward_reply){1, 2, BYTES_LIT("x")});
    end(c, &b, at);
}

const struct fuzz_target fuzz_peer = {
    .name = "peer", .runs = 40000, .long_runs = 100000, .seed = seed, .run = run};
