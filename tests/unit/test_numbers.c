/*
 * Numbers and layouts that other members, logs and disks know. Members of two versions work
 * together during an upgrade, and a log is read by the version after the one that wrote it, so what
 * stands here stays. A new number gets a new line; a line is never changed.
 */
#include <criterion/criterion.h>

#include <stdio.h>
#include <string.h>
#include "lib/proto/entry.h"
#include "lib/proto/gatewayd_raftd.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/proto/report.h"
#include "lib/proto/v2.h"
#include "lib/proto/v2_auth.h"
#include "lib/proto/watch.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/core/raft.h"
#include "raftd/logs/known_logs.h"
#include "raftd/peer/peer_msg.h"
#include "raftd/peer/peers.h"
#include "raftd/wal/wal_internal.h"
#include "stored/auth_store/auth_store.h"
#include "stored/kv/apply/store_alarms.h"
#include "stored/lease_table/lease_table.h"
#include "stored/times/times_internal.h"

/* ---- numbers ---- */

static const struct {
    const char *name;
    int is, shall;
} numbers[] = {
#define N(name, number)                                                                            \
    {                                                                                              \
#name, name, number                                                                        \
    }
    /* entries */
    N(PROTO_KIND_PUT, 1),
    N(PROTO_KIND_DELETE_RANGE, 2),
    N(PROTO_KIND_TXN, 3),
    N(PROTO_KIND_COMPACT, 4),
    N(PROTO_KIND_ALARM, 5),
    N(PROTO_KIND_LEASE_GRANT, 6),
    N(PROTO_KIND_LEASE_REVOKE, 7),
    N(PROTO_KIND_LEASE_GRANT_RESERVED, 11),
    N(PROTO_KIND_MEMBER_ATTR, 8),
    N(PROTO_KIND_ETCD_VERSION, 9),
    N(PROTO_KIND_CONF_CHANGE, 10),
    N(PROTO_KIND_LEASE_KEEPER, 20),
    N(PROTO_KIND_LEASE_CLOCK, 21),
    N(PROTO_KIND_LEASE_EXPIRE, 22),
    N(PROTO_KIND_AUTH_KEY, 30),
    N(PROTO_KIND_AUTH_ENABLE, 31),
    N(PROTO_KIND_AUTH_DISABLE, 32),
    N(PROTO_KIND_AUTH_TOKEN, 33),
    N(PROTO_KIND_USER_ADD, 34),
    N(PROTO_KIND_USER_DELETE, 35),
    N(PROTO_KIND_USER_CHANGE_PASSWORD, 36),
    N(PROTO_KIND_USER_GRANT_ROLE, 37),
    N(PROTO_KIND_USER_REVOKE_ROLE, 38),
    N(PROTO_KIND_ROLE_ADD, 39),
    N(PROTO_KIND_ROLE_DELETE, 40),
    N(PROTO_KIND_ROLE_GRANT_PERMISSION, 41),
    N(PROTO_KIND_ROLE_REVOKE_PERMISSION, 42),
    N(PROTO_KIND_DOWNGRADE, 50),
    N(PROTO_KIND_CONTENTS, 51),
    N(PROTO_KIND_RECOVERY, 52),
    N(PROTO_KIND_CLUSTER_VERSION, 53),
    N(PROTO_KIND_V2_BEGIN, 55),
    N(PROTO_KIND_V2_WRITE, 56),
    N(PROTO_KIND_V2_AUTH, 57),
    N(PROTO_V2_SET, 1),
    N(PROTO_V2_CREATE, 2),
    N(PROTO_V2_CREATE_IN_ORDER, 3),
    N(PROTO_V2_UPDATE, 4),
    N(PROTO_V2_COMPARE_AND_SWAP, 5),
    N(PROTO_V2_DELETE, 6),
    N(PROTO_V2_COMPARE_AND_DELETE, 7),
    N(PROTO_V2_DIR, 1),
    N(PROTO_V2_RECURSIVE, 2),
    N(PROTO_V2_REFRESH, 4),
    N(PROTO_V2_TTL, 8),
    N(PROTO_V2_NO_VALUE, 16),
    N(PROTO_KIND_MAX, 63),
    N(PROTO_CONF_ADD_VOTER, 1),
    N(PROTO_CONF_ADD_LEARNER, 2),
    N(PROTO_CONF_PROMOTE, 3),
    N(PROTO_CONF_REMOVE, 4),
    N(PROTO_CONF_UPDATE, 5),
    N(PROTO_ENTRY_NORMAL, 0),
    N(PROTO_ENTRY_CONF, 1),
    N(RAFT_ENTRY_NORMAL, 0),
    N(RAFT_ENTRY_CONF, 1),
    /* lib/proto/entry.h */
    N(PROTO_KIND_NOTHING, 58),
    N(PROTO_KIND_V2_EXPIRE, 59),
    /* lib/proto/v2.h */
    N(PROTO_V2_DEPTH_MAX, 256),
    N(PROTO_V2_SLASH, 32),
    N(PROTO_V2_GET_RECURSIVE, 1),
    N(PROTO_V2_GET_SLASH, 2),
    N(PROTO_V2_HEAD_BYTES, 28),
    N(PROTO_V2_WAIT_RECURSIVE, 1),
    N(PROTO_V2_WAIT_STREAM, 2),
    N(PROTO_V2_WAIT_SLASH, 4),
    /* lib/proto/v2_auth.h */
    N(PROTO_V2_AUTH_PUT_USER, 1),
    N(PROTO_V2_AUTH_DELETE_USER, 2),
    N(PROTO_V2_AUTH_PUT_ROLE, 3),
    N(PROTO_V2_AUTH_DELETE_ROLE, 4),
    N(PROTO_V2_AUTH_ENABLE, 5),
    N(PROTO_V2_AUTH_DISABLE, 6),
    N(PROTO_V2_AUTH_LISTS, 2),
    N(PROTO_V2_AUTH_ENABLED, 1),
    N(PROTO_V2_AUTH_IS_ROOT, 2),
    N(PROTO_V2_AUTH_USERS, 3),
    N(PROTO_V2_AUTH_USER, 4),
    N(PROTO_V2_AUTH_ROLES, 5),
    N(PROTO_V2_AUTH_ROLE, 6),
    /* lib/proto/messages.h */
    N(PROTO_VERSION, 1),
    N(PROTO_DAEMON_RAFTD, 1),
    N(PROTO_DAEMON_STORED, 2),
    N(PROTO_DAEMON_GATEWAYD, 3),
    N(PROTO_DAEMON_PROXYD, 4),
    N(PROTO_PROPOSE, 16),
    N(PROTO_PROPOSE_FOR_KEY, 171),
    N(PROTO_STATUS_GET, 17),
    N(PROTO_RAFT_CALL, 96),
    N(PROTO_METRICS_GET, 140),
    N(PROTO_APPEND_STATS_GET, 142),
    N(PROTO_PROPOSE_FAILED, 18),
    N(PROTO_RAFT_STATUS, 19),
    N(PROTO_RAFT_CALLED, 97),
    N(PROTO_METRICS, 141),
    N(PROTO_APPEND_STATS, 143),
    N(PROTO_FIGURES_GET, 138),
    N(PROTO_FIGURES, 139),
    N(PROTO_STAGES_GET, 180),
    N(PROTO_STAGES, 181),
    N(PROTO_OTHERS_WRITE, 182),
    N(PROTO_VIEW_GET, 144),
    N(PROTO_VIEW, 145),
    N(PROTO_REPORT_QUERY, 146),
    N(PROTO_REPORT_MEMBERS, 147),
    N(PROTO_REPORT, 148),
    N(PROTO_READ, 32),
    N(PROTO_CANCEL, 33),
    N(PROTO_READ_ACK, 34),
    N(PROTO_WATCH_CREATE, 64),
    N(PROTO_WATCH_CANCEL, 65),
    N(PROTO_WATCH_CLOSE, 66),
    N(PROTO_WATCH_ACK, 67),
    N(PROTO_WATCH_PROGRESS, 68),
    N(PROTO_V2_WAIT, 150),
    N(PROTO_V2_UNWAIT, 151),
    N(PROTO_RESULT, 35),
    N(PROTO_WATCH_CREATED, 72),
    N(PROTO_WATCH_CANCELED, 73),
    N(PROTO_WATCH_CLOSED, 74),
    N(PROTO_WATCH_EVENTS, 75),
    N(PROTO_WATCH_HISTORY, 76),
    N(PROTO_WATCH_BEHIND, 77),
    N(PROTO_WATCH_HEAD, 78),
    N(PROTO_WATCH_PROGRESSED, 79),
    N(PROTO_SPACE, 98),
    N(PROTO_LEASE_ENDED, 114),
    N(PROTO_AUTH_CHANGED, 112),
    N(PROTO_SERVICE, 113),
    N(PROTO_V2_WAITING, 152),
    N(PROTO_V2_EVENT, 153),
    N(PROTO_V2_TOLD, 154),
    N(PROTO_V2_WAIT_AGAIN, 155),
    N(PROTO_COMMITTED, 48),
    N(PROTO_ROLE, 49),
    N(PROTO_BARRIER_INDEX, 50),
    N(PROTO_SNAP_SEND, 51),
    N(PROTO_SNAP_RECEIVE, 52),
    N(PROTO_SNAP_ACTIVATE, 53),
    N(PROTO_SNAP_CANCEL, 54),
    N(PROTO_SNAP_ACK, 55),
    N(PROTO_FORWARDED, 83),
    N(PROTO_FORWARD_RESULT, 84),
    N(PROTO_APPLIED, 56),
    N(PROTO_READ_BARRIER, 57),
    N(PROTO_ROLE_ACK, 58),
    N(PROTO_MEMBERS, 59),
    N(PROTO_SNAP_META, 60),
    N(PROTO_SNAP_STAGED, 61),
    N(PROTO_SNAP_DONE, 62),
    N(PROTO_PROPOSE_OWN, 80),
    N(PROTO_FORWARD, 81),
    N(PROTO_FORWARD_REPLY, 82),
    N(PROTO_CONTENTS, 85),
    N(PROTO_V2_BEGUN, 156),
    N(PROTO_CLUSTER_VERSION, 158),
    N(PROTO_FINGERPRINT, 157),
    N(PROTO_DISCARD, 170),
    N(PROTO_SNAP_CHUNK, 63),
    N(PROTO_RAFT_FOLLOWER, 0),
    N(PROTO_RAFT_PRE_CANDIDATE, 1),
    N(PROTO_RAFT_CANDIDATE, 2),
    N(PROTO_RAFT_LEADER, 3),
    /* lib/proto/gatewayd_raftd.h */
    N(PROTO_RAFT_MOVE_LEADER, 1),
    /* lib/proto/gatewayd_stored.h */
    N(PROTO_READ_RANGE, 1),
    N(PROTO_READ_TXN, 2),
    N(PROTO_READ_MEMBERS, 3),
    N(PROTO_READ_ALARMS, 4),
    N(PROTO_READ_HASH_KV, 5),
    N(PROTO_READ_STATUS, 6),
    N(PROTO_READ_LEASE_KEEP_ALIVE, 20),
    N(PROTO_READ_LEASE_TTL, 21),
    N(PROTO_READ_LEASE_KEEP_ALIVE_SHARED, 23),
    N(PROTO_READ_LEASES, 22),
    N(PROTO_READ_AUTH_IDENTITY, 30),
    N(PROTO_READ_AUTH_LOGIN, 31),
    N(PROTO_READ_AUTH_HASH, 32),
    N(PROTO_READ_AUTH_NEED, 33),
    N(PROTO_READ_AUTH_STATUS, 34),
    N(PROTO_READ_USER_GET, 35),
    N(PROTO_READ_USER_LIST, 36),
    N(PROTO_READ_ROLE_GET, 37),
    N(PROTO_READ_ROLE_LIST, 38),
    N(PROTO_READ_V2_GET, 40),
    N(PROTO_READ_V2_STATS, 41),
    N(PROTO_READ_V2_AUTH, 42),
    N(PROTO_READ_V2_HASH, 44),
    N(PROTO_READ_SPACE_BY_PREFIX, 52),
    N(PROTO_READ_TIMES, 53),
    N(PROTO_READ_LEASE_HISTORY, 56),
    N(PROTO_READ_MEMBER_TABLE, 43),
    N(PROTO_READ_METRICS, 49),
    N(PROTO_READ_DEFRAGMENT, 50),
    N(PROTO_READ_SNAPSHOT, 60),
    N(PROTO_READ_ADMIT, 51),
    N(PROTO_READ_ADMIT_GRANT, 55),
    N(PROTO_READ_MAX, 63),
    N(PROTO_AUTH_NEED_NOTHING_KNOWN, 0),
    N(PROTO_AUTH_NEED_USER, 1),
    N(PROTO_AUTH_NEED_ROOT, 2),
    N(PROTO_AUTH_NEED_V2_ROOT, 3),
    N(PROTO_AUTH_CLAIM_TOKEN, 1),
    N(PROTO_AUTH_CLAIM_COMMON_NAME, 2),
    N(PROTO_AUTH_CLAIM_V2_PASSWORD, 3),
    N(PROTO_AUTH_CLAIM_V2_COMMON_NAME, 4),
    N(PROTO_AUTH_CLAIM_PASSWORD, 5),
    /* lib/proto/watch.h */
    N(PROTO_WATCH_NO_PUT, 1),
    N(PROTO_WATCH_NO_DELETE, 2),
    N(PROTO_WATCH_PREV_KV, 4),
    N(PROTO_WATCH_REFUSE, 8),
    N(PROTO_WATCH_AGAIN, 16),
    /* between members */
    N(PEER_VERSION, 1),
    N(PEER_LANE_MAIN, 0),
    N(PEER_LANE_BULK, 1),
    N(PEER_LANE_ENTRIES, 2),
    N(PEER_HELLO, 1),
    N(PEER_RAFT, 2),
    N(PEER_MEMBERS_QUERY, 5),
    N(PEER_MEMBERS, 6),
    N(PEER_SNAP_META, 7),
    N(PEER_SNAP_CHUNK, 8),
    N(PEER_SNAP_CANCEL, 9),
    N(PEER_SNAP_ACK, 10),
    N(PEER_SNAP_END, 11),
    N(PEER_HASH, 12),
    N(PEER_FORWARD, 13),
    N(PEER_FORWARD_REPLY, 14),
    N(PROTO_FORWARD_TIMES, 0x81),
    N(TIMES_OP_SYNC, 1),
    N(TIMES_OP_QUERY, 2),
    N(TIME_MARK_BYTES, 40),
    N(PEER_PING, 15),
    N(PEER_PONG, 16),
    N(PEER_LOGS, 17),
    N(PEER_DURABLE, 18),
    N(PEER_PROPOSE_IN_TERM, 19),
    N(PEER_PROPOSE_FAILED_IN_TERM, 20),
    N(PEER_CONDITION, 21),
    N(PEER_FETCH, 22),
    N(PEER_REJOIN, 23),
    N(PEER_REJOIN_GRANT, 24),
    N(PEER_REPORT_QUERY, 25),
    N(PEER_REPORT, 26),
    N(PEER_STATE, 27),
    N(PEER_REVOKED, 28),
    N(PEER_PROPOSE_FOR_KEY, 29),
    N(PEER_HEADER_IS_MANAGED, 0x00800000),
    N(PEER_HEADER_OFFER, 0x00010000),
    N(PEER_FORK_CLAIM, 30),
    N(PEER_TYPE_MAX, 30), /* all of them stand here */
    N((int)PEER_HEADER_VERSION_4, (int)0xf7568000),
    N(PEER_HEADER_VERSION_SHIFT, 4),
    N(RAFT_MSG_APPEND, 1),
    N(RAFT_MSG_APPEND_RESP, 2),
    N(RAFT_MSG_HEARTBEAT, 3),
    N(RAFT_MSG_HEARTBEAT_RESP, 4),
    N(RAFT_MSG_VOTE, 5),
    N(RAFT_MSG_VOTE_RESP, 6),
    N(RAFT_MSG_PRE_VOTE, 7),
    N(RAFT_MSG_PRE_VOTE_RESP, 8),
    N(RAFT_MSG_SNAPSHOT, 9),
    N(RAFT_MSG_TIMEOUT_NOW, 10),
    N(RAFT_MSG_READ_INDEX, 11),
    N(RAFT_MSG_READ_INDEX_RESP, 12),
    N(RAFT_MSG_COMMIT, 13),
    N(RAFT_MSG_TYPE_MAX, 13),
    /* on disk */
    N(WAL_FORMAT_VERSION, 1),
    N(WAL_LAST, 1),
    N(WAL_HEAD, 1),
    N(WAL_ENTRY, 2),
    N(WAL_HARD_STATE, 3),
    N(WAL_SNAPSHOT, 4),
    N(WAL_TYPE_END, 5),
    N(WAL_SNAPSHOT_LOCAL, 0),
    N(WAL_SNAPSHOT_REPEAT, 1),
    N(WAL_SNAPSHOT_RESET, 2),
    N(AUTH_READ, 0),
    N(AUTH_WRITE, 1),
    N(AUTH_READWRITE, 2),
    N(STORE_ALARM_NOSPACE, 1),
    N(STORE_ALARM_CORRUPT, 2),
#undef N
};

