/*
 * Bodies of the messages between gatewayd and stored: reads, results, auth and quota. Watches are in
 * watch.h, API 2 is in v2.h. messages.h has the types and the rules of encode and decode.
 */
#ifndef CONCLAVE_PROTO_GATEWAYD_STORED_H
#define CONCLAVE_PROTO_GATEWAYD_STORED_H

#include "lib/proto/messages.h"

/* ---- reads ---- */
enum proto_read_kind {
    PROTO_READ_RANGE = 1,   /* RangeRequest -> RangeResponse */
    PROTO_READ_TXN = 2,     /* TxnRequest without writes -> TxnResponse */
    PROTO_READ_MEMBERS = 3, /* MemberListRequest -> MemberListResponse */
    PROTO_READ_ALARMS = 4,  /* AlarmRequest(GET) -> AlarmResponse */
    PROTO_READ_HASH_KV = 5, /* HashKVRequest -> HashKVResponse */
    PROTO_READ_STATUS = 6,  /* empty -> proto_store_status (not protobuf) */

    /* A linearizable keep-alive waits only until its user's last logout has been announced. */
    PROTO_READ_LEASE_KEEP_ALIVE = 20, /* i64 ids -> per id {u32 length, LeaseKeepAliveResponse} */
    PROTO_READ_LEASE_TTL = 21,        /* LeaseTimeToLiveRequest -> LeaseTimeToLiveResponse */
    PROTO_READ_LEASES = 22,           /* LeaseLeasesRequest -> LeaseLeasesResponse */
    /* As LEASE_KEEP_ALIVE, for several clients. Length 0: that lease has to wait, so ask alone. */
    PROTO_READ_LEASE_KEEP_ALIVE_SHARED = 23,

    /* auth */
    PROTO_READ_AUTH_IDENTITY = 30, /* proto_auth_claim -> proto_auth_identity */
    PROTO_READ_AUTH_LOGIN = 31,    /* AuthenticateRequest -> proto_auth_login */
    PROTO_READ_AUTH_HASH = 32,     /* a new password, by root -> its hash */
    PROTO_READ_AUTH_NEED = 33,     /* u8 proto_auth_need -> empty: may this identity do that? */
    PROTO_READ_AUTH_STATUS = 34,   /* AuthStatusRequest -> AuthStatusResponse, and so on */
    PROTO_READ_USER_GET = 35,
    PROTO_READ_USER_LIST = 36,
    PROTO_READ_ROLE_GET = 37,
    PROTO_READ_ROLE_LIST = 38,

    /* API 2 */
    PROTO_READ_V2_GET = 40,   /* proto_v2_get -> proto_v2_head, JSON */
    PROTO_READ_V2_STATS = 41, /* empty -> proto_v2_head, JSON of /v2/stats/store */
    PROTO_READ_V2_AUTH = 42,  /* proto_v2_auth_get -> proto_v2_head, JSON */

    PROTO_READ_V2_HASH = 44, /* a new password, by root of API 2 -> its hash */

    PROTO_READ_MEMBER_TABLE = 43, /* empty -> proto_member, repeated: by id, removed ones too */

    PROTO_READ_METRICS = 49,    /* empty -> stored's metrics, as lib/metrics writes them */
    PROTO_READ_DEFRAGMENT = 50, /* empty -> empty, when what was compacted away is gone from disk */
    PROTO_READ_SNAPSHOT = 60, /* snapshot_scope, token -> i64 revision, etcd's file, its SHA-256 */
    PROTO_READ_ADMIT = 51,    /* u64: bytes a write would add -> empty, or OUT_NO_SPACE, when the
                                   NOSPACE alarm that says so is active */

    PROTO_READ_SPACE_BY_PREFIX = 52, /* empty -> the JSON of /conclave/space */
    PROTO_READ_TIMES = 53,           /* TimesRequest -> TimesResponse */
    PROTO_READ_ADMIT_GRANT = 55,     /* proto_lease_grant -> empty, once it may be proposed */
    PROTO_READ_LEASE_HISTORY = 56,   /* LeasesRequest -> LeasesResponse */

