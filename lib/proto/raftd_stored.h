/*
 * Bodies of the messages between raftd and stored: calls to the leader, committed entries, progress
 * and snapshots. messages.h has the types and the rules of encode and decode.
 */
#ifndef CONCLAVE_PROTO_RAFTD_STORED_H
#define CONCLAVE_PROTO_RAFTD_STORED_H

#include "lib/proto/entry.h"
#include "lib/proto/messages.h"

/* ---- stored asks raftd ---- */
struct proto_propose_own {
    uint64_t term; /* dropped unless this member leads in this term; 0: by way of the leader */
    enum proto_kind kind;
    struct bytes body; /* the rest */
};
void proto_propose_own_encode(struct buf *b, const struct proto_propose_own *m);
int proto_propose_own_decode(struct bytes body, struct proto_propose_own *ret);

/* Whether a FORWARD is about simple tokens or the times of revisions, and not about leases. */
enum { PROTO_FORWARD_TOKENS = 0x80, PROTO_FORWARD_TIMES = 0x81 };
static inline bool proto_forward_is_of_tokens(struct bytes body)
{
    return body.len > 0 && body.data[0] == PROTO_FORWARD_TOKENS;
}
static inline bool proto_forward_is_of_times(struct bytes body)
{
    return body.len > 0 && body.data[0] == PROTO_FORWARD_TIMES;
}

struct proto_forwarded {
    uint64_t member_id; /* who asks; goes into the reply */
    struct bytes body;  /* the rest */
};
void proto_forwarded_encode(struct buf *b, const struct proto_forwarded *m);
int proto_forwarded_decode(struct bytes body, struct proto_forwarded *ret);
struct proto_forward_reply {
    uint64_t member_id;
    uint16_t outcome; /* OUT_NOT_LEADER: ask again once the leader is known */
    struct bytes body;
};
void proto_forward_reply_encode(struct buf *b, const struct proto_forward_reply *m);
int proto_forward_reply_decode(struct bytes body, struct proto_forward_reply *ret);
struct proto_forward_result {
    uint16_t outcome;
    struct bytes body;
};
void proto_forward_result_encode(struct buf *b, const struct proto_forward_result *m);
int proto_forward_result_decode(struct bytes body, struct proto_forward_result *ret);

/* ---- COMMITTED ---- */
enum proto_entry_type { PROTO_ENTRY_NORMAL = 0, PROTO_ENTRY_CONF = 1 };
struct proto_entry {
    uint64_t index, term;
    enum proto_entry_type type;
    struct bytes data; /* proto_payload; empty: a new leader's first entry, executes nothing */
};
void proto_entry_encode(struct buf *b, const struct proto_entry *m);
int proto_entry_read(struct wire_reader *r, struct proto_entry *ret);

/* ---- progress ---- */
struct proto_barrier_index {
    uint16_t outcome;    /* OUT_OK, OUT_NO_LEADER, OUT_TIMEOUT..., OUT_LEADER_CHANGED */
    uint64_t index;      /* a read may be served once applied >= index */
    uint64_t term;       /* this member leads in it now; 0: it does not lead */
    uint64_t auth_index; /* no later entry up to `index` changes users or roles, or is a logout */
};
void proto_barrier_index_encode(struct buf *b, const struct proto_barrier_index *m);
int proto_barrier_index_decode(struct bytes body, struct proto_barrier_index *ret);

struct proto_applied {
    uint64_t applied_index, durable_index, chain_hash;
    uint64_t keyspace_bytes; /* about the size of a snapshot */
};
void proto_applied_encode(struct buf *b, const struct proto_applied *m);
int proto_applied_decode(struct bytes body, struct proto_applied *ret);

/* Everything a keyspace holds as of one entry, for comparison with the other members. */
struct proto_contents {
    uint64_t index; /* 0: it was given up */
    uint64_t hash;  /* 0: still being read */
};
void proto_contents_encode(struct buf *b, const struct proto_contents *m);
int proto_contents_decode(struct bytes body, struct proto_contents *ret);

/* What the chain hash does not cover, as of one entry (raftd/keyspace/fingerprints.h). Members
 * compare it, so its meaning stays. */
struct proto_fingerprint {
    uint64_t index; /* 0: there is none */
    uint64_t chain_hash;
    uint64_t granted; /* the lease table's count */
    uint64_t digest;
    uint64_t v2_index;
};
void proto_fingerprint_encode(struct buf *b, const struct proto_fingerprint *m);
int proto_fingerprint_decode(struct bytes body, struct proto_fingerprint *ret);

/* ---- snapshots: these two bodies also travel between members, so their layouts stay ---- */
struct proto_snap_meta {
    uint64_t index, term, chain_hash;
    uint64_t cluster_id;
    struct bytes conf_state; /* proto_member list */
};
void proto_snap_meta_encode(struct buf *b, const struct proto_snap_meta *m);
int proto_snap_meta_decode(struct bytes body, struct proto_snap_meta *ret);

struct proto_snap_chunk {
    uint64_t offset; /* bytes of the stream before this chunk */
    bool last;       /* this chunk ends with the 32-byte SHA-256 of everything before it */
    struct bytes data;
};
void proto_snap_chunk_encode(struct buf *b, const struct proto_snap_chunk *m);
int proto_snap_chunk_decode(struct bytes body, struct proto_snap_chunk *ret);

#endif
