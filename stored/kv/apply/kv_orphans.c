/* Lists the orphans when a store is opened, and forgets those that have changed when it is asked. */
#include "stored/kv/apply/kv_orphans.h"

#include <stdlib.h>

#include "lib/etcd/fields.h"
#include "lib/proto/outcome.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/kv/apply/kv_freeze.h"
#include "stored/kv/kv_internal.h"

enum { TXN_KEYS_MAX = 1000, TXN_BYTES_MAX = 128 << 10 /* of the records that it writes again */ };

/* Of one ID. No key becomes an orphan later, so the list only shrinks. */
struct orphans {
    struct buf keys; /* wire_put_bytes */
    size_t done;     /* The keys before this offset are no orphans any more. */
};

void kv_orphans_add(struct kv *kv, const struct kv_entry *e)
{
    struct orphans *o = hmap_get(&kv->orphans, (uint64_t)e->lease);

    if (o == NULL) {
        o = xcalloc(1, sizeof(*o));
        hmap_put(&kv->orphans, (uint64_t)e->lease, o);
    }
    wire_put_bytes(&o->keys, kv_entry_key(e));
}

static void orphans_free(struct orphans *o)
{
    buf_fini(&o->keys);
    free(o);
}

void kv_orphans_fini(struct kv *kv)
{
    uint64_t lease;
    void *o;

    for (size_t at = 0; hmap_next(&kv->orphans, &at, &lease, &o);)
        orphans_free(o);
    hmap_fini(&kv->orphans);
    buf_fini(&kv->granted_with_orphans);
}

bool kv_orphans_are_ruled_out(const struct kv *kv)
{
    return kv->orphans.count == 0 && kv->applied_index > 0;
}

/* Returns the key's entry if it still is an orphan of this ID. */
static const struct kv_entry *find_orphan(const struct kv *kv, int64_t lease, struct bytes key)
{
    const struct lease *l = lease_table_find_client(&kv->leases, lease);
    const struct kv_entry *e = kv_index_find(&kv->index, key);
    struct kv_version v;

    if (e == NULL || e->lease != lease ||
        !kv_version_at(kv, e, (struct kv_revision){kv->revision + 1, 0}, &v))
        return NULL;
    return l == NULL || !lease_keys_has(&l->keys, key) ? e : NULL;
}

/* A nested txn: if the key has not changed, put it with its value and without a lease. */
static void put_clearing(struct buf *txn, const struct kv_entry *e)
{
    size_t op = kv_pb_begin(txn, PB_TXN_REQUEST__SUCCESS);
    size_t nested = kv_pb_begin(txn, PB_REQUEST_OP__REQUEST_TXN);
    size_t at = kv_pb_begin(txn, PB_TXN_REQUEST__COMPARE), put;

    pb_put_u64(txn, PB_COMPARE__TARGET, KV_TARGET_MOD);
    pb_put_bytes(txn, PB_COMPARE__KEY, kv_entry_key(e));
    pb_put_i64(txn, PB_COMPARE__MOD_REVISION, e->mod_revision);
    kv_pb_end(txn, at);
    at = kv_pb_begin(txn, PB_TXN_REQUEST__SUCCESS);
    put = kv_pb_begin(txn, PB_REQUEST_OP__REQUEST_PUT);
    pb_put_bytes(txn, PB_PUT_REQUEST__KEY, kv_entry_key(e));
    pb_put_bool(txn, PB_PUT_REQUEST__IGNORE_VALUE, true);
    kv_pb_end(txn, put);
    kv_pb_end(txn, at);
    kv_pb_end(txn, nested);
    kv_pb_end(txn, op);
}

bool kv_orphans_of(struct kv *kv, int64_t lease, struct buf *txn)
{
    struct orphans *o = hmap_get(&kv->orphans, (uint64_t)lease);
    size_t count = 0, bytes = 0;
    struct wire_reader r;

    if (o == NULL)
        return false;
    r = wire_reader(bytes_of(o->keys.data + o->done, o->keys.len - o->done));
    while (r.pos < r.end && count < TXN_KEYS_MAX) {
        const struct kv_entry *e = find_orphan(kv, lease, wire_get_bytes(&r));

        if (e == NULL && count == 0)
            o->done = (size_t)(r.pos - o->keys.data);
        if (e == NULL)
            continue;
        bytes += e->size;
        if (txn == NULL || (count > 0 && bytes > TXN_BYTES_MAX))
            return true;
        put_clearing(txn, e);
        count++;
    }
    if (count == 0)
        orphans_free(hmap_remove(&kv->orphans, (uint64_t)lease));
    return count > 0;
}

void kv_orphans_note_grant(struct kv *kv, int64_t lease)
{
    if (kv_orphans_of(kv, lease, NULL))
        buf_append(&kv->granted_with_orphans, &lease, sizeof(lease));
}

int64_t kv_orphans_granted(struct kv *kv)
{
    struct buf *list = &kv->granted_with_orphans;
    int64_t lease;

    for (; list->len > 0; list->len -= sizeof(lease)) {
        memcpy(&lease, list->data + list->len - sizeof(lease), sizeof(lease));
        if (kv_lease_exists(kv, lease) && kv_orphans_of(kv, lease, NULL))
            return lease;
    }
    return 0;
}

int kv_orphans_check_writable(const struct kv *kv)
{
    int outcome = kv_freeze_admit_entry(kv, PROTO_KIND_TXN);

    return outcome != OUT_OK ? outcome : kv_check_alarms(kv, 1);
}
