/*
 * What raftd says to the raftd of other members. A connection begins with a header from both sides,
 * which names protocol version, cluster, sender, receiver and the sender's generation; then frames
 * follow, from who dialled.
 *
 * Nothing here is trusted: decoders check every length and return -EBADMSG; a snapshot message
 * never arrives as such (the receiver makes it itself once the data is staged), so one that does
 * is malformed. Borrowed bytes live as long as the frame.
 */
#ifndef CONCLAVE_RAFTD_PEER_MSG_H
#define CONCLAVE_RAFTD_PEER_MSG_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/proto/raftd_stored.h"
#include "lib/util/buf.h"
#include "lib/util/bytes.h"
#include "lib/wire/wire.h"
#include "raftd/core/raft.h"

enum {
    PEER_VERSION = 1,
    PEER_FRAME_BYTES_MAX = 160 << 20, /* two entries of the largest size and change */
};

/* Numbers and layouts stay: members of other versions know them. */
enum peer_type {
    PEER_HELLO = 1, /* peer_hello: first frame after each connect */
    PEER_RAFT = 2,  /* a raft_msg */
    /* bytes: the asker's peer URLs; between applicants, then its list and the u64 founder. It alone needs no cluster id */
    PEER_MEMBERS_QUERY = 5,
    PEER_MEMBERS = 6,        /* peer_members */
    PEER_SNAP_META = 7,      /* peer_snap_meta. From the leader, bulk connection: */
    PEER_SNAP_CHUNK = 8,     /* u64 transfer id, then a proto_snap_chunk */
    PEER_SNAP_CANCEL = 9,    /* u64 transfer id */
    PEER_SNAP_ACK = 10,      /* peer_snap_ack. From the follower: */
    PEER_SNAP_END = 11,      /* peer_snap_end */
    PEER_HASH = 12,          /* peer_hash */
    PEER_FORWARD = 13,       /* peer_forward: what the sender's stored asks the leader's */
    PEER_FORWARD_REPLY = 14, /* peer_forward_reply */
    PEER_PING = 15,          /* u64: the sender's clock; answered with */
    PEER_PONG = 16,          /* the same */
    PEER_LOGS = 17,          /* struct log_claim, repeated: the sender's own, then what it knows */
    PEER_DURABLE = 18,       /* u64: so far has `to` of the sender's own come */
    /* u64 term, then a proto_payload for the leader. It enters the log in that term or never. */
    PEER_PROPOSE_IN_TERM = 19,
    PEER_PROPOSE_FAILED_IN_TERM = 20, /* u64 term, then peer_propose_failed */
    PEER_CONDITION = 21,    /* u8 enum condition_state, u64 repairs, u64 confirmed index */
    PEER_FETCH = 22,        /* u64: send your keyspace if it has applied this index */
    PEER_REJOIN = 23,       /* u64: the sender's process number; it has lost its log */
    PEER_REJOIN_GRANT = 24, /* struct rejoin_grant, from the leader */
    PEER_REPORT_QUERY = 25, /* a proto_report; bulk connection */
    PEER_REPORT = 26,       /* the same */
    PEER_STATE = 27,        /* struct member_report (raftd/state) */
    /* Only to a member that answered with PEER_HEADER_IS_MANAGED: */
    PEER_REVOKED = 28,         /* key IDs of 64 hex digits each */
    PEER_PROPOSE_FOR_KEY = 29, /* u64: the tag of the client's key; then as PEER_PROPOSE_IN_TERM */
    /* u64 process, u64 sequence, u64 the
     * receiver's process if it is refused, the u64 IDs of the members vouched for and a 0,
     * bytes with a struct proof_record after another, struct fork_claim */
    PEER_FORK_CLAIM = 30,
    PEER_TYPE_MAX = PEER_FORK_CLAIM,
};

/* In `lane` of an answer. `generation` is then the process number of the answering member's log claim;
 * 0: it has none yet. */
#define PEER_HEADER_VERSION_SHIFT 4 /* eight bits: the highest cluster version that it supports */
/* Release 0.4.0 sets all of these in place of a version, and sends less to a member that lacks any. */
#define PEER_HEADER_VERSION_4 0xf7568000u
#define PEER_HEADER_INTRODUCES 0x08000000u   /* a peer_introduction follows the header */
#define PEER_HEADER_IS_MANAGED 0x00800000u   /* It has managed certificates. */
#define PEER_HEADER_HAS_REPLACED 0x00004000u /* has_replaced_caller of its introduction */
/* In `lane` of the first header: the receiver may use this connection
 * as its own lane of that kind. `generation` is the port at which the sender listens. */
#define PEER_HEADER_OFFER 0x00010000u

/* On the entries lane `generation` is the sender's process number too. It ties that connection to
 * the log claim that was made on the main lane. */
struct peer_header {
    uint32_t lane;                             /* which connection of the sender's this is */
    uint64_t cluster_id, from, to, generation; /* 0: not known yet (a member that joins) */
};
void peer_header_encode(struct buf *b, const struct peer_header *h);
/* Both readers take what they read off the beginning of *in. 1: read; 0: not complete yet. */
int peer_header_read(struct bytes *in,
                     struct peer_header *ret); /* -EBADMSG; -EPROTO: other version */

