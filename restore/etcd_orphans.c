/* Reads the log once, and notes for each imported lease which keys were put after its grant. */
#include "restore/etcd_orphans.h"

#include <stdlib.h>
#include <xxhash.h>

#include "lib/etcd/fields.h"
#include "lib/util/hmap.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "restore/etcd_entry.h"
#include "restore/etcd_log.h"
#include "stored/kv/kv.h"
#include "stored/lease_table/lease_table.h"

/* An imported lease that has keys. */
struct grant {
    const struct lease *lease; /* NULL: the log has its end, but not its grant */
    uint64_t index;            /* of its entry */
    struct hmap put;           /* hashes of keys */
    bool has_ended;            /* after the database, so later entries are about another lease */
    bool has_orphan;
};

struct scan {
    struct kv *kv;
    uint64_t index;     /* of the entry that is being read */
    struct hmap grants; /* by ID */
};

static void grant_free(struct grant *g)
{
    if (g != NULL)
        hmap_fini(&g->put);
    free(g);
}

static void note_put(void *user, struct bytes request)
{
    struct scan *s = user;
    struct grant *g = hmap_get(&s->grants, pb_find_u64(request, PB_PUT_REQUEST__LEASE));
    struct bytes key = pb_find_bytes(request, PB_PUT_REQUEST__KEY);

    if (g != NULL && !g->has_ended)
        hmap_put(&g->put, XXH3_64bits(key.data, key.len), g);
}

/* A repeated grant has failed. */
static struct grant *note_grant(struct scan *s, uint64_t id)
{
    const struct lease *l = lease_table_find_client(kv_leases(s->kv), (int64_t)id);
    struct grant *g = hmap_get(&s->grants, id);

    if (g == NULL && l != NULL && l->keys.count > 0) {
        g = xcalloc(1, sizeof(*g));
        g->lease = l;
        g->index = s->index;
        hmap_put(&s->grants, id, g);
    }
    return g;
}

static void note_revocation(struct scan *s, uint64_t id, bool is_in_database)
{
    struct grant *g = hmap_get(&s->grants, id);

    if (is_in_database) {
        grant_free(hmap_remove(&s->grants, id));
        return;
    }
    if (g == NULL && (g = note_grant(s, id)) != NULL)
        g->lease = NULL;
    if (g != NULL)
        g->has_ended = true;
}

static bool check_key(void *user, struct bytes key)
{
    struct grant *g = user;

    g->has_orphan = hmap_get(&g->put, XXH3_64bits(key.data, key.len)) == NULL;
    return !g->has_orphan;
}

/* The entries after `index` count too, because etcd 3.4 can store a lease ahead of that. */
void etcd_orphans_find(const struct etcd_log *log, uint64_t index, struct kv *kv,
                       struct hmap *ret_ids)
{
    struct scan s = {.kv = kv};
    uint64_t id;
    void *item;

    for (size_t i = 0; i < log->count; i++) {
        const struct etcd_entry *e = &log->entries[i];
        struct bytes request;

        if (!etcd_entry_may_change_v3(e))
            continue;
        s.index = e->index;
        etcd_entry_each_put(e, note_put, &s);
        request = pb_find_bytes(e->data, PB_RAFT_REQUEST__LEASE_GRANT);
        if (request.len > 0)
            note_grant(&s, pb_find_u64(request, PB_LEASE_GRANT_REQUEST__ID));
        request = pb_find_bytes(e->data, PB_RAFT_REQUEST__LEASE_REVOKE);
        if (request.len > 0)
            note_revocation(&s, pb_find_u64(request, PB_LEASE_REVOKE_REQUEST__ID),
                            e->index <= index);
    }
    for (size_t at = 0; hmap_next(&s.grants, &at, &id, &item);) {
        struct grant *g = item;

        if (g->lease != NULL)
            lease_keys_each(&g->lease->keys, check_key, g);
        if (g->has_orphan)
            hmap_put(ret_ids, id, (void *)(uintptr_t)g->index);
        grant_free(g);
    }
    hmap_fini(&s.grants);
}
