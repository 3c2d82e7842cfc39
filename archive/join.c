/* A leader's process has one history. A receipt's name has the leader, so it is seldom read. */
#include "archive/join.h"

#include "lib/util/json_fields.h"
#include "lib/util/xmalloc.h"

struct receipts {
    const struct receipt **list;
    size_t count;
};

static void receipts_fini(struct receipts *r)
{
    free(r->list);
}

/* Adds those of the segments with the revision whose leader is not in the provenance. Returns whether
 * there are receipts, but none of that kind. */
static bool find_foreign(const struct timeline *t, int64_t revision, const struct provenance *p,
                         struct receipts *out)
{
    bool has_any = false;

    for (size_t i = 0; i < t->segment_count; i++) {
        const struct segment_object *o = &t->segments[i];
        const struct receipt *first =
            o->first <= revision && revision <= o->last ? timeline_find_receipt(t, o->name) : NULL;

        for (const struct receipt *r = first;
             r != NULL && r < t->receipts + t->receipt_count && r->key == first->key; r++) {
            has_any = true;
            if (!processes_have(&p->processes, r->flaws.leader))
                APPEND(out->list, out->count) = r;
        }
    }
    return has_any && out->count == 0;
}

int join_find_doubt(struct store *store, const struct timeline *t, const struct backup *b,
                    const struct provenance *p, const struct receipt **ret, struct io_error *e)
{
    CLEANUP(receipts_fini) struct receipts last = {0}, next = {0};
    bool is_archived;

    *ret = NULL;
    if (!provenance_is_known(p))
        return 0;
    is_archived = find_foreign(t, b->revision, p, &last);
    find_foreign(t, b->revision + 1, p, &next);
    for (size_t i = 0; i < next.count && *ret == NULL; i++) {
        json_auto_t *content = NULL;
        struct predecessors ancestors;

        if (layout_get_json(store, name_of_receipt(&t->id, next.list[i]).text, &content, e) != 0) {
            if (!layout_is_absent(e))
                return -1;
            continue;
        }
        ancestors = ancestors_of_json(json_object_get(content, "ancestors"));
        /* An uploader that continues the segment with the backup's revision has compared that. */
        if (!provenance_vouches(p, &ancestors) &&
            !(is_archived && field_number(content, "base") < b->revision))
            *ret = next.list[i];
    }
    return 0;
}
