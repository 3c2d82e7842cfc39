/* A leader's process has one history. A receipt's name has the leader, so it is seldom read. */
#include "archive/reader/join.h"

#include "lib/util/text/json_fields.h"

/* An uploader that was absent at the backup has continued a head that names those who were not.
 * That proves only the keys, so it must also have compared the backup's users and v2 keys. */
static bool vouches(const struct backup *b, const struct provenance *p, const json_t *receipt)
{
    struct predecessors ancestors = ancestors_of_json(json_object_get(receipt, "ancestors"));
    struct processes head = provenance_of_json(receipt).processes;
    bool is_compared = field_number(receipt, "revision") == b->revision &&
                       strcmp(field_text(receipt, "backup"), b->name) == 0;

    for (size_t i = 0; i < head.count && is_compared; i++)
        if (processes_have(&p->processes, head.list[i]))
            return true;
    return provenance_vouches(p, &ancestors);
}

int join_find_unproven(struct store *store, const struct timeline *t, const struct backup *b,
                       const struct provenance *p, const struct receipt **ret, struct io_error *e)
{
    *ret = NULL;
    for (size_t i = 0; i < t->segment_count && provenance_is_known(p); i++) {
        const struct segment_object *o = &t->segments[i];
        const struct receipt *first = o->first <= b->revision + 1 && o->last > b->revision
                                          ? timeline_find_receipt(t, o->name)
                                          : NULL;

        for (const struct receipt *r = first;
             r != NULL && r < t->receipts + t->receipt_count && r->key == first->key; r++) {
            json_auto_t *content = NULL;

            if (processes_have(&p->processes, r->flaws.leader))
                continue;
            if (layout_get_json(store, name_of_receipt(&t->id, r).text, &content, e) != 0 &&
                !layout_is_absent(e))
                return -1;
            if (content != NULL && !vouches(b, p, content))
                *ret = r;
        }
    }
    return 0;
}
