/*
 * The types of all messages between the daemons of one member, and the bodies that several links
 * share. The other bodies are in one header per link (README.md). Peers (raftd to raftd) have their
 * own messages in raftd/peer.
 *
 * encode appends a frame body to a buf (typically the one ipc_link_begin gave). decode reads one
 * frame body and returns 0 or -EBADMSG; every `bytes` in a decoded struct is borrowed from it.
 * All of one member's daemons have the same version; HELLO refuses anything else, so there is no
 * field-level compatibility inside a link.
 */
#ifndef CONCLAVE_PROTO_MESSAGES_H
#define CONCLAVE_PROTO_MESSAGES_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/proto/member_state.h"
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

enum { PROTO_VERSION = 1 };

enum proto_daemon {
    PROTO_DAEMON_RAFTD = 1,
    PROTO_DAEMON_STORED = 2,
    PROTO_DAEMON_GATEWAYD = 3,
    PROTO_DAEMON_PROXYD = 4,
};

enum proto_type {
    /* ---- gatewayd and raftd: gatewayd_raftd.h, append_stats.h ---- */

    /* gatewayd -> raftd */
    PROTO_PROPOSE = 16, /* id: request id; body: a proto_payload, the raft entry as it is */
    /* The same after a u64: the tag of the client's managed key, which does not enter the log. */
    PROTO_PROPOSE_FOR_KEY = 171,
    PROTO_STATUS_GET = 17, /* id: request id; body empty */
    PROTO_RAFT_CALL = 96,  /* id: request id; body: proto_raft_call: of leadership, not an entry */
    PROTO_METRICS_GET = 140,      /* id: request id; body empty */
    PROTO_APPEND_STATS_GET = 142, /* id: request id; body empty */
    PROTO_VIEW_GET = 144,         /* id: request id; body empty */
    PROTO_FIGURES_GET = 138,      /* id: request id; body empty */

    /* raftd -> gatewayd */
    PROTO_PROPOSE_FAILED = 18, /* id: request id; body: proto_outcome. stored tells of success */
    PROTO_RAFT_STATUS = 19, /* id: request id, 0 when pushed on a change; body: proto_raft_status */
    PROTO_RAFT_CALLED = 97, /* id: request id of a RAFT_CALL; body: proto_outcome */
    PROTO_METRICS = 141,    /* id: request id; body: raftd's metrics, as lib/metrics writes them */
    PROTO_APPEND_STATS = 143,   /* id: request id; body: proto_append_stats (append_stats.h) */
    PROTO_VIEW = 145,           /* id: request id; body: the JSON of /conclave/view */
    PROTO_FIGURES = 139,        /* id: request id; body: proto_raft_figures */
    PROTO_REPORT_MEMBERS = 147, /* id: of the REPORT_QUERY; body: proto_report_member, repeated */

    /* both (report.h) */
    PROTO_REPORT_QUERY = 146, /* id: request id; body: proto_report with the argument */
    PROTO_REPORT = 148,       /* id: of the REPORT_QUERY; body: proto_report */

    /* ---- gatewayd and stored: gatewayd_stored.h, watch.h, v2.h, v2_auth.h ---- */

    /* gatewayd -> stored */
    PROTO_READ = 32,           /* id: request id; body: proto_read */
    PROTO_CANCEL = 33,         /* id: request id of a READ whose caller went away; body empty */
    PROTO_READ_ACK = 34,       /* id: that of a RESULT; body: proto_u64: answer bytes consumed */
    PROTO_WATCH_CREATE = 64,   /* id: watcher; body: proto_watch_create; then WATCH_CREATED */
    PROTO_WATCH_CANCEL = 65,   /* id: watcher; body empty; answered by WATCH_CANCELED, always */
    PROTO_WATCH_CLOSE = 66,    /* id: stream; body empty: all its watchers end; WATCH_CLOSED */
    PROTO_WATCH_ACK = 67,      /* id: stream; body: proto_u64: units consumed so far */
    PROTO_WATCH_PROGRESS = 68, /* id: watcher or stream; body: proto_watch_progress */
    PROTO_V2_WAIT = 150,       /* id: wait; body: proto_v2_wait */
    PROTO_V2_UNWAIT = 151,     /* id: wait; body empty: its client went away; not answered */

