/*
 * Continues a v2 store that was migrated from etcd. It expires the nodes that etcd would have
 * expired, and converts the remaining expiration times to leases.
 */
#include "stored/v2/v2_store_internal.h"

#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/lease_table/lease_table.h"
#include "stored/lease_table/v2_lease.h"
#include "stored/v2/v2_page.h"

struct timed {
    struct buf path;
    int64_t expires_ns, lease;
};

struct timed_list {
    struct timed *items;
    size_t count, cap;
};

static void list_timed(const struct v2_node *n, struct buf *path, struct timed_list *ret)
{
    struct v2_map_iter it;
    const struct v2_node *child;
    size_t len = path->len;

    if (n->expiry != NULL) {
        struct timed t = {BUF_INIT, n->expiry->expires_ns, n->expiry->lease};

        buf_append_bytes(&t.path, buf_bytes(path));
        if (ret->count == ret->cap) {
            ret->cap = ret->cap * 2 + 64;
            ret->items = xreallocarray(ret->items, ret->cap, sizeof(ret->items[0]));
        }
        ret->items[ret->count++] = t;
    }
    if (!n->is_dir || n->children.timed == 0)
        return;
    v2_map_first(&n->children.map, &it);
    while ((child = v2_map_iter_next(&it)) != NULL) {
        buf_append_u8(path, '/');
        buf_append_bytes(path, v2_node_name(child));
        list_timed(child, path, ret);
        path->len = len;
    }
}

static struct timed_list find_timed(const struct v2_store *s)
{
    CLEANUP(buf_fini) struct buf path = BUF_INIT;
    struct timed_list list = {0};

    list_timed(s->root, &path, &list);
    return list;
}

static void timed_list_fini(struct timed_list *l)
{
    for (size_t i = 0; i < l->count; i++)
        buf_fini(&l->items[i].path);
    free(l->items);
}

static int compare_timed(const void *a, const void *b)
{
    const struct timed *left = a, *right = b;
    int r = (left->expires_ns > right->expires_ns) - (left->expires_ns < right->expires_ns);

    return r != 0 ? r : bytes_cmp(buf_bytes(&left->path), buf_bytes(&right->path));
}

int64_t v2_store_expire_before(struct v2_store *s, int64_t unix_ns)
{
    struct timed_list list = find_timed(s);
    int64_t next_ns;
    size_t i = 0;

    if (list.count > 0)
        qsort(list.items, list.count, sizeof(list.items[0]), compare_timed);
    for (; i < list.count && list.items[i].expires_ns <= unix_ns; i++)
        v2_store_expire(s, buf_bytes(&list.items[i].path), list.items[i].lease);
    next_ns = i < list.count ? list.items[i].expires_ns : INT64_MAX;
    timed_list_fini(&list);
    return next_ns;
}

static void set_index(struct v2_store *s, uint64_t index)
{
    s->index = index;
    wire_put_u8(&s->ops, OP_GO_ON);
    wire_put_u32(&s->ops, sizeof(index));
    wire_put_u64(&s->ops, index);
}

void v2_store_go_on(struct v2_store *s, uint64_t index)
{
    if (index > s->index)
        set_index(s, index);
}

/* Each member has counted the TTL from the moment of its own migration. The leader's time replaces that. */
static uint64_t ttl_left_s(const struct v2_store *s, const struct timed *t, int64_t now_ns)
{
    const struct lease *old = s->leases != NULL ? lease_table_find(s->leases, t->lease) : NULL;

    if (now_ns == 0 || t->expires_ns < 0)
        return old != NULL ? (uint64_t)old->ttl : 0;
    if (t->expires_ns <= now_ns)
        return 0;
    return (uint64_t)MIN((t->expires_ns - now_ns - 1) / 1000000000 + 1, LEASE_TTL_MAX_S);
}

/* The node gets the lease that belongs to the next index. */
static void renew_lease(struct v2_store *s, const struct timed *t, int64_t now_ns)
{
    uint64_t ttl_s = ttl_left_s(s, t, now_ns);
    struct v2_expiry expiry = {.lease = v2_lease_id(++s->index), .expires_ns = t->expires_ns};
    struct v2_node **slot;
    struct trail trail;

    v2_store_end_lease(s, t->lease);
    v2_store_walk(s, buf_bytes(&t->path), 0, &trail);
    slot = v2_map_own(&trail.dirs[trail.count - 1]->children.map, trail.name, &s->garbage);
    v2_node_set_expiry(v2_node_own(slot, &s->garbage), &expiry);
    v2_store_grant_lease(s, buf_bytes(&t->path), expiry.lease, ttl_s);
}

static void settle(struct v2_store *s, int64_t now_ns)
{
    struct timed_list list = find_timed(s);

    s->change_count++; /* The next checkpoint must not refer to the nodes and events stored so far. */
    for (size_t i = 0; i < list.count; i++)
        renew_lease(s, &list.items[i], now_ns);
    timed_list_fini(&list);
    v2_store_fill_history(s, V2_FILLER_PATH);
}

void v2_store_begin(struct v2_store *s, uint64_t index, int64_t now_ns)
{
    bool is_taken_over = s->index != V2_FIRST_INDEX;

    if (s->begun)
        return;
    if (is_taken_over && index != 0 && s->root->children.count == 0)
        set_index(s, index);
    wire_put_u8(&s->ops, OP_BEGIN);
    if (is_taken_over)
        settle(s, now_ns);
    s->begun = true;
    s->migrated = is_taken_over;
}

bool v2_store_is_migrated(const struct v2_store *s)
{
    return s->begun ? s->migrated : s->index != V2_FIRST_INDEX;
}

/* A client can refresh only a key that exists. */
bool v2_event_is_filler(const struct v2_event *e)
{
    return e->action == V2_SET && e->is_refresh && e->prev == NULL &&
           bytes_eq(v2_event_path(e), V2_FILLER_PATH);
}

bool v2_store_is_in_use(const struct v2_store *s)
{
    return s->root->children.count > 0 || s->auth.enabled ||
           (s->history.count > 0 &&
            !v2_event_is_filler(v2_history_at(&s->history, s->history.count - 1)));
}
