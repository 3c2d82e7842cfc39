/* Compares each record with its key's previous state. The order of the keys does not matter here,
 * and a hash table waits for memory less often than the index would. */
#include "stored/kv/snapshot/kv_lineage.h"

#include <assert.h>
#include <inttypes.h>

#include "lib/util/buf.h"
#include "lib/util/clock.h"
#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/kv_xxh3.h"

enum { KEY_BYTES_SHOWN = 80 };

struct key_state {
    int64_t create_revision, version; /* version 0: the key does not exist */
    uint32_t key_len;
    uint8_t key[];
};

void kv_lineage_init(struct kv_lineage *l, int64_t compact_revision)
{
    /* The seed changes no result. It keeps clients from choosing keys that share a slot. */
    *l = (struct kv_lineage){.seed = (uint64_t)clock_unix_ns(),
                             .compact_revision = compact_revision};
}

void kv_lineage_fini(struct kv_lineage *l)
{
    hmap_fini(&l->keys);
    arena_fini(&l->states);
}

/* A key whose hash is taken gets the next free number. */
static struct key_state *find_or_add(struct kv_lineage *l, struct bytes key)
{
    uint64_t hash = kv_xxh3(key, l->seed);
    struct key_state *s;

    for (; (s = hmap_get(&l->keys, hash)) != NULL; hash++)
        if (bytes_eq(bytes_of(s->key, s->key_len), key))
            return s;
    s = arena_zalloc(&l->states, MAX(offsetof(struct key_state, key) + key.len, sizeof(*s)));
    s->key_len = (uint32_t)key.len;
    memcpy(s->key, key.data, key.len);
    hmap_put(&l->keys, hash, s);
    return s;
}

static const char *find_problem(const struct kv_lineage *l, int64_t main, uint32_t sub,
                                const struct kv_record *record, const struct key_state *previous)
{
    if (sub != (main == l->main ? l->sub + 1 : 0))
        return "an earlier change of the same revision is missing";
    if (previous->version == 0)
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
    struct key_state *state = find_or_add(l, record->key);
    const char *problem =
        main > l->compact_revision ? find_problem(l, main, sub, record, state) : NULL;
    CLEANUP(buf_fini) struct buf key = BUF_INIT;

    assert(record->is_delete || record->version > 0);
    l->live_count -= state->version != 0;
    l->live_count += !record->is_delete;
    state->create_revision = record->create_revision;
    state->version = record->is_delete ? 0 : record->version;
    l->main = main;
    l->sub = sub;
    if (problem == NULL)
        return NULL;
    go_text_json(&key, bytes_of(record->key.data, MIN(record->key.len, (size_t)KEY_BYTES_SHOWN)));
    return xasprintf("key %.*s at revision %" PRId64 ": %s", (int)key.len, (const char *)key.data,
                     main, problem);
}