    /* stored -> gatewayd */
    PROTO_RESULT = 35,         /* id: request id of a READ or PROPOSE; body: proto_result */
    PROTO_WATCH_CREATED = 72,  /* id: watcher; body: proto_watch_created */
    PROTO_WATCH_CANCELED = 73, /* id: watcher; body: proto_watch_canceled: no more events of it */
    PROTO_WATCH_CLOSED = 74,   /* id: stream; body empty: nothing more of any of its watchers */
    PROTO_WATCH_EVENTS = 75,   /* id: 0; body: events of the newest revisions, and who gets which */
    PROTO_WATCH_HISTORY = 76,  /* id: 0; body: proto_watch_history: for watchers that are behind */
    PROTO_WATCH_BEHIND = 77,   /* id: 0; body: proto_watch_behind: these fell behind */
    PROTO_WATCH_HEAD = 78,     /* id: 0; body: proto_u64: revision up to which every watcher that is
                                  not behind has got everything */
    PROTO_WATCH_PROGRESSED = 79, /* id: of the WATCH_PROGRESS; body: proto_watch_progress. Comes
                                    only when the watcher, or all of the stream, are not behind */
    PROTO_SPACE = 98,         /* id: 0; body: proto_space: on up, and as the quota comes nearer */
    PROTO_AUTH_CHANGED = 112, /* body: proto_auth_state: on up, and after every change of
                                 auth: identities handed out before are to be asked for again.
                                 Without a body: tokens are revoked. id: see README.md */
    PROTO_SERVICE = 113,      /* id: 0; body: proto_u64: enum member_service, on up and on change */
    PROTO_LEASE_ENDED = 114,  /* id: 0; body: proto_lease_end: for the audit log */
    PROTO_OTHERS_WRITE = 182, /* id: 0; body empty: light clients of other members write */
    PROTO_V2_WAITING = 152,   /* id: wait; body: proto_v2_head */
    PROTO_V2_EVENT = 153,     /* id: wait; body: proto_v2_event */
    PROTO_V2_TOLD = 154,      /* id: 0; body: proto_u64: an index of API 2 */
    PROTO_V2_WAIT_AGAIN = 155, /* id: wait, or 0 for all; body empty: stored has forgotten it */

    /* ---- gatewayd and either of the others: stages.h ---- */

    PROTO_STAGES_GET = 180, /* id: request id of an earlier PROPOSE or READ; body empty */
    PROTO_STAGES = 181,     /* id: the same; body: proto_stages, or empty */

    /* ---- raftd and stored: raftd_stored.h ---- */

    /* raftd -> stored */
    PROTO_COMMITTED = 48,     /* id: loop time in ms, or 0, before which none was committed;
                                 body: proto_entry, repeated, in index order */
    PROTO_ROLE = 49,          /* id: sequence for ROLE_ACK; body: proto_raft_status */
    PROTO_BARRIER_INDEX = 50, /* id: barrier id; body: proto_barrier_index */
    PROTO_SNAP_SEND = 51,     /* id: transfer id; body empty: stream your state to me */
    PROTO_SNAP_RECEIVE = 52,  /* id: transfer id; body: proto_snap_meta: foreign state follows */
    PROTO_SNAP_ACTIVATE = 53, /* id: transfer id: the received state is yours; then SNAP_DONE */
    PROTO_SNAP_CANCEL = 54,   /* id: transfer id, either direction of transfer */
    PROTO_SNAP_ACK = 55,  /* id: transfer id; body: proto_u64: bytes consumed (both directions) */
    PROTO_DISCARD = 170,  /* id: 0; body: text that says why the keyspace must be replaced */
    PROTO_FORWARDED = 83, /* id: the asker's call id; body: proto_forwarded */
    PROTO_FORWARD_RESULT = 84, /* id: call id of a FORWARD; body: proto_forward_result. May never
                                  come (a connection broke): the asker asks again */

