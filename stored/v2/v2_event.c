#include "stored/v2/v2_event.h"

#include <stdlib.h>
#include <string.h>

#include "lib/util/xmalloc.h"
#include "stored/v2/v2_page.h"

const char *v2_action_name(enum v2_action action)
{
    static const char *const names[V2_ACTION_COUNT] = {
        [V2_GET] = "get",
        [V2_SET] = "set",
        [V2_CREATE] = "create",
        [V2_UPDATE] = "update",
        [V2_COMPARE_AND_SWAP] = "compareAndSwap",
        [V2_DELETE] = "delete",
        [V2_COMPARE_AND_DELETE] = "compareAndDelete",
        [V2_EXPIRE] = "expire",
    };

    return names[action];
}

void v2_event_fini(struct v2_event *e, struct v2_garbage *g)
{
    v2_node_unref(e->node, g);
    v2_node_unref(e->prev, g);
    v2_name_unref(e->path);
}

void v2_history_fini(struct v2_history *h, struct v2_garbage *g)
{
    for (size_t i = 0; i < h->count; i++)
        v2_event_fini(&h->events[(h->first + i) % V2_HISTORY_EVENTS], g);
    free(h->events);
    *h = (struct v2_history){0};
}

static uint64_t value_bytes(const struct v2_event *e)
{
    return v2_node_value(e->node).len + (e->prev != NULL ? v2_node_value(e->prev).len : 0);
}

void v2_history_add(struct v2_history *h, struct v2_event *e, struct v2_garbage *g)
{
    if (h->events == NULL)
        h->events = xcalloc(V2_HISTORY_EVENTS, sizeof(h->events[0]));
    if (h->count == V2_HISTORY_EVENTS) {
        h->value_bytes -= value_bytes(&h->events[h->first]);
        v2_event_fini(&h->events[h->first], g);
        h->first = (h->first + 1) % V2_HISTORY_EVENTS;
        h->count--;
    }
    h->value_bytes += value_bytes(e);
    h->events[(h->first + h->count++) % V2_HISTORY_EVENTS] = *e;
}

uint64_t v2_history_oldest(const struct v2_history *h)
{
    return h->count < V2_HISTORY_EVENTS ? 1 : v2_history_at(h, 0)->index;
}

/* ---- who hears of it ---- */

/* path is `of` or lies below it. */
static bool is_at_or_below(struct bytes path, struct bytes of)
{
    if (of.len == 1)
        return true; /* the root */
    return path.len >= of.len && memcmp(path.data, of.data, of.len) == 0 &&
           (path.len == of.len || path.data[of.len] == '/');
}

/* A name between the directory and the node begins with an underscore. */
static bool is_hidden_from(struct bytes path, struct bytes dir)
{
    size_t from = dir.len == 1 ? 0 : dir.len;

    return memmem(path.data + from, path.len - from, "/_", 2) != NULL;
}

static bool concerns(const struct v2_event *e, struct bytes path, bool recursive, bool hidden_too)
{
    struct bytes there = v2_event_path(e);

    if (e->is_refresh)
        return false;
    if (bytes_eq(there, path))
        return true;
    if (recursive && is_at_or_below(there, path) && (hidden_too || !is_hidden_from(there, path)))
        return true;
    return v2_action_removes(e->action) && e->node->is_dir && is_at_or_below(path, there);
}

/* rest: "" or "/a/b", below the directory */
static bool has_node(const struct v2_node *dir, struct bytes rest)
{
    while (dir != NULL && rest.len > 0) {
        const uint8_t *slash = memchr(rest.data + 1, '/', rest.len - 1);
        size_t len = slash != NULL ? (size_t)(slash - rest.data) : rest.len;

        dir = dir->is_dir ? v2_map_get(&dir->children.map, bytes_of(rest.data + 1, len - 1)) : NULL;
        rest = bytes_of(rest.data + len, rest.len - len);
    }
    return dir != NULL;
}

bool v2_event_is_for(const struct v2_event *e, struct bytes path, bool recursive)
{
    struct bytes there = v2_event_path(e);

    if (!concerns(e, path, recursive, false))
        return false;
    return e->removed == NULL || path.len <= there.len ||
           has_node(e->removed, bytes_of(path.data + there.len, path.len - there.len));
}

/* In the past etcd hides nothing. */
const struct v2_event *v2_history_find(const struct v2_history *h, struct bytes path,
                                       bool recursive, uint64_t since)
{
    for (size_t i = 0; i < h->count; i++) {
        const struct v2_event *e = v2_history_at(h, i);

        if (e->index >= since && concerns(e, path, recursive, true))
            return e;
    }
    return NULL;
}