Test(numbers, stay)
{
    for (size_t i = 0; i < ARRAY_LEN(numbers); i++)
        cr_expect_eq(numbers[i].is, numbers[i].shall, "%s is %d, was %d", numbers[i].name,
                     numbers[i].is, numbers[i].shall);
}

/* By number. They are part of the chain hash. */
static const char *const outcomes[] = {
    "OK",
    "MALFORMED",
    "INTERNAL",
    "UNIMPLEMENTED",
    "CANCELED",
    "EMPTY_KEY",
    "KEY_NOT_FOUND",
    "VALUE_PROVIDED",
    "LEASE_PROVIDED",
    "TOO_MANY_OPS",
    "DUPLICATE_KEY",
    "INVALID_SORT_OPTION",
    "INVALID_CLIENT_API_VERSION",
    "COMPACTED",
    "FUTURE_REVISION",
    "NO_SPACE",
    "LEASE_NOT_FOUND",
    "LEASE_EXIST",
    "LEASE_TTL_TOO_LARGE",
    "WATCH_CANCELED",
    "MEMBER_EXIST",
    "PEER_URL_EXIST",
    "MEMBER_NOT_ENOUGH_STARTED",
    "MEMBER_BAD_URLS",
    "MEMBER_NOT_FOUND",
    "MEMBER_NOT_LEARNER",
    "LEARNER_NOT_READY",
    "TOO_MANY_LEARNERS",
    "CLUSTER_ID_MISMATCH",
    "REQUEST_TOO_LARGE",
    "TOO_MANY_REQUESTS",
    "NO_LEADER",
    "NOT_LEADER",
    "LEADER_CHANGED",
    "NOT_CAPABLE",
    "STOPPED",
    "TIMEOUT",
    "TIMEOUT_LEADER_FAIL",
    "TIMEOUT_CONN_LOST",
    "TIMEOUT_WAIT_APPLIED",
    "UNHEALTHY",
    "CORRUPT",
    "NOT_SUPPORTED_FOR_LEARNER",
    "BAD_LEADER_TRANSFEREE",
    "LEADER_TRANSFER_TIMEOUT",
    "WRONG_DOWNGRADE_VERSION_FORMAT",
    "INVALID_DOWNGRADE_TARGET",
    "CLUSTER_VERSION_UNAVAILABLE",
    "DOWNGRADE_IN_PROGRESS",
    "NO_INFLIGHT_DOWNGRADE",
    "ROOT_USER_NOT_EXIST",
    "ROOT_ROLE_NOT_EXIST",
    "USER_ALREADY_EXIST",
    "USER_EMPTY",
    "USER_NOT_FOUND",
    "ROLE_ALREADY_EXIST",
    "ROLE_NOT_FOUND",
    "ROLE_EMPTY",
    "AUTH_FAILED",
    "PERMISSION_NOT_GIVEN",
    "PERMISSION_DENIED",
    "ROLE_NOT_GRANTED",
    "PERMISSION_NOT_GRANTED",
    "AUTH_NOT_ENABLED",
    "INVALID_AUTH_TOKEN",
    "INVALID_AUTH_MGMT",
    "AUTH_OLD_REVISION",
    "NO_PASSWORD_USER",
    "PASSWORD_TOO_LONG",
    "WATCH_TOO_SLOW",
    "NOT_PROPOSED",
    "READ_TOO_SLOW",
    "MEMBERS_MANAGED",
    "VERIFY_ONLY",
};