    /* stored -> raftd */
    PROTO_APPLIED = 56,      /* id: 0; body: proto_applied */
    PROTO_READ_BARRIER = 57, /* id: barrier id; body empty */
    PROTO_ROLE_ACK = 58,     /* id: of the ROLE; body empty */
    PROTO_MEMBERS = 59,      /* id: 0; body: proto_member, repeated: all, on up and each change */
    PROTO_SNAP_META = 60,    /* id: transfer id; body: proto_snap_meta, before the first chunk */
    PROTO_SNAP_STAGED = 61,  /* id: transfer id; body: proto_outcome: verified and synced, or not */
    PROTO_SNAP_DONE = 62,    /* id: transfer id; body: proto_outcome: activated */
    PROTO_PROPOSE_OWN = 80,  /* id: 0; body: proto_propose_own: an entry nobody waits for */
    PROTO_FORWARD = 81, /* id: call id; body: request for the leader's stored, opaque to raftd */
    PROTO_FORWARD_REPLY = 82, /* id of the FORWARDED; body: proto_forward_reply */
    PROTO_CONTENTS = 85, /* id: 0; body: proto_contents: when it begins to read, and the result */
    PROTO_FINGERPRINT = 157,     /* id: 0; body: proto_fingerprint */
    PROTO_V2_BEGUN = 156,        /* id: 0; body empty: a V2_BEGIN has been applied */
    PROTO_CLUSTER_VERSION = 158, /* id: the version, before any message that depends on it */

    /* both */
    PROTO_SNAP_CHUNK = 63, /* id: transfer id; body: proto_snap_chunk */
};

/* ---- HELLO ---- */
struct proto_hello {
    enum proto_daemon daemon;
    uint64_t generation;            /* of the sending process */
    uint32_t gateway_index;         /* gatewayd: which worker, from 0 */
    uint64_t cluster_id, member_id; /* 0: not known yet (a fresh stored, or gatewayd) */
    /* stored only: what it has executed */
    uint64_t applied_index, applied_term, durable_index, chain_hash;
    bool has_served;         /* stored only: this process has admitted the gatewayds */
    struct bytes conf_state; /* stored only: proto_member list as of applied_index */
    struct bytes corruption; /* stored only: if not empty, why it has no keyspace to offer */
};
void proto_hello_encode(struct buf *b, const struct proto_hello *m);
int proto_hello_decode(struct bytes body, struct proto_hello *ret); /* -EPROTO: other version */

/* ---- status and role ---- */
enum proto_raft_state {
    PROTO_RAFT_FOLLOWER = 0,
    PROTO_RAFT_PRE_CANDIDATE = 1,
    PROTO_RAFT_CANDIDATE = 2,
    PROTO_RAFT_LEADER = 3,
};
struct proto_raft_status {
    uint64_t cluster_id, member_id, leader_id; /* leader 0: none known */
    uint64_t leader_process; /* of the last other member that has led this one; 0: unknown */
    uint64_t term, commit_index, applied_index, last_index;
    enum proto_raft_state state;
    enum member_state member_state;
    bool is_learner;
    bool is_removed; /* raftd is about to exit */
    bool has_others; /* The cluster has other members. */
    /* Reads need no barrier: this member is the only voter, and raftd will append no membership
     * change before the ROLE that takes this back has been acknowledged (stored/README.md). Valid
     * once applied >= commit_index of the ROLE that granted it, and only while the link is up. */
    bool local_reads;
    bool enables_auth; /* The log has an AUTH_ENABLE that is not applied, and may be committed. */
    uint64_t leader_changes; /* seen by this process */
    uint64_t proposals_pending;
    uint64_t proposals_failed; /* since start, as the next */
    uint64_t read_indexes_failed;
    uint64_t election_timeout_ms;
    uint64_t incarnation;
    bool has_incarnation; /* false until the member has a WAL */
    uint64_t marks[8];    /* of its cluster (raftd/logs/README.md), followed by zeros */
    char repair[160];     /* what a member under repair is doing or waiting for; otherwise empty */
};
void proto_raft_status_encode(struct buf *b, const struct proto_raft_status *m);
int proto_raft_status_decode(struct bytes body, struct proto_raft_status *ret);

/* ---- small ones ---- */
struct proto_outcome {
    uint16_t outcome;
};
void proto_outcome_encode(struct buf *b, const struct proto_outcome *m);
int proto_outcome_decode(struct bytes body, struct proto_outcome *ret);

struct proto_u64 {
    uint64_t value;
};
void proto_u64_encode(struct buf *b, const struct proto_u64 *m);
int proto_u64_decode(struct bytes body, struct proto_u64 *ret);

#endif
