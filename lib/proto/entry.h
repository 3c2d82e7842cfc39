/*
 * The contents of a raft entry. Entries cross every link, travel between members of different
 * versions and stay in the log, so their numbers and layouts never change. messages.h has the rules
 * of encode and decode.
 */
#ifndef CONCLAVE_PROTO_ENTRY_H
#define CONCLAVE_PROTO_ENTRY_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

/* ---- the payload of a raft entry (type normal) ---- */
/* It is in every member's log, so its numbers and layout stay, here and in the bodies. */
enum proto_kind {
    PROTO_KIND_PUT = 1, /* body: etcdserverpb.PutRequest as the client sent it */
    PROTO_KIND_DELETE_RANGE = 2,
    PROTO_KIND_TXN = 3,
    PROTO_KIND_COMPACT = 4,
    PROTO_KIND_ALARM = 5,
    PROTO_KIND_LEASE_GRANT = 6,  /* body: proto_lease_grant */
    PROTO_KIND_LEASE_REVOKE = 7, /* body: etcdserverpb.LeaseRevokeRequest */
    PROTO_KIND_MEMBER_ATTR = 8,  /* body: proto_member: raftd tells name and client_urls of id */
    PROTO_KIND_ETCD_VERSION = 9, /* body: text "3.7.0", what etcd's API calls the cluster version */
    PROTO_KIND_CONF_CHANGE = 10, /* in entries of type conf: body: proto_conf_change */
    PROTO_KIND_LEASE_GRANT_RESERVED = 11, /* see proto_lease_grant_kind */

    /* what the leader's stored says of leases; without effect unless it is still the one that
     * decides about them (stored/lease/README.md) */
    PROTO_KIND_LEASE_KEEPER = 20, /* body: proto_u64: a number, new each time a stored takes over */
    PROTO_KIND_LEASE_CLOCK = 21,  /* body: proto_lease_clock */
    PROTO_KIND_LEASE_EXPIRE = 22, /* body: u64 keeper, u64 granted, then i64 lease ids */

    /* auth; bodies are etcdserverpb.Auth*Request, with a hash where the client sent a password */
    PROTO_KIND_AUTH_KEY = 30, /* from the leader's stored only; body: what signs identities */
    PROTO_KIND_AUTH_ENABLE = 31,
    PROTO_KIND_AUTH_DISABLE = 32,
    /* A login. Identity: who logged in; body: SHA-256 of the token's letters.
     * Or the end of tokens. Body: u64: all tokens up to this index, or 0; then such digests. Its
     * outcome is OUT_MALFORMED, and must stay so, because it is part of the chain hash. */
    PROTO_KIND_AUTH_TOKEN = 33,
    PROTO_KIND_USER_ADD = 34,
    PROTO_KIND_USER_DELETE = 35,
    PROTO_KIND_USER_CHANGE_PASSWORD = 36,
    PROTO_KIND_USER_GRANT_ROLE = 37,
    PROTO_KIND_USER_REVOKE_ROLE = 38,
    PROTO_KIND_ROLE_ADD = 39,
    PROTO_KIND_ROLE_DELETE = 40,
    PROTO_KIND_ROLE_GRANT_PERMISSION = 41,
    PROTO_KIND_ROLE_REVOKE_PERMISSION = 42,
    PROTO_KIND_DOWNGRADE = 50, /* body: text "3.6.0", the target; empty: none, or none any more */
    PROTO_KIND_CONTENTS = 51,  /* no body, no change: every stored tells its raftd CONTENTS */
    PROTO_KIND_RECOVERY = 52,  /* body: proto_recovery (recovery.h) */
    PROTO_KIND_CLUSTER_VERSION = 53, /* body: u8 (cluster_version.h) */

    /* API 2: bodies are in lib/proto/v2.h */
    /* Precedes the first entry of the kinds below. Body: empty, or after a migration proto_u64: the
     * leader's unix time, ns. */
    PROTO_KIND_V2_BEGIN = 55,
    PROTO_KIND_V2_WRITE = 56, /* body: proto_v2_write */
    PROTO_KIND_V2_AUTH = 57,  /* body: proto_v2_auth_change */

    PROTO_KIND_NOTHING = 58, /* keeps the place of an entry of etcd's log that means nothing here */
    PROTO_KIND_V2_EXPIRE =
        59, /* likewise: body: proto_u64: nodes end that were to by this unix time, ns */

