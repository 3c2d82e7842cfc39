/*
 * What members, proxies and clients know about each method of the v3 API. methods.def has the rows.
 * The row `range` is the object etcd_method_range, and its index is ETCD_METHOD_range.
 */
#ifndef CONCLAVE_API_METHODS_H
#define CONCLAVE_API_METHODS_H

#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>
#include "lib/util/bytes.h"

enum grpc_type { GRPC_UNARY, GRPC_SERVER_STREAM, GRPC_BIDI_STREAM };

/* Who may call a method while authentication is enabled, and who decides it. */
enum grpc_auth {
    GRPC_AUTH_OPEN,   /* anyone; no identity is looked up */
    GRPC_AUTH_STORED, /* stored decides, from the identity that travels with the request */
    GRPC_AUTH_STREAM, /* the same for each message; the handler reports an invalid token */
    GRPC_AUTH_USER,   /* any user; checked before the handler runs */
    GRPC_AUTH_INFO,   /* any user; with auth-open-cluster-info anyone, whatever the token */
    GRPC_AUTH_ROOT,   /* a user with the role root; checked before the handler runs */
};

enum etcd_method_flag {
    METHOD_READS = 1 << 0,     /* safe to retry, and allowed on a read-only proxy */
    METHOD_SECRET = 1 << 1,    /* the request contains a password */
    METHOD_LEARNER = 1 << 2,   /* a learner may serve it */
    METHOD_LEADER = 1 << 3,    /* a proxy sends it to the leader */
    METHOD_REVISION = 1 << 4,  /* its response counts for a proxy's serializable ordering */
    METHOD_BLOCKS = 1 << 5,    /* it waits for other clients, so it is never reported as slow */
    METHOD_NAMESPACE = 1 << 6, /* allowed in a namespace (proxyd/forward/namespace.h) */
    METHOD_DIRECT = 1 << 7,    /* it does not wait for admission (lib/server/schedule.h) */
};

enum etcd_method_index {
#define METHOD(id, ...) ETCD_METHOD_##id,
#include "lib/api/methods.def"
#undef METHOD
    ETCD_METHOD_COUNT
};

struct etcd_method {
    enum etcd_method_index index;
    const char *path; /* "/etcdserverpb.KV/Range" */
    const char *name; /* "Range" */
    const ProtobufCServiceDescriptor *service;
    enum grpc_type type;
    enum grpc_auth auth;
    unsigned int flags;
    const char *json[2]; /* paths below /v3; unused ones are NULL */
};

#define METHOD(id, ...) extern const struct etcd_method etcd_method_##id;
#include "lib/api/methods.def"
#undef METHOD
extern const struct etcd_method *const etcd_methods[ETCD_METHOD_COUNT];

/* Both return NULL for an unknown path. Not thread-safe: the first call builds an index. */
const struct etcd_method *etcd_method_find(struct bytes path);
const struct etcd_method *etcd_method_find_json(struct bytes path_below_v3);

/* The types of its request and response. */
const ProtobufCMethodDescriptor *etcd_method_types(const struct etcd_method *m);

/* Whether this request changes nothing. For Txn and Alarm that depends on the message, and a
 * malformed one counts as a write. */
bool etcd_request_reads(const struct etcd_method *m, struct bytes message);

#endif
