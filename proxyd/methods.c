/* See methods.h. */
#include "proxyd/methods.h"

#include <string.h>

#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/http/http_path.h"
#include "lib/http/http_server.h"
#include "lib/http/websocket_server.h"
#include "lib/json/json_codec.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/contender.h"
#include "proxyd/peek.h"
#include "proxyd/resumed_stream.h"
#include "proxyd/watch_stream.h"

enum { READS = 1, ANSWERS_ON = 2, HAS_PASSWORD = 4, HAS_REVISION = 8, TXN = 16, ALARM = 32 };

struct method {
    struct bytes grpc, json; /* json: below /v3, /v3beta and so on; empty: none */
    unsigned int flags;
    const struct local_service *service;
};

#define METHOD(grpc, json, flags, service)                                                         \
    {                                                                                              \
        BYTES_LIT(grpc), BYTES_LIT(json), flags, service                                           \
    }
static const struct method methods[] = {
    METHOD("/etcdserverpb.KV/Range", "/kv/range", READS | HAS_REVISION, NULL),
    METHOD("/etcdserverpb.KV/RangeStream", "", READS | ANSWERS_ON, NULL),
    METHOD("/etcdserverpb.KV/Put", "/kv/put", HAS_REVISION, NULL),
    METHOD("/etcdserverpb.KV/DeleteRange", "/kv/deleterange", HAS_REVISION, NULL),
    METHOD("/etcdserverpb.KV/Txn", "/kv/txn", TXN | HAS_REVISION, NULL),
    METHOD("/etcdserverpb.KV/Compact", "/kv/compaction", 0, NULL),
    METHOD("/etcdserverpb.Watch/Watch", "/watch", READS, &watch_service),
    METHOD("/etcdserverpb.Lease/LeaseGrant", "/lease/grant", 0, NULL),
    METHOD("/etcdserverpb.Lease/LeaseRevoke", "/lease/revoke", 0, NULL),
    METHOD("/etcdserverpb.Lease/LeaseRevoke", "/kv/lease/revoke", 0, NULL),
    METHOD("/etcdserverpb.Lease/LeaseKeepAlive", "/lease/keepalive", 0, &keep_alive_service),
    METHOD("/etcdserverpb.Lease/LeaseTimeToLive", "/lease/timetolive", READS, NULL),
    METHOD("/etcdserverpb.Lease/LeaseTimeToLive", "/kv/lease/timetolive", READS, NULL),
    METHOD("/etcdserverpb.Lease/LeaseLeases", "/lease/leases", READS, NULL),
    METHOD("/etcdserverpb.Lease/LeaseLeases", "/kv/lease/leases", READS, NULL),
    METHOD("/v3lockpb.Lock/Lock", "/lock/lock", 0, &lock_service),
    METHOD("/v3lockpb.Lock/Unlock", "/lock/unlock", 0, NULL),
    METHOD("/v3electionpb.Election/Campaign", "/election/campaign", 0, &campaign_service),
    METHOD("/v3electionpb.Election/Proclaim", "/election/proclaim", 0, NULL),
    METHOD("/v3electionpb.Election/Leader", "/election/leader", READS, NULL),
    METHOD("/v3electionpb.Election/Observe", "/election/observe", READS, &observe_service),
    METHOD("/v3electionpb.Election/Resign", "/election/resign", 0, NULL),
    METHOD("/etcdserverpb.Cluster/MemberAdd", "/cluster/member/add", 0, NULL),
    METHOD("/etcdserverpb.Cluster/MemberRemove", "/cluster/member/remove", 0, NULL),
    METHOD("/etcdserverpb.Cluster/MemberUpdate", "/cluster/member/update", 0, NULL),
    METHOD("/etcdserverpb.Cluster/MemberList", "/cluster/member/list", READS, NULL),
    METHOD("/etcdserverpb.Cluster/MemberPromote", "/cluster/member/promote", 0, NULL),
    METHOD("/etcdserverpb.Maintenance/Alarm", "/maintenance/alarm", ALARM, NULL),
    METHOD("/etcdserverpb.Maintenance/Status", "/maintenance/status", READS, NULL),
    METHOD("/etcdserverpb.Maintenance/Defragment", "/maintenance/defragment", 0, NULL),
    METHOD("/etcdserverpb.Maintenance/Hash", "/maintenance/hash", READS, NULL),
    METHOD("/etcdserverpb.Maintenance/HashKV", "/maintenance/hashkv", READS, NULL),
    METHOD("/etcdserverpb.Maintenance/Snapshot", "/maintenance/snapshot", READS | ANSWERS_ON, NULL),
    METHOD("/etcdserverpb.Maintenance/MoveLeader", "/maintenance/transfer-leadership", 0, NULL),
    METHOD("/etcdserverpb.Maintenance/Downgrade", "/maintenance/downgrade", 0, NULL),
    METHOD("/etcdserverpb.Auth/AuthEnable", "/auth/enable", 0, NULL),
    METHOD("/etcdserverpb.Auth/AuthDisable", "/auth/disable", 0, NULL),
    METHOD("/etcdserverpb.Auth/AuthStatus", "/auth/status", READS, NULL),
    METHOD("/etcdserverpb.Auth/Authenticate", "/auth/authenticate", READS | HAS_PASSWORD, NULL),
    METHOD("/etcdserverpb.Auth/UserAdd", "/auth/user/add", HAS_PASSWORD, NULL),
    METHOD("/etcdserverpb.Auth/UserGet", "/auth/user/get", READS, NULL),
    METHOD("/etcdserverpb.Auth/UserList", "/auth/user/list", READS, NULL),
    METHOD("/etcdserverpb.Auth/UserDelete", "/auth/user/delete", 0, NULL),
    METHOD("/etcdserverpb.Auth/UserChangePassword", "/auth/user/changepw", HAS_PASSWORD, NULL),
    METHOD("/etcdserverpb.Auth/UserGrantRole", "/auth/user/grant", 0, NULL),
    METHOD("/etcdserverpb.Auth/UserRevokeRole", "/auth/user/revoke", 0, NULL),
    METHOD("/etcdserverpb.Auth/RoleAdd", "/auth/role/add", 0, NULL),
    METHOD("/etcdserverpb.Auth/RoleGet", "/auth/role/get", READS, NULL),
    METHOD("/etcdserverpb.Auth/RoleList", "/auth/role/list", READS, NULL),
    METHOD("/etcdserverpb.Auth/RoleDelete", "/auth/role/delete", 0, NULL),
    METHOD("/etcdserverpb.Auth/RoleGrantPermission", "/auth/role/grant", 0, NULL),
    METHOD("/etcdserverpb.Auth/RoleRevokePermission", "/auth/role/revoke", 0, NULL),
    METHOD("/grpc.health.v1.Health/Check", "", READS, NULL),
    METHOD("/grpc.health.v1.Health/List", "", READS, NULL),
    METHOD("/grpc.health.v1.Health/Watch", "", READS, &health_watch_service),
};