    PROTO_KIND_MAX = 63, /* a kind the executing stored does not know ends as OUT_UNIMPLEMENTED */
};
struct proto_payload {
    enum proto_kind kind;
    /* where the answer goes: stored of this member sends RESULT to the gatewayd with this
     * generation; any other stored executes the entry and answers nobody */
    uint64_t origin_member;
    uint64_t origin_generation; /* 0: nobody waits */
    uint64_t request_id;   /* in raftd's own entries its process, which tells two histories apart */
    struct bytes identity; /* stamp of the authenticated user; empty while auth is off */
    struct bytes body;     /* the rest of the payload */
};
void proto_payload_encode(struct buf *b, const struct proto_payload *m);
int proto_payload_decode(struct bytes body, struct proto_payload *ret);
/* Without decoding the rest; 0 for an empty entry. */
static inline unsigned int proto_payload_kind(struct bytes payload)
{
    return payload.len > 0 ? payload.data[0] : 0;
}

/*
 * An entry that was in etcd's log when its data directory was taken over (restore/README.md): its origin is
 * PROTO_ORIGIN_ETCD and no generation, and `identity` is no stamp but this, in plain. raftd takes such an
 * origin from no gatewayd, so only that log can have said it.
 */
#define PROTO_ORIGIN_ETCD UINT64_MAX
struct proto_carried {
    uint64_t auth_revision; /* of etcd's when the user asked */
    uint64_t v2_index;      /* of etcd's API 2 after this entry */
    struct bytes user;      /* the rest; empty: nobody */
};
void proto_carried_encode(struct buf *b, const struct proto_carried *m);
/* False: the payload is not of such an entry. */
bool proto_carried_read(const struct proto_payload *payload, struct proto_carried *ret);

/* ---- leases ---- */
struct proto_lease_grant {
    int64_t id;      /* not 0: gatewayd chose one */
    int64_t ttl;     /* seconds, as the client sent it */
    int64_t ttl_min; /* what it is raised to: by the proposer's election timeout */
};
void proto_lease_grant_encode(struct buf *b, const struct proto_lease_grant *m);
int proto_lease_grant_decode(struct bytes body, struct proto_lease_grant *ret);

/* The IDs under which stored keeps the TTLs of the v2 API. IDs that servers choose are positive. */
#define PROTO_LEASE_RESERVED_FIRST UINT64_C(0xcd3e800000000000)
#define PROTO_LEASE_RESERVED_COUNT (UINT64_C(1) << 47)
static inline bool proto_lease_is_reserved(int64_t id)
{
    return (uint64_t)id - PROTO_LEASE_RESERVED_FIRST < PROTO_LEASE_RESERVED_COUNT;
}

/* A LEASE_GRANT of such an ID fails, and must do so again when a log is replayed. */
static inline enum proto_kind proto_lease_grant_kind(int64_t id)
{
    return proto_lease_is_reserved(id) ? PROTO_KIND_LEASE_GRANT_RESERVED : PROTO_KIND_LEASE_GRANT;
}

/* The lease clock goes on to now_ms; then the deadlines of some leases as of that clock. Here and
 * in LEASE_EXPIRE, `granted` is how many leases had ever been granted when it was proposed: one
 * with the same id that was granted later is not meant. */
struct proto_lease_clock {
    uint64_t keeper, now_ms, granted;
    struct bytes deadlines; /* the rest: repeated {i64 lease id, u64 deadline_ms, 0: forget it} */
};
void proto_lease_clock_encode(struct buf *b, const struct proto_lease_clock *m);
int proto_lease_clock_decode(struct bytes body, struct proto_lease_clock *ret);

/* ---- members ---- */
struct proto_member {
    uint64_t id;
    bool is_learner;
    bool removed;             /* tombstone: an id is never used again */
    struct bytes name;        /* empty until the member has published itself */
    struct bytes peer_urls;   /* comma-separated, sorted */
    struct bytes client_urls; /* comma-separated */
};
void proto_member_encode(struct buf *b, const struct proto_member *m);
/* Reads one and advances; call while r->pos < r->end. */
struct wire_reader;
int proto_member_read(struct wire_reader *r, struct proto_member *ret);

enum proto_conf_op {
    PROTO_CONF_ADD_VOTER = 1,
    PROTO_CONF_ADD_LEARNER = 2,
    PROTO_CONF_PROMOTE = 3,
    PROTO_CONF_REMOVE = 4,
    PROTO_CONF_UPDATE = 5, /* peer_urls only */
};
struct proto_conf_change {
    enum proto_conf_op op;
    struct proto_member member;
};
void proto_conf_change_encode(struct buf *b, const struct proto_conf_change *m);
int proto_conf_change_decode(struct bytes body, struct proto_conf_change *ret);

#endif