Test(numbers, of_outcomes_stay)
{
    cr_assert_eq(ARRAY_LEN(outcomes), OUT_COUNT, "a new one goes to the end, here too");
    for (int i = 0; i < OUT_COUNT; i++)
        cr_expect_str_eq(outcome_name(i), outcomes[i]);
}

/* ---- layouts ---- */

static void expect_bytes(const char *name, struct buf *b, const char *hex)
{
    CLEANUP(freep) char *got = xcalloc(2, b->len + 1);

    for (size_t i = 0; i < b->len; i++)
        snprintf(got + 2 * i, 3, "%02x", b->data[i]);
    cr_expect_str_eq(got, hex, "%s is %s", name, got);
    buf_fini(b);
}

#define LAYOUT(kind, name, hex, ...)                                                               \
    do {                                                                                           \
        struct buf out = BUF_INIT;                                                                 \
                                                                                                   \
        kind##_##name##_encode(&out, &(const struct kind##_##name){__VA_ARGS__});                  \
        expect_bytes(#kind "_" #name, &out, hex);                                                  \
    } while (0)

Test(numbers, layouts_of_entries_stay)
{
    LAYOUT(proto, payload, "03110000000000000022000000000000003300000000000000020000006964626f6479",
           .kind = PROTO_KIND_TXN, .origin_member = 0x11, .origin_generation = 0x22,
           .request_id = 0x33, .identity = BYTES_LIT("id"), .body = BYTES_LIT("body"));
    LAYOUT(proto, lease_grant, "110000000000000022000000000000003300000000000000", .id = 0x11,
           .ttl = 0x22, .ttl_min = 0x33);
    LAYOUT(proto, lease_clock,
           "11000000000000002200000000000000330000000000000030313233343536373839616263646566",
           .keeper = 0x11, .now_ms = 0x22, .granted = 0x33,
           .deadlines = BYTES_LIT("0123456789abcdef"));
    LAYOUT(proto, conf_change, "0511000000000000000100010000006e01000000700100000063",
           .op = PROTO_CONF_UPDATE,
           .member = {.id = 0x11,
                      .is_learner = true,
                      .name = BYTES_LIT("n"),
                      .peer_urls = BYTES_LIT("p"),
                      .client_urls = BYTES_LIT("c")});
    LAYOUT(proto, u64, "1100000000000000", .value = 0x11);
    LAYOUT(proto, carried, "1100000000000000220000000000000075", .auth_revision = 0x11,
           .v2_index = 0x22, .user = BYTES_LIT("u"));
    cr_expect_eq(PROTO_ORIGIN_ETCD, UINT64_MAX);
}

Test(numbers, layouts_of_v2_entries_stay)
{
    struct buf names = BUF_INIT;

    LAYOUT(proto, v2_write,
           "0508110000000000000022000000000000003300000000000000010000002f010000007076",
           .op = PROTO_V2_COMPARE_AND_SWAP, .flags = PROTO_V2_TTL, .now_ns = 0x11, .ttl_s = 0x22,
           .prev_index = 0x33, .path = BYTES_LIT("/"), .prev_value = BYTES_LIT("p"),
           .value = BYTES_LIT("v"));
    LAYOUT(proto, v2_auth_change,
           "03010000006e0100000070010000006101000000620100000063010000006401000000650100000066",
           .op = PROTO_V2_AUTH_PUT_ROLE, .name = BYTES_LIT("n"), .password = BYTES_LIT("p"),
           .set = {BYTES_LIT("a"), BYTES_LIT("b")}, .grant = {BYTES_LIT("c"), BYTES_LIT("d")},
           .revoke = {BYTES_LIT("e"), BYTES_LIT("f")});
    proto_v2_names_begin(&names);
    proto_v2_names_add(&names, BYTES_LIT("n"));
    expect_bytes("names", &names, "01010000006e");
}

Test(numbers, layouts_between_members_stay)
{
    struct raft_entry *entry = raft_entry_new(0x51, 0x52, RAFT_ENTRY_CONF, BYTES_LIT("data"));
    struct raft_msg m = {.type = RAFT_MSG_APPEND,
                         .from = 0x11,
                         .to = 0x12,
                         .term = 0x13,
                         .log_index = 0x50,
                         .log_term = 0x14,
                         .commit = 0x15,
                         .hint_index = 0x16,
                         .hint_term = 0x17,
                         .context = 0x18,
                         .reject = true,
                         .transfer = true,
                         .entries = &entry,
                         .entry_count = 1};
    struct buf b = BUF_INIT;

    LAYOUT(
        peer, header,
        "434e565001000000010000001100000000000000220000000000000033000000000000004400000000000000",
        .lane = PEER_LANE_BULK, .cluster_id = 0x11, .from = 0x22, .to = 0x33, .generation = 0x44);
    peer_frame_end(&b, peer_frame_begin(&b, PEER_PING));
    expect_bytes("an empty frame", &b, "0f00000000");
    b = BUF_INIT;
    peer_raft_msg_encode(&b, &m);
    expect_bytes(
        "raft_msg", &b,
        "01031300000000000000500000000000000014000000000000001500000000000000160000000000000017000000000000001800000000000000010000005200000000000000010400000064617461");
    raft_entry_unref(entry);
    LAYOUT(peer, hello, "0100000070", .peer_urls = BYTES_LIT("p"));
    LAYOUT(peer, propose_failed, "110000000000000022000000000000003300", .generation = 0x11,
           .request_id = 0x22, .outcome = 0x33);
    LAYOUT(peer, members, "1100000000000000010000006d", .cluster_id = 0x11,
           .members = BYTES_LIT("m"));
    LAYOUT(peer, snap_meta, "11000000000000002200000000000000010000006d", .transfer_id = 0x11,
           .term = 0x22, .meta = BYTES_LIT("m"));
    LAYOUT(peer, snap_ack, "11000000000000002200000000000000", .transfer_id = 0x11,
           .consumed = 0x22);
    LAYOUT(peer, snap_end, "110000000000000022000000000000003300", .transfer_id = 0x11,
           .index = 0x22, .outcome = 0x33);
    LAYOUT(peer, hash, "1100000000000000220000000000000033000000000000004400000000000000",
           .index = 0x11, .chain_hash = 0x22, .contents_index = 0x33, .contents_hash = 0x44);
    LAYOUT(peer, forward, "110000000000000062", .call_id = 0x11, .body = BYTES_LIT("b"));
    LAYOUT(peer, forward_reply, "1100000000000000220062", .call_id = 0x11, .outcome = 0x22,
           .body = BYTES_LIT("b"));
    LAYOUT(proto, snap_meta,
           "11000000000000002200000000000000330000000000000044000000000000000100000063",
           .index = 0x11, .term = 0x22, .chain_hash = 0x33, .cluster_id = 0x44,
           .conf_state = BYTES_LIT("c"));
    LAYOUT(proto, snap_chunk, "11000000000000000164", .offset = 0x11, .last = true,
           .data = BYTES_LIT("d"));
}

Test(numbers, what_is_known_of_logs_stays)
{
    static const struct log_claim claim = {0x11, 0x22, 0x33, 0x44, 0x55};
    struct known_logs known = {.list = {claim}, .count = 1};
    struct buf b = BUF_INIT;

    log_claim_encode(&b, &claim);
    expect_bytes(
        "log_claim", &b,
        "11000000000000002200000000000000330000000000000044000000000000005500000000000000");
    b = BUF_INIT;
    known_logs_encode(&known, 0x66, &b);
    expect_bytes(
        "known_logs", &b,
        "434e4c4701000000660000000000000011000000000000002200000000000000330000000000000044000000000000005500000000000000b741307c");
}

Test(numbers, layout_of_reports_stays)
{
    struct buf b = BUF_INIT;

    proto_report_encode(&b,
                        &(struct proto_report){0x11, 0x22, 0x33, 4, 5, 6, 7, true, BYTES_LIT("a")});
    expect_bytes("report", &b,
                 "11000000000000002200000000000000330000000000000004050607010100000061");
}

/* As batch records on disk have them. */
Test(numbers, changes_of_leases_stay)
{
    struct lease_table t;
    struct lease_keys keys;
    struct lease *l;

    lease_table_init(&t);
    cr_assert_eq(lease_table_grant(&t, 0x11, 0x22, 1, &l), OUT_OK);
    lease_table_set_deadline(&t, l, 0x33);
    lease_table_set_clock(&t, 0x44);
    lease_table_set_keeper(&t, 0x55, 0x66);
    lease_table_remove(&t, l, &keys);
    lease_keys_fini(&keys);
    expect_bytes(
        "leases", &t.ops,
        "011100000000000000220000000000000003110000000000000033000000000000000444000000000000000555000000000000006600000000000000021100000000000000");
    t.ops = BUF_INIT;
    lease_table_fini(&t);
}
