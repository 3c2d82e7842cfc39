#include "stored/lease_table/lease_view.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

enum { ENCODE_AT_ONCE = 64 };

void lease_view_init(struct lease_view *v, struct lease_table *t)
{
    *v = (struct lease_view){
        .table = t,
        .clock_ms = t->clock_ms,
        .granted = t->granted,
        .keeper_term = t->keeper_term,
        .keeper_id = t->keeper_id,
        .left = lease_table_count(t),
        .saved = OMAP_INIT,
    };
    list_push_back(&t->views, &v->node);
}

void lease_view_fini(struct lease_view *v)
{
    struct omap_iter it = omap_seek(&v->saved, 0);
    uint64_t id;
    void *record;

    if (v->table == NULL)
        return;
    while (omap_next(&it, &id, &record))
        free(record);
    omap_fini(&v->saved);
    list_remove(&v->node);
    v->table = NULL;
}

static struct lease_record record_of(const struct lease *l)
{
    return (struct lease_record){l->id, l->ttl, l->number, l->deadline_ms, l->client_id};
}

void lease_views_save_in_all(struct lease_table *t, const struct lease *l)
{
    LIST_FOREACH(it, &t->views) {
        struct lease_view *v = LIST_ENTRY(it, struct lease_view, node);
        struct lease_record *record;

        if (v->left == 0 || (uint64_t)l->id < v->next_id || l->number > v->granted ||
            omap_get(&v->saved, (uint64_t)l->id) != NULL)
            continue;
        record = xmalloc(sizeof(*record));
        *record = record_of(l);
        omap_add(&v->saved, (uint64_t)l->id, record);
    }
}

void lease_views_note_detach(struct lease_table *t, const struct lease *l, struct bytes key)
{
    LIST_FOREACH(it, &t->views) {
        struct lease_view *v = LIST_ENTRY(it, struct lease_view, node);

        if (v->on_detach != NULL && l->number <= v->granted)
            v->on_detach(v, l, key);
    }
}

/* Two ordered lists become one: where both have an id, the saved one is of then. */
size_t lease_view_read(struct lease_view *v, struct lease_record *ret, size_t max)
{
    struct omap_iter leases = omap_seek(&v->table->by_id, v->next_id);
    struct omap_iter saved = omap_seek(&v->saved, v->next_id);
    uint64_t lease_id = 0, saved_id = 0;
    void *lease, *record;
    bool has_lease = omap_next(&leases, &lease_id, &lease);
    bool has_saved = omap_next(&saved, &saved_id, &record);
    size_t count = 0;

    for (size_t looked = 0; looked < max && v->left > 0; looked++) {
        bool is_saved = has_saved && (!has_lease || saved_id <= lease_id);
        uint64_t id = is_saved ? saved_id : lease_id;

        assert(has_saved || has_lease);
        if (is_saved || ((struct lease *)lease)->number <= v->granted) {
            ret[count++] = is_saved ? *(struct lease_record *)record : record_of(lease);
            v->left--;
        }
        if (has_lease && lease_id == id)
            has_lease = omap_next(&leases, &lease_id, &lease);
        if (is_saved)
            has_saved = omap_next(&saved, &saved_id, &record);
        v->next_id = id + 1;
    }
    return count;
}

void lease_put_ids(struct buf *b, int64_t id, int64_t client_id)
{
    if (lease_is_alias(id)) {
        wire_put_i64(b, 0);
        wire_put_i64(b, client_id);
    }
    wire_put_i64(b, id);
}

void lease_view_encode_head(const struct lease_view *v, struct buf *b)
{
    wire_put_u64(b, v->clock_ms);
    wire_put_u64(b, v->granted);
    wire_put_u64(b, v->keeper_term);
    wire_put_u64(b, v->keeper_id);
    wire_put_u64(b, v->left);
}

void lease_view_encode_leases(struct lease_view *v, size_t max, struct buf *b)
{
    struct lease_record records[ENCODE_AT_ONCE];

    while (max > 0 && v->left > 0) {
        size_t some = MIN(max, (size_t)ENCODE_AT_ONCE);
        size_t count = lease_view_read(v, records, some);

        max -= some;
        for (size_t i = 0; i < count; i++) {
            lease_put_ids(b, records[i].id, records[i].client_id);
            wire_put_i64(b, records[i].ttl);
            wire_put_u64(b, records[i].number);
            wire_put_u64(b, records[i].deadline_ms);
        }
    }
}
