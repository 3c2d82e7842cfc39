/* See methods.h. */
#include "lib/api/methods.h"

#include <string.h>

#include "lib/etcd/fields.h"
#include "lib/etcd/health.pb-c.h"
#include "lib/etcd/history.pb-c.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/etcd/v3election.pb-c.h"
#include "lib/etcd/v3lock.pb-c.h"
#include "lib/util/macros.h"
#include "lib/wire/pb.h"

/* ---- the rows ---- */

#define SERVICE(full_name, prefix, rpc)                                                            \
    .path = "/" full_name "/" rpc, .name = rpc, .service = &prefix##__descriptor
#define SERVICE_kv(rpc) SERVICE("etcdserverpb.KV", etcdserverpb__kv, rpc)
#define SERVICE_watch(rpc) SERVICE("etcdserverpb.Watch", etcdserverpb__watch, rpc)
#define SERVICE_lease(rpc) SERVICE("etcdserverpb.Lease", etcdserverpb__lease, rpc)
#define SERVICE_cluster(rpc) SERVICE("etcdserverpb.Cluster", etcdserverpb__cluster, rpc)
#define SERVICE_maintenance(rpc) SERVICE("etcdserverpb.Maintenance", etcdserverpb__maintenance, rpc)
#define SERVICE_auth(rpc) SERVICE("etcdserverpb.Auth", etcdserverpb__auth, rpc)
#define SERVICE_lock(rpc) SERVICE("v3lockpb.Lock", v3lockpb__lock, rpc)
#define SERVICE_election(rpc) SERVICE("v3electionpb.Election", v3electionpb__election, rpc)
#define SERVICE_health(rpc) SERVICE("grpc.health.v1.Health", grpc__health__v1__health, rpc)
#define SERVICE_history(rpc) SERVICE("conclavepb.History", conclavepb__history, rpc)

enum {
    READS = METHOD_READS,
    SECRET = METHOD_SECRET,
    LEARNER = METHOD_LEARNER,
    LEADER = METHOD_LEADER,
    REVISION = METHOD_REVISION,
    BLOCKS = METHOD_BLOCKS,
    NAMESPACE = METHOD_NAMESPACE,
    DIRECT = METHOD_DIRECT,
};

#define METHOD(id, service, rpc, kind, rule, bits, ...)                                            \
    const struct etcd_method etcd_method_##id = {                                                  \
        .index = ETCD_METHOD_##id,                                                                 \
        SERVICE_##service(rpc),                                                                    \
        .type = GRPC_##kind,                                                                       \
        .auth = GRPC_AUTH_##rule,                                                                  \
        .flags = (bits),                                                                           \
        .json = {__VA_ARGS__},                                                                     \
    };
#include "lib/api/methods.def"
#undef METHOD

const struct etcd_method *const etcd_methods[ETCD_METHOD_COUNT] = {
#define METHOD(id, ...) &etcd_method_##id,
#include "lib/api/methods.def"
#undef METHOD
};

const ProtobufCMethodDescriptor *etcd_method_types(const struct etcd_method *m)
{
    return protobuf_c_service_descriptor_get_method_by_name(m->service, m->name);
}

/* ---- lookup by path: an open hash table, several times larger than needed ---- */

enum { SLOT_BITS = 8, SLOTS = 1 << SLOT_BITS };

struct slot {
    struct bytes path;
    const struct etcd_method *method;
};

static struct {
    bool is_built;
    struct slot grpc[SLOTS], json[SLOTS];
} by_path;

/* The length and the last eight characters tell the methods apart well enough. */
static struct slot *find_slot(struct slot *slots, struct bytes path)
{
    size_t n = MIN(path.len, sizeof(uint64_t)), i;
    uint64_t tail = 0;

    if (n != 0)
        memcpy(&tail, path.data + path.len - n, n);
    i = (tail + path.len) * UINT64_C(0x9e3779b97f4a7c15) >> (64 - SLOT_BITS);
    while (slots[i].method != NULL && !bytes_eq(slots[i].path, path))
        i = (i + 1) % SLOTS;
    return &slots[i];
}

static void add_path(struct slot *slots, const char *path, const struct etcd_method *m)
{
    if (path != NULL)
        *find_slot(slots, bytes_str(path)) = (struct slot){bytes_str(path), m};
}

static const struct etcd_method *find(struct slot *slots, struct bytes path)
{
    for (size_t i = 0; !by_path.is_built && i < ETCD_METHOD_COUNT; i++) {
        const struct etcd_method *m = etcd_methods[i];

        add_path(by_path.grpc, m->path, m);
        for (size_t k = 0; k < ARRAY_LEN(m->json); k++)
            add_path(by_path.json, m->json[k], m);
    }
    by_path.is_built = true;
    return find_slot(slots, path)->method;
}

const struct etcd_method *etcd_method_find(struct bytes path)
{
    return find(by_path.grpc, path);
}

const struct etcd_method *etcd_method_find_json(struct bytes path_below_v3)
{
    return find(by_path.json, path_below_v3);
}

/* ---- requests that read or write, depending on their content ---- */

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

bool etcd_request_reads(const struct etcd_method *m, struct bytes message)
{
    if (m == &etcd_method_txn)
        return txn_reads(message);
    if (m == &etcd_method_alarm)
        return alarm_reads(message);
    return (m->flags & METHOD_READS) != 0;
}
