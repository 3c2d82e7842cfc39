/* See kv_usage.h. Bytes are those that the quota counts, so nothing is read from the engine. */
#include "stored/kv/read/kv_usage.h"

#include <inttypes.h>
#include <stdlib.h>

#include "lib/util/containers/heavy_hitters.h"
#include "lib/util/cluster/key_prefix.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv_internal.h"
#include "stored/v2/v2_walk.h"

enum column { BYTES, HISTORY_BYTES, KEYS };
enum { ROWS_PER_COLUMN = 50, VERSIONS_PER_BATCH = 64 };

struct kv_usage {
    struct kv *kv;
    struct kv_pin pin;
    struct buf next_key;
    struct kv_revision next; /* next_key's versions below it have been counted */
    bool has_read_index;
    struct v2_walk tree;
    uint64_t total[HITTER_COLUMNS];
    struct heavy_hitters prefixes;
};

static void add(struct kv_usage *u, struct bytes name, const uint64_t counts[HITTER_COLUMNS])
{
    for (size_t column = 0; column < HITTER_COLUMNS; column++)
        u->total[column] += counts[column];
    heavy_hitters_add(&u->prefixes, name, counts);
}

struct kv_usage *kv_usage_new(struct kv *kv)
{
    struct kv_usage *u = xcalloc(1, sizeof(*u));
    uint64_t event_bytes = kv_v2_used_bytes(kv) - v2_store_bytes(&kv->v2);

    u->kv = kv;
    u->pin.revision = kv_settled_revision(kv);
    list_push_back(&kv->pins, &u->pin.node);
    v2_walk_init(&u->tree, kv->v2.root, BYTES_EMPTY, &kv->v2.garbage);
    if (event_bytes > 0)
        add(u, BYTES_LIT("(v2 event history)"), (uint64_t[HITTER_COLUMNS]){[BYTES] = event_bytes});
    return u;
}

void kv_usage_free(struct kv_usage *u)
{
    if (u == NULL)
        return;
    list_remove(&u->pin.node);
    kv_compact_wake(u->kv);
    v2_walk_fini(&u->tree);
    buf_fini(&u->next_key);
    free(u);
}

/* Counts one batch of a key's versions, because a key may have millions. Returns their number.
 * next.main is 0 afterwards if that was the last batch. */
static size_t count_versions(struct kv_usage *u, const struct kv_entry *e)
{
    struct kv_cell versions[VERSIONS_PER_BATCH];
    uint64_t counts[HITTER_COLUMNS] = {0};
    size_t count = kv_entry_versions(e, MAX(u->next.main, 1), u->next.sub, u->pin.revision,
                                     versions, ARRAY_LEN(versions));
    struct kv_version live = {0};

    (void)kv_entry_at(e, u->pin.revision, &live);
    for (size_t i = 0; i < count; i++) {
        if (versions[i].size == KV_CELL_DELETED)
            continue;
        counts[BYTES] += versions[i].size;
        if (versions[i].main == live.main)
            counts[KEYS] = 1;
        else
            counts[HISTORY_BYTES] += versions[i].size;
    }
    if (counts[BYTES] > 0)
        add(u, key_prefix(kv_entry_key(e)), counts);
    u->next = (struct kv_revision){0};
    if (count == ARRAY_LEN(versions))
        u->next = (struct kv_revision){versions[count - 1].main, versions[count - 1].sub + 1};
    return count;
}

static void step_index(struct kv_usage *u, size_t max_items)
{
    const struct kv_entry *e;
    struct kv_index_iter it;

    kv_index_seek(&u->kv->index, buf_bytes(&u->next_key), &it);
    e = kv_index_iter_get(&it);
    if (e != NULL && !bytes_eq(kv_entry_key(e), buf_bytes(&u->next_key)))
        u->next = (struct kv_revision){0}; /* A compaction has removed that key. */
    for (size_t items = 0; e != NULL && items < max_items; e = kv_index_iter_get(&it)) {
        items += 1 + count_versions(u, e);
        if (u->next.main == 0)
            kv_index_iter_next_with_history(&it);
    }
    u->has_read_index = e == NULL;
    buf_clear(&u->next_key);
    if (e != NULL)
        buf_append_bytes(&u->next_key, kv_entry_key(e));
}

static void count_node(struct kv_usage *u, const struct v2_node *n)
{
    struct key_prefix_room room;

    add(u, key_prefix_of_v2(buf_bytes(&u->tree.path), n->is_dir, &room),
        (uint64_t[HITTER_COLUMNS]){[BYTES] = v2_node_bytes(n), [KEYS] = !n->is_dir});
}

static bool step_tree(struct kv_usage *u, size_t max_items)
{
    for (size_t items = 0; items < max_items; items++) {
        const struct v2_node *n;
        enum v2_step step = v2_walk_next(&u->tree, &n);

        if (step == V2_STEP_END)
            return false;
        if (step == V2_STEP_NODE && n != u->tree.top)
            count_node(u, n);
    }
    return true;
}

bool kv_usage_step(struct kv_usage *u, size_t max_items)
{
    if (u->has_read_index)
        return step_tree(u, max_items);
    step_index(u, max_items);
    return true;
}

static void put_counts(struct buf *out, const uint64_t counts[HITTER_COLUMNS])
{
    buf_appendf(out, ",\"keys\":%" PRIu64 ",\"bytes\":%" PRIu64 ",\"history_bytes\":%" PRIu64,
                counts[KEYS], counts[BYTES], counts[HISTORY_BYTES]);
}

void kv_usage_put_json(const struct kv_usage *u, struct buf *out)
{
    const struct hitter *rows[HITTERS_MAX];
    size_t count = heavy_hitters_top(&u->prefixes, ROWS_PER_COLUMN, rows);

    buf_appendf(out, "{\"revision\":\"%" PRId64 "\"", u->pin.revision);
    put_counts(out, u->total);
    buf_appendf(out, ",\"exact\":%s,\"prefixes\":[", u->prefixes.has_dropped ? "false" : "true");
    for (size_t i = 0; i < count; i++) {
        buf_appendf(out, "%s{\"name\":", i > 0 ? "," : "");
        key_put_json(out, hitter_name(rows[i]));
        put_counts(out, rows[i]->counts);
        buf_append_u8(out, '}');
    }
    buf_appendf(out, "]}\n");
}
