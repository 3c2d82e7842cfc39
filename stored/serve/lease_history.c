/* lib/etcd/history.proto defines the response. */
#include "stored/serve/lease_history.h"

#include "lib/etcd/fields.h"
#include "lib/loop/loop.h"
#include "stored/lease_table/lease_table.h"

enum { PAGE_ITEMS = 2048, NS_PER_MS = 1000000 };

/* A page has whole entries, so that an index says where the next one begins. */
static void put_changes(const struct lease_journal *j, uint64_t after_index, struct buf *out)
{
    size_t first = lease_journal_seek(j, after_index), end = j->count;

    if (end - first > PAGE_ITEMS)
        end = lease_journal_seek(j, lease_journal_at(j, first + PAGE_ITEMS - 1)->index);
    for (size_t i = first; i < end; i++)
        lease_journal_put(j, lease_journal_at(j, i), PB_LEASES_RESPONSE__CHANGES, out);
    pb_put_bool(out, PB_LEASES_RESPONSE__MORE, end < j->count);
    if (j->count > 0)
        pb_put_u64(out, PB_LEASES_RESPONSE__LAST_INDEX, lease_journal_at(j, j->count - 1)->index);
}

static void put_leases(const struct lease_table *t, uint64_t from, struct buf *out)
{
    struct omap_iter it = omap_seek(&t->by_id, from);
    uint64_t id;
    void *item;

    for (size_t count = 0; omap_next(&it, &id, &item); count++) {
        const struct lease *l = item;

        if (count == PAGE_ITEMS) {
            pb_put_u64(out, PB_LEASES_RESPONSE__LIST_FROM, id);
            return;
        }
        if (!v2_lease_is(l->id))
            lease_change_put(
                out, PB_LEASES_RESPONSE__LEASES,
                &(struct lease_change){.kind = LEASE_LISTED, .id = l->client_id, .ttl = l->ttl});
    }
}

void lease_history_respond(struct kv *kv, const struct kv_header *header, uint64_t leader_process,
                           struct bytes request, struct buf *out)
{
    const struct lease_table *t = kv_leases(kv);
    uint64_t list_from = pb_find_u64(request, PB_LEASES_REQUEST__LIST_FROM);
    struct kv_state state;

    kv_get_state(kv, &state);
    kv_put_header(out, header, state.revision);
    pb_put_u64(out, PB_LEASES_RESPONSE__INDEX, state.applied_index);
    pb_put_u64(out, PB_LEASES_RESPONSE__LEADER_PROCESS, leader_process);
    pb_put_u64(out, PB_LEASES_RESPONSE__LOADED_INDEX, t->loaded_index);
    pb_put_u64(out, PB_LEASES_RESPONSE__SEQUENCE, lease_table_sequence(t));
    pb_put_u64(out, PB_LEASES_RESPONSE__DIGEST, t->digest);
    pb_put_i64(out, PB_LEASES_RESPONSE__NOW_MS,
               (int64_t)(loop_clock_ns() / NS_PER_MS) + t->journal.offset_ms);
    lease_journal_put(&t->journal, &t->journal.start, PB_LEASES_RESPONSE__START, out);
    pb_put_u64(out, PB_LEASES_RESPONSE__START_SEQUENCE, t->journal.start_sequence);
    put_changes(&t->journal, pb_find_u64(request, PB_LEASES_REQUEST__AFTER_INDEX), out);
    if (list_from != 0)
        put_leases(t, list_from, out);
}
