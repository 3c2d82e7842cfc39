/*
 * The leases as they were at one moment, read in slices while entries go on changing them: for what
 * is written or sent as of one index. A lease that changes or ends before it was read is copied
 * first, so a view costs what changes during its life, not what there is. Later grants have higher
 * numbers.
 *
 * Loop thread. Freed before the table.
 */
#ifndef CONCLAVE_STORED_LEASE_VIEW_H
#define CONCLAVE_STORED_LEASE_VIEW_H

#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"
#include "lib/util/containers/omap.h"
#include "stored/lease_table/lease_table.h"

struct lease_record {
    int64_t id, ttl;
    uint64_t number, deadline_ms; /* as in struct lease */
    int64_t client_id;
};

struct lease_view {
    struct list node;
    const struct lease_table *table;
    uint64_t clock_ms, granted, keeper_term, keeper_id; /* of the table then */
    size_t left;                                        /* leases not read yet */
    uint64_t next_id;                                   /* all below were read */
    struct omap saved;                                  /* of struct lease_record */
    /* The owner's, optional: a lease of the view is about to lose this key, or all if it is empty. */
    void (*on_detach)(struct lease_view *v, const struct lease *l, struct bytes key);
};

void lease_view_init(struct lease_view *v, struct lease_table *t);
void lease_view_fini(struct lease_view *v); /* also when it is all zero, and twice */

/* The next leases in order of ids (unsigned), at most max, perhaps none although some are left: it
 * looks at no more than max. */
size_t lease_view_read(struct lease_view *v, struct lease_record *ret, size_t max);

/* On disk, an alias follows a zero and the client's ID. */
void lease_put_ids(struct buf *b, int64_t id, int64_t client_id);
/* For lease_table_load_head, before anything was read, and lease_table_load_leases. */
void lease_view_encode_head(const struct lease_view *v, struct buf *b);
void lease_view_encode_leases(struct lease_view *v, size_t max, struct buf *b);

/* The table's part: this lease is about to change or to end. */
void lease_views_save_in_all(struct lease_table *t, const struct lease *l);
static inline void lease_views_save(struct lease_table *t, const struct lease *l)
{
    if (!list_empty(&t->views))
        lease_views_save_in_all(t, l);
}
/* Calls on_detach. */
void lease_views_note_detach(struct lease_table *t, const struct lease *l, struct bytes key);

#endif