/* What raftd/identity judges a dialled member by. It leaves in one write with the header. */
struct peer_introduction {
    uint64_t incarnation;
    uint64_t own_log;         /* a digest of the number of this member's WAL */
    uint64_t caller_log;      /* that of the WAL by which the caller is known; 0: none */
    bool is_presumed;         /* The incarnation is 0 only for want of a record. */
    bool vouches;             /* The caller's ID was created in this incarnation. */
    bool has_replaced_caller; /* See identity/yield.h. This travels in the header. */
};
void peer_introduction_encode(struct buf *b, const struct peer_introduction *m);
int peer_introduction_read(struct bytes in, struct peer_introduction *ret); /* 1; 0: incomplete */

struct peer_frame {
    enum peer_type type;
    struct bytes body;
    uint64_t connection; /* not sent: counts those made to us, in their order */
    struct bytes hello;  /* not sent: the body of that connection's HELLO, or empty */
};
/* begin returns where the frame starts; append the body, then end. */
size_t peer_frame_begin(struct buf *b, enum peer_type type);
void peer_frame_end(struct buf *b, size_t start);
/* -EBADMSG; -EMSGSIZE: a body of more than bytes_max. */
int peer_frame_read(struct bytes *in, size_t bytes_max, struct peer_frame *ret);

/* Whether the message takes the main lane. The others keep their order on the entries lane. */
bool peer_raft_msg_is_control(const struct raft_msg *m);
bool peer_frame_is_heartbeat(const struct peer_frame *f);
void peer_raft_msg_encode(struct buf *b, const struct raft_msg *m);
/* from and to are the header's. On 0 the message owns its entries: raft_msg_fini. */
int peer_raft_msg_decode(struct bytes body, const struct peer_header *h, struct raft_msg *ret);

struct peer_hello {
    struct bytes peer_urls; /* of the sender, for a receiver that has not learned of it yet */
};
void peer_hello_encode(struct buf *b, const struct peer_hello *m);
int peer_hello_decode(struct bytes body, struct peer_hello *ret);

struct peer_propose_failed {
    uint64_t generation, request_id; /* of the payload's origin */
    uint16_t outcome;
};
void peer_propose_failed_encode(struct buf *b, const struct peer_propose_failed *m);
int peer_propose_failed_decode(struct bytes body, struct peer_propose_failed *ret);

struct peer_members {
    uint64_t cluster_id;  /* 0: the answering member is not set up itself */
    struct bytes members; /* proto_member, repeated */
};
void peer_members_encode(struct buf *b, const struct peer_members *m);
int peer_members_decode(struct bytes body, struct peer_members *ret);

/* How far the comparison of a keyspace has come (raftd/upkeep/comparison.h). */
enum peer_comparison {
    PEER_COMPARISON_DUE = 0,      /* in the background */
    PEER_COMPARISON_MIGRATED = 1, /* The member serves nothing before it. */
    PEER_COMPARISON_RESTORED = 2, /* likewise */
    PEER_COMPARISON_DONE = 3,
};

struct peer_snap_meta {
    uint64_t transfer_id, term;      /* the leader's term; 0: the response to a PEER_FETCH */
    struct bytes meta;               /* proto_snap_meta */
    enum peer_comparison comparison; /* left out if 0 */
};
void peer_snap_meta_encode(struct buf *b, const struct peer_snap_meta *m);
int peer_snap_meta_decode(struct bytes body, struct peer_snap_meta *ret);

struct peer_snap_ack {
    uint64_t transfer_id, consumed;
};
void peer_snap_ack_encode(struct buf *b, const struct peer_snap_ack *m);
int peer_snap_ack_decode(struct bytes body, struct peer_snap_ack *ret);

struct peer_snap_end {
    uint64_t transfer_id, index; /* index 0: failed, outcome says why */
    uint16_t outcome;
};
void peer_snap_end_encode(struct buf *b, const struct peer_snap_end *m);
int peer_snap_end_decode(struct bytes body, struct peer_snap_end *ret);

struct peer_hash {
    uint64_t index, chain_hash;             /* of the keyspace after executing index */
    uint64_t contents_index, contents_hash; /* as in proto_contents, the newest */
    struct proto_fingerprint fingerprint;   /* left out if its index is 0 and nothing follows */
    bool is_copy;                           /* left out if false */
};
void peer_hash_encode(struct buf *b, const struct peer_hash *m);
int peer_hash_decode(struct bytes body, struct peer_hash *ret);

struct peer_forward {
    uint64_t call_id; /* the asking stored's */
    struct bytes body;
};
void peer_forward_encode(struct buf *b, const struct peer_forward *m);
int peer_forward_decode(struct bytes body, struct peer_forward *ret);

struct peer_forward_reply {
    uint64_t call_id;
    uint16_t outcome;
    struct bytes body;
};
void peer_forward_reply_encode(struct buf *b, const struct peer_forward_reply *m);
int peer_forward_reply_decode(struct bytes body, struct peer_forward_reply *ret);

#endif