/* Returns the path without its version, or nothing for a path outside of API 3. */
static struct bytes below_v3(struct bytes path)
{
    static const struct bytes versions[] = {BYTES_LIT("/v3/"), BYTES_LIT("/v3beta/"),
                                            BYTES_LIT("/v3alpha/")};

    for (size_t i = 0; i < ARRAY_LEN(versions); i++)
        if (peek_starts_with(path, versions[i]))
            return bytes_of(path.data + versions[i].len - 1, path.len - versions[i].len + 1);
    return BYTES_EMPTY;
}

static const struct method *find_method(struct bytes name, bool is_grpc)
{
    for (size_t i = 0; name.len != 0 && i < ARRAY_LEN(methods); i++)
        if (bytes_eq(name, is_grpc ? methods[i].grpc : methods[i].json))
            return &methods[i];
    return NULL;
}

struct request_kind request_kind_of(const struct http_req *req)
{
    struct bytes path = http_path_only(http_req_path(req)), json = below_v3(path);
    struct bytes verb = http_req_method(req);
    bool websocket = json.len != 0 && websocket_wanted(req);
    bool grpc = !websocket && peek_starts_with(http_req_header(req, "content-type"),
                                               BYTES_LIT("application/grpc"));
    const struct method *m = find_method(grpc ? path : json, grpc);
    unsigned int flags = m != NULL ? m->flags : 0;

    if (!websocket && (bytes_eq(verb, BYTES_LIT("GET")) || bytes_eq(verb, BYTES_LIT("HEAD"))))
        flags |= READS;
    return (struct request_kind){
        .service =
            m != NULL && (websocket || bytes_eq(verb, BYTES_LIT("POST"))) ? m->service : NULL,
        .grpc = grpc,
        .is_known = m != NULL,
        .reads = (flags & READS) != 0,
        .answers_stream = (flags & ANSWERS_ON) != 0,
        .websocket = websocket,
        .has_password =
            (flags & HAS_PASSWORD) != 0 || peek_starts_with(path, BYTES_LIT("/v2/auth/users/")),
        .has_revision = (flags & HAS_REVISION) != 0,
        .is_txn = (flags & TXN) != 0,
        .is_alarm = (flags & ALARM) != 0,
    };
}

static bool has_only_field(struct bytes message, uint32_t number)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    while (pb_next(&r, &f))
        if (f.number != number)
            return false;
    return !r.bad;
}

/* As at a member, a nested transaction counts as a write. */
static bool txn_reads(struct bytes txn)
{
    struct pb_reader r = pb_reader(txn);
    struct pb_field f;

    while (pb_next(&r, &f))
        if (f.number != PB_TXN_REQUEST__COMPARE &&
            (f.type != PB_LENGTH || !has_only_field(f.bytes, PB_REQUEST_OP__REQUEST_RANGE)))
            return false;
    return !r.bad;
}

static bool alarm_reads(struct bytes alarm)
{
    struct pb_reader r = pb_reader(alarm);
    struct pb_field f;

    while (pb_next(&r, &f))
        if (f.number == PB_ALARM_REQUEST__ACTION &&
            (f.type != PB_VARINT || f.value != ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__GET))
            return false;
    return !r.bad;
}

/* A body that is compressed or malformed may write. */
void request_kind_read_body(struct request_kind *kind, struct bytes body)
{
    if (!kind->is_txn && !kind->is_alarm)
        return;

    CLEANUP(buf_fini) struct buf decoded = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    const ProtobufCMessageDescriptor *type = kind->is_txn
                                                 ? &etcdserverpb__txn_request__descriptor
                                                 : &etcdserverpb__alarm_request__descriptor;
    struct bytes message, rest = body;
    size_t used;

    if (!kind->grpc) {
        if (json_to_pb(body, type, &decoded, &used, &error) != 0)
            return;
        message = buf_bytes(&decoded);
    } else if (!grpc_frame_next(&rest, &message) || rest.len != 0 ||
               grpc_frame_is_compressed(body.data)) {
        return;
    }
    kind->reads = kind->is_txn ? txn_reads(message) : alarm_reads(message);
}
