/* Entries of API 2: the gate before its store (stored/v2), and leases that end its nodes. */
#include "stored/kv/apply/kv_v2.h"

#include <stdlib.h>

#include "lib/proto/entry.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/proto/v2.h"
#include "lib/util/macros.h"
#include "stored/kv/kv_internal.h"
#include "stored/lease_table/v2_lease.h"

struct v2_store *kv_v2(struct kv *kv)
{
    return &kv->v2;
}

static int apply_auth(struct kv *kv, const struct proto_payload *payload, struct buf *message)
{
    struct proto_v2_auth_change m;
    int outcome;

    if (proto_v2_auth_change_decode(payload->body, &m) != 0)
        return OUT_MALFORMED;
    if (!kv->v2.begun)
        return OUT_NOT_CAPABLE;
    outcome = kv_v2_is_root(kv, payload->identity);
    if (outcome == OUT_OK)
        outcome = kv_check_alarms(kv, 0);
    if (outcome == OUT_OK && v2_store_change_auth(&kv->v2, &m, message))
        kv->auth_generation++;
    return outcome;
}

/* It was executed by an etcd, or would have been: its rules held, and none of ours does. */
static int apply_carried(struct kv *kv, const struct proto_payload *payload)
{
    struct proto_v2_write m;
    struct proto_u64 time;

    if (payload->kind == PROTO_KIND_V2_EXPIRE) {
        if (proto_u64_decode(payload->body, &time) != 0)
            return OUT_MALFORMED;
        v2_store_expire_before(&kv->v2, (int64_t)MIN(time.value, (uint64_t)INT64_MAX));
        return OUT_OK;
    }
    if (payload->kind != PROTO_KIND_V2_WRITE || proto_v2_write_decode(payload->body, &m) != 0)
        return OUT_MALFORMED;
    v2_store_write(&kv->v2, &m, (struct v2_raft){0}, NULL);
    return OUT_OK;
}

int kv_v2_apply(struct kv *kv, const struct proto_payload *payload, const struct proto_entry *entry,
                struct buf *message)
{
    struct v2_raft raft = {entry->index, entry->term};
    struct proto_carried carried;
    struct proto_v2_write m;
    int outcome;

    if (proto_carried_read(payload, &carried) || payload->kind == PROTO_KIND_V2_EXPIRE)
        return apply_carried(kv, payload);
    if (payload->kind == PROTO_KIND_V2_BEGIN) {
        struct proto_u64 now;

        if (proto_u64_decode(payload->body, &now) != 0 || now.value > INT64_MAX)
            now.value = 0;
        v2_store_begin(&kv->v2, entry->index, (int64_t)now.value);
        return OUT_OK;
    }
    if (payload->kind == PROTO_KIND_V2_AUTH)
        return apply_auth(kv, payload, message);
    if (proto_v2_write_decode(payload->body, &m) != 0)
        return OUT_MALFORMED;
    if (!kv->v2.begun)
        return OUT_NOT_CAPABLE;
    outcome = kv_v2_may(kv, payload->identity,
                        &(struct v2_access){.path = m.path,
                                            .slash = (m.flags & PROTO_V2_SLASH) != 0,
                                            .recursive = (m.flags & PROTO_V2_RECURSIVE) != 0,
                                            .write = true});
    if (outcome != OUT_OK)
        return outcome;
    outcome = kv_check_alarms(kv, m.op < PROTO_V2_DELETE ? m.path.len + m.value.len : 0);
    if (outcome == OUT_OK)
        v2_store_write(&kv->v2, &m, raft, message);
    return outcome;
}

void kv_v2_expire(struct kv *kv, struct lease *l)
{
    int64_t id = l->id;
    struct lease_keys keys;
    struct bytes *paths;

    lease_table_remove(&kv->leases, l, &keys);
    paths = lease_keys_sorted(&keys);
    for (size_t i = 0; i < keys.count; i++)
        v2_store_expire(&kv->v2, paths[i], id);
    free(paths);
    lease_keys_fini(&keys);
}
