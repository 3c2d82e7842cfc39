/* Replays the records into an index of its own, and compares each with its key's previous state. */
#include "stored/kv/kv_lineage.h"

#include <inttypes.h>

#include "lib/util/buf.h"
#include "lib/util/go_text.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv_internal.h"

enum { KEY_BYTES_SHOWN = 80 };

void kv_lineage_init(struct kv_lineage *l, int64_t compact_revision)
{
    *l = (struct kv_lineage){.compact_revision = compact_revision};
    kv_index_init(&l->keys);
}

void kv_lineage_fini(struct kv_lineage *l)
{
    kv_index_fini(&l->keys);
}

static const char *find_problem(const struct kv_lineage *l, int64_t main, uint32_t sub,
                                const struct kv_record *record)
{
    const struct kv_entry *previous = kv_index_find(&l->keys, record->key);

    if (sub != (main == l->main ? l->sub + 1 : 0))
        return "an earlier change of the same revision is missing";
    if (previous == NULL || !kv_entry_is_live(previous))
        return !record->is_delete && record->create_revision == main && record->version == 1
                   ? NULL
                   : "its previous version is missing";
    if (record->is_delete)
        return NULL;
    if (record->create_revision != previous->create_revision)
        return "the deletion of its previous version is missing";
    return record->version == previous->version + 1
               ? NULL
               : "its version does not follow the previous one";
}

char *kv_lineage_take(struct kv_lineage *l, int64_t main, uint32_t sub,
                      const struct kv_record *record)
{
    const char *problem = main > l->compact_revision ? find_problem(l, main, sub, record) : NULL;
    CLEANUP(buf_fini) struct buf key = BUF_INIT;

    if (record->is_delete)
        kv_index_replay_delete(&l->keys, record->key, main, sub);
    else
        kv_index_put(&l->keys, &(struct kv_put_args){.key = record->key,
                                                     .main = main,
                                                     .sub = sub,
                                                     .create_revision = record->create_revision,
                                                     .version = record->version});
    l->main = main;
    l->sub = sub;
    if (problem == NULL)
        return NULL;
    go_text_json(&key, bytes_of(record->key.data, MIN(record->key.len, (size_t)KEY_BYTES_SHOWN)));
    return xasprintf("key %.*s at revision %" PRId64 ": %s", (int)key.len, (const char *)key.data,
                     main, problem);
}