    PROTO_READ_MAX = 63,
};
struct proto_read {
    enum proto_read_kind kind;
    bool linearizable; /* wait for a read barrier first */
    uint32_t client;   /* a hash of its connection; those with large answers take turns */
    struct bytes identity;
    struct bytes body; /* the rest */
};
void proto_read_encode(struct buf *b, const struct proto_read *m);
int proto_read_decode(struct bytes body, struct proto_read *ret);

/* What stored may send of one answer beyond what READ_ACK has acknowledged, so that a client that
 * reads slowly holds neither daemon's memory. Answers of at most one window need no ack. A write's
 * answer cannot be asked for again when there is room. A large one therefore begins with an empty
 * part, and continues after an ack. Before that, an empty part with the total UINT64_MAX says that
 * stored works on the answer, so that gatewayd can cancel it. */
enum { PROTO_RESULT_WINDOW_BYTES = 1 << 20 };

/* A TimesRequest has at most so many revisions and so many times, each of at most 11 bytes. */
enum { PROTO_TIMES_MAX = 10000, PROTO_TIMES_REQUEST_BYTES_MAX = 2 * PROTO_TIMES_MAX * 11 };

/* A bool that gatewayd may add to a HashKVRequest: neither use nor keep a remembered hash. */
enum { PROTO_HASH_KV_FIELD_UNCACHED = 1000 };

/* A large answer comes in parts: every part repeats total_bytes; the parts' bytes, in order, are
 * the response message. An outcome other than OK is a single part without bytes; it can also end
 * an answer half way (then the caller must fail the call). */
struct proto_result {
    uint16_t outcome;
    uint64_t total_bytes;
    struct bytes part; /* the rest */
};
void proto_result_encode(struct buf *b, const struct proto_result *m);
int proto_result_decode(struct bytes body, struct proto_result *ret);

struct proto_store_status {
    int64_t revision, compact_revision;
    uint64_t applied_index, durable_index;
    uint64_t db_bytes;        /* on disk */
    uint64_t db_bytes_in_use; /* what the keyspace needs of them; this counts for the quota */
    uint64_t quota_bytes;     /* 0: no limit */
    uint64_t history_bytes;   /* in use, but a compaction can free them */
    bool compacts_early;      /* quota-auto-compaction */
    uint64_t key_count, lease_count, chain_hash;
    uint64_t put_total, delete_total, txn_total, range_total;
    uint64_t write_batch_count, write_batch_ns_sum;
    uint64_t cache_bytes, index_bytes;
    struct bytes cluster_version; /* "" until decided */
    struct bytes downgrade;       /* target version of a downgrade under way, or "" */
    struct bytes alarms;          /* repeated {u64 member id, u32 alarm type} */
};
void proto_store_status_encode(struct buf *b, const struct proto_store_status *m);
int proto_store_status_decode(struct bytes body, struct proto_store_status *ret);

/* ---- auth ---- */

/* What a method that stored does not see needs of its caller. */
enum proto_auth_need {
    PROTO_AUTH_NEED_NOTHING_KNOWN = 0, /* nobody said: refused while auth is enabled */
    PROTO_AUTH_NEED_USER = 1,          /* any valid user */
    PROTO_AUTH_NEED_ROOT = 2,          /* a user with the role root */
    PROTO_AUTH_NEED_V2_ROOT = 3,       /* only while v3 auth is off: a v2 user with that role */
};

struct proto_auth_state {
    bool enabled, v2_enabled;
    bool v2_in_use;   /* a v2 key was ever written, or v2 authentication is enabled */
    bool v2_migrated; /* the v2 store came from etcd's data directory */
    bool json_off;    /* that etcd had its JSON gateway off by default */
    bool is_empty;    /* no entry has been applied, so the cluster's state may yet say otherwise */
    bool v2_guests_read, v2_guests_write; /* v2's own rules allow that for some key */
    uint64_t revision;
};
void proto_auth_state_encode(struct buf *b, const struct proto_auth_state *m);
int proto_auth_state_decode(struct bytes body, struct proto_auth_state *ret);

