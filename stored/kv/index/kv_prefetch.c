/* Guesses which key each of the next entries looks up, and has the index fetch its path. */
#include "stored/kv/kv_internal.h"

#include "lib/etcd/fields.h"
#include "lib/proto/entry.h"
#include "lib/wire/pb.h"

enum { ENTRIES_MIN = 250000 }; /* A smaller index is mostly in the processor's caches. */

/* Empty if there is no guess. A malformed request only makes it wrong. */
static struct bytes first_key(const struct proto_entry *entry)
{
    struct proto_payload payload;

    if (entry->data.len == 0 || proto_payload_decode(entry->data, &payload) != 0)
        return BYTES_EMPTY;
    if (payload.kind == PROTO_KIND_PUT)
        return pb_find_bytes(payload.body, PB_PUT_REQUEST__KEY);
    if (payload.kind == PROTO_KIND_TXN)
        return pb_find_bytes(pb_find_bytes(payload.body, PB_TXN_REQUEST__COMPARE), PB_COMPARE__KEY);
    return BYTES_EMPTY;
}

const uint8_t *kv_prefetch_entries(const struct kv *kv, struct bytes entries)
{
    struct wire_reader r = wire_reader(entries);
    struct bytes keys[KV_INDEX_PREFETCH_MAX];
    struct proto_entry entry;
    size_t count = 0;

    if (kv->index.entry_count < ENTRIES_MIN)
        return r.end;
    while (count < ARRAY_LEN(keys) && r.pos < r.end && proto_entry_read(&r, &entry) == 0)
        keys[count++] = first_key(&entry);
    if (count > 1)
        kv_index_prefetch(&kv->index, keys, count);
    return r.pos;
}
