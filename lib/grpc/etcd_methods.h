/* The methods of etcd's API that a grpc_channel can call. */
#ifndef CONCLAVE_GRPC_ETCD_METHODS_H
#define CONCLAVE_GRPC_ETCD_METHODS_H

#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>

struct etcd_method {
    const char *path; /* "/etcdserverpb.KV/Range" */
    const ProtobufCMessageDescriptor *response;
    bool reads_only; /* may be sent twice */
};
extern const struct etcd_method etcd_method_range, etcd_method_range_stream, etcd_method_put,
    etcd_method_delete, etcd_method_txn, etcd_method_compact, etcd_method_watch,
    etcd_method_lease_grant, etcd_method_lease_revoke, etcd_method_lease_keep_alive,
    etcd_method_lease_ttl, etcd_method_lease_list, etcd_method_member_add,
    etcd_method_member_remove, etcd_method_member_update, etcd_method_member_list,
    etcd_method_member_promote, etcd_method_alarm, etcd_method_status, etcd_method_defragment,
    etcd_method_hash_kv, etcd_method_snapshot, etcd_method_move_leader, etcd_method_downgrade,
    etcd_method_auth_enable, etcd_method_auth_disable, etcd_method_auth_status,
    etcd_method_authenticate, etcd_method_user_add, etcd_method_user_get, etcd_method_user_list,
    etcd_method_user_delete, etcd_method_user_passwd, etcd_method_user_grant,
    etcd_method_user_revoke, etcd_method_role_add, etcd_method_role_get, etcd_method_role_list,
    etcd_method_role_delete, etcd_method_role_grant, etcd_method_role_revoke;

#endif