enum proto_auth_claim_type {
    PROTO_AUTH_CLAIM_TOKEN = 1,
    PROTO_AUTH_CLAIM_COMMON_NAME = 2, /* of the verified client certificate of a connection */
    /* users of API 2 */
    PROTO_AUTH_CLAIM_V2_PASSWORD = 3,    /* "name:password" */
    PROTO_AUTH_CLAIM_V2_COMMON_NAME = 4, /* a name that no user has is nobody's: an empty stamp */
    PROTO_AUTH_CLAIM_PASSWORD = 5,       /* "name:password" of a v3 user */
    PROTO_AUTH_CLAIM_PASSIVE_TOKEN = 6,  /* a token, which this does not keep from expiring */
    /* ticket.h */
    PROTO_AUTH_CLAIM_TICKET = 7,
    PROTO_AUTH_CLAIM_PASSIVE_TICKET = 8,
    /* A token. The answer has the signature of its ticket in place of a stamp. That is empty while
     * auth is disabled. */
    PROTO_AUTH_CLAIM_NEW_TICKET = 9,
};
struct proto_auth_claim {
    enum proto_auth_claim_type type;
    struct bytes value;
};
void proto_auth_claim_encode(struct buf *b, const struct proto_auth_claim *m);
int proto_auth_claim_decode(struct bytes body, struct proto_auth_claim *ret);

/* stamp: goes as `identity` with everything this caller asks for. Empty while auth is off. */
struct proto_auth_identity {
    uint32_t valid_ms; /* ask again after this, or when auth changed */
    struct bytes stamp;
};
void proto_auth_identity_encode(struct buf *b, const struct proto_auth_identity *m);
int proto_auth_identity_decode(struct bytes body, struct proto_auth_identity *ret);

/* The name in a stamp, which is not verified here; empty for nobody. stored/auth_store/auth_stamp.c makes them. */
struct bytes proto_stamp_user(struct bytes stamp);

/* The password was right. token: a JWT for the client; empty: propose an AUTH_TOKEN with the stamp
 * (its answer is u64 index, then AuthenticateResponse without the token). */
struct proto_auth_login {
    struct bytes stamp, token;
    struct bytes response; /* AuthenticateResponse without the token */
};
void proto_auth_login_encode(struct buf *b, const struct proto_auth_login *m);
int proto_auth_login_decode(struct bytes body, struct proto_auth_login *ret);

/* ---- the audit log ---- */

/* The keys that a lease took with it. The message of a revocation directly precedes its RESULT. */
enum { PROTO_LEASE_END_KEYS_MAX = 128, PROTO_LEASE_END_BYTES_MAX = 32 << 10 };
struct proto_lease_end {
    int64_t lease, revision; /* An expiry of lease 0: the keys stay, and lose a missing lease. */
    bool is_expiry;
    uint64_t key_count;
    struct bytes keys; /* the lowest ones, within both limits, each as wire_put_bytes writes it */
    /* The lowest and the highest of the others, cut at the limit of bytes; empty if unknown. */
    struct bytes omitted_from, omitted_to;
};
void proto_lease_end_encode(struct buf *b, const struct proto_lease_end *m);
int proto_lease_end_decode(struct bytes body, struct proto_lease_end *ret);

/* ---- quota ---- */

/* How much more the keyspace may grow before writes are refused (etcd --quota-backend-bytes).
 * Told again when an eighth of what was left is used up or freed, so it is never far off. */
struct proto_space {
    uint64_t used_bytes, quota_bytes; /* quota 0: no limit */
    bool admits_all_grants;           /* PROTO_READ_ADMIT_GRANT need not be asked. */
};
void proto_space_encode(struct buf *b, const struct proto_space *m);
int proto_space_decode(struct bytes body, struct proto_space *ret);

#endif
