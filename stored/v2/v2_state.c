/*
 * The head: index, phase, how many nodes and events follow, users and roles. Then the nodes but the root, depth
 * first, each with its depth; then the events, oldest first.
 */
#include "stored/v2/v2_state.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/v2/v2_page.h"

/* All but the first mean that the store has begun. */
enum { PHASE_NEW, PHASE_BEGUN, PHASE_MIGRATED, PHASE_MIGRATED_JSON_OFF };
/* So in PHASE_NEW, json_off is written as a first event: a filler with this value. It is dropped
 * with all other events when the store begins, and members compare no events before that. */
#define JSON_OFF_MARK BYTES_LIT("json-off")
enum { NODE_DIR = 1, NODE_TIMED = 2, NODE_FLAGS = 3 };
enum { EVENT_REFRESH = 1, EVENT_PREV = 2, EVENT_FLAGS = 3 };

/* ---- writing ---- */

static bool has_mark_event(const struct v2_state *w)
{
    return w->json_off && !w->begun;
}

void v2_state_begin(struct v2_state *w, struct v2_store *s)
{
    *w = (struct v2_state){.garbage = &s->garbage,
                           .index = s->index,
                           .begun = s->begun,
                           .migrated = s->migrated,
                           .json_off = s->json_off,
                           .has_auth = s->auth.used,
                           .node_count = s->root->children.count};
    v2_walk_init(&w->walk, s->root, BYTES_EMPTY, &s->garbage);
    /* The mark displaces the oldest event of a full history. */
    for (size_t i = has_mark_event(w) && s->history.count == V2_HISTORY_EVENTS;
         i < s->history.count; i++) {
        struct v2_event e = *v2_history_at(&s->history, i);

        v2_name_ref(e.path);
        v2_node_ref(e.node);
        if (e.prev != NULL)
            v2_node_ref(e.prev);
        v2_history_add(&w->history, &e, w->garbage);
    }
    v2_auth_encode(&s->auth, &w->auth);
}

void v2_state_fini(struct v2_state *w)
{
    if (w->garbage == NULL)
        return;
    v2_walk_fini(&w->walk);
    v2_history_fini(&w->history, w->garbage);
    buf_fini(&w->auth);
    w->garbage = NULL;
}

bool v2_state_is_unused(const struct v2_state *w)
{
    return w->node_count == 0 && w->history.count == 0 && !w->has_auth;
}

bool v2_state_is_blank(const struct v2_state *w)
{
    return !w->begun && w->index == V2_FIRST_INDEX && v2_state_is_unused(w);
}

void v2_state_omit_unsettled(struct v2_state *w)
{
    w->migrated = w->json_off = false;
    if (w->begun)
        return;
    v2_history_fini(&w->history, w->garbage);
    w->omits_leases = true;
    if (w->node_count == 0)
        w->index = V2_FIRST_INDEX;
}

void v2_state_rewind(struct v2_state *w)
{
    v2_walk_rewind(&w->walk);
    w->event_at = 0;
    w->nodes_done = w->mark_done = false;
}

static uint8_t phase_of(const struct v2_state *w)
{
    if (!w->begun)
        return PHASE_NEW;
    return w->json_off ? PHASE_MIGRATED_JSON_OFF : w->migrated ? PHASE_MIGRATED : PHASE_BEGUN;
}

void v2_state_head(const struct v2_state *w, struct buf *b)
{
    wire_put_u64(b, w->index);
    wire_put_u8(b, phase_of(w));
    wire_put_u64(b, w->node_count);
    wire_put_u32(b, (uint32_t)w->history.count + has_mark_event(w));
    wire_put_bytes(b, buf_bytes(&w->auth));
}

static void put_node(struct buf *b, const struct v2_node *n, bool omits_lease)
{
    wire_put_u8(b, (uint8_t)((n->is_dir ? NODE_DIR : 0) | (n->expiry != NULL ? NODE_TIMED : 0)));
    wire_put_u64(b, n->created);
    wire_put_u64(b, n->modified);
    if (n->expiry != NULL) {
        wire_put_i64(b, omits_lease ? 0 : n->expiry->lease);
        wire_put_i64(b, n->expiry->expires_ns);
    }
    if (!n->is_dir)
        wire_put_bytes(b, v2_node_value(n));
}

static void put_event(struct buf *b, const struct v2_event *e)
{
    wire_put_u8(b, (uint8_t)e->action);
    wire_put_u8(
        b, (uint8_t)((e->is_refresh ? EVENT_REFRESH : 0) | (e->prev != NULL ? EVENT_PREV : 0)));
    wire_put_u64(b, e->index);
    wire_put_u64(b, e->created);
    wire_put_bytes(b, v2_event_path(e));
    put_node(b, e->node, false);
    if (e->prev != NULL)
        put_node(b, e->prev, false);
}

static void put_mark_event(const struct v2_state *w, struct buf *b)
{
    uint64_t index = w->history.count > 0 ? v2_history_at(&w->history, 0)->index : w->index;

    wire_put_u8(b, V2_SET);
    wire_put_u8(b, EVENT_REFRESH);
    wire_put_u64(b, index);
    wire_put_u64(b, index);
    wire_put_bytes(b, V2_FILLER_PATH);
    wire_put_u8(b, 0); /* as put_node, for a file */
    wire_put_u64(b, 0);
    wire_put_u64(b, 0);
    wire_put_bytes(b, JSON_OFF_MARK);
}

static void put_named_node(struct buf *b, const struct v2_node *n, size_t depth, bool omits_lease)
{
    wire_put_u16(b, (uint16_t)depth);
    wire_put_bytes(b, v2_node_name(n));
    put_node(b, n, omits_lease);
}

void v2_state_put_node(const struct v2_node *n, size_t depth, struct buf *b)
{
    put_named_node(b, n, depth, false);
}

void v2_state_put_head(uint64_t index, uint64_t node_count, struct buf *b)
{
    struct v2_state head = {.index = index, .node_count = node_count};

    v2_auth_encode(&(struct v2_auth){0}, &head.auth);
    v2_state_head(&head, b);
    buf_fini(&head.auth);
}

/* False: that was the last one. */
static bool put_next_node(struct v2_state *w, struct buf *b)
{
    const struct v2_node *n;
    enum v2_step step = v2_walk_next(&w->walk, &n);

    if (step == V2_STEP_NODE && n != w->walk.top)
        put_named_node(b, n, v2_walk_depth(&w->walk, n), w->omits_leases);
    return step != V2_STEP_END;
}

bool v2_state_next(struct v2_state *w, size_t max_bytes, struct buf *b)
{
    size_t at = b->len;

    while (!w->nodes_done && b->len - at < max_bytes)
        w->nodes_done = !put_next_node(w, b);
    if (w->nodes_done && has_mark_event(w) && !w->mark_done) {
        put_mark_event(w, b);
        w->mark_done = true;
    }
    while (w->nodes_done && w->event_at < w->history.count && b->len - at < max_bytes)
        put_event(b, v2_history_at(&w->history, w->event_at++));
    return b->len > at;
}

/* ---- reading ---- */

/* Names that are made in order lie one deeper than a request may go, and the root is one, too. */
enum { DEPTH_SLOTS = PROTO_V2_DEPTH_MAX + 3 };
#define INDEX_MAX (UINT64_MAX / 4) /* there is room for more writes than will ever be */

struct v2_loader {
    struct v2_store *store;
    uint64_t nodes_left;
    uint32_t events_left;
    struct v2_node *dirs[DEPTH_SLOTS]; /* where the next node may go: [0] is the root */
    struct v2_name *last[DEPTH_SLOTS]; /* the newest child of each; NULL: none */
    size_t depth;                      /* of the newest node that is a directory, + 1 */
    uint64_t oldest_modified;          /* of the nodes */
    bool is_untouched;                 /* The events are those of a migration, and expiries. */
};

struct v2_loader *v2_loader_new(struct v2_store *s)
{
    struct v2_loader *l = xcalloc(1, sizeof(*l));

    l->store = s;
    l->dirs[0] = s->root;
    l->depth = 1;
    l->oldest_modified = UINT64_MAX;
    return l;
}

void v2_loader_free(struct v2_loader *l)
{
    free(l);
}

int v2_loader_head(struct v2_loader *l, struct bytes head)
{
    struct wire_reader r = wire_reader(head);
    uint8_t phase;

    l->store->index = wire_get_u64(&r);
    phase = wire_get_u8(&r);
    l->store->begun = phase != PHASE_NEW;
    l->store->migrated = phase >= PHASE_MIGRATED;
    l->store->json_off = phase == PHASE_MIGRATED_JSON_OFF;
    l->nodes_left = wire_get_u64(&r);
    l->events_left = wire_get_u32(&r);
    if (v2_auth_decode(&l->store->auth, wire_get_bytes(&r)) != 0)
        return -EBADMSG;
    if (l->events_left > V2_HISTORY_EVENTS || l->store->index > INDEX_MAX)
        return -EBADMSG;
    return wire_reader_done(&r);
}

bool v2_loader_is_done(const struct v2_loader *l)
{
    return l->nodes_left == 0 && l->events_left == 0;
}

static struct v2_node *get_node(struct wire_reader *r, struct bytes name, uint64_t newest)
{
    uint8_t flags = wire_get_u8(r);
    uint64_t created = wire_get_u64(r), modified = wire_get_u64(r);
    struct v2_expiry expiry = {0};
    struct bytes value = BYTES_EMPTY;
    struct v2_node *n;

    if ((flags & NODE_TIMED) != 0) {
        expiry.lease = wire_get_i64(r);
        expiry.expires_ns = wire_get_i64(r);
    }
    if ((flags & NODE_DIR) == 0)
        value = wire_get_bytes(r);
    if (r->bad || (flags & ~NODE_FLAGS) != 0 || created > newest || modified > newest ||
        expiry.expires_ns == INT64_MIN)
        return NULL;
    n = (flags & NODE_DIR) != 0 ? v2_node_new_dir(name) : v2_node_new_file(name, value);
    n->created = created;
    n->modified = modified;
    if ((flags & NODE_TIMED) != 0)
        v2_node_set_expiry(n, &expiry);
    return n;
}

static bool is_name(struct bytes name)
{
    return name.len > 0 && memchr(name.data, '/', name.len) == NULL &&
           !bytes_eq(name, BYTES_LIT(".")) && !bytes_eq(name, BYTES_LIT(".."));
}

static int load_node(struct v2_loader *l, struct wire_reader *r)
{
    size_t depth = wire_get_u16(r);
    struct bytes name = wire_get_bytes(r);
    struct v2_name **last;
    struct v2_node *n;

    if (r->bad || depth == 0 || depth > l->depth || depth >= DEPTH_SLOTS - 1 || !is_name(name))
        return -EBADMSG;
    last = &l->last[depth - 1];
    if (*last != NULL && bytes_cmp(bytes_of((*last)->data, (*last)->len), name) >= 0)
        return -EBADMSG;
    n = get_node(r, name, l->store->index);
    if (n == NULL)
        return -EBADMSG;
    v2_map_add(&l->dirs[depth - 1]->children.map, n, &l->store->garbage);
    *last = n->name;
    l->oldest_modified = MIN(l->oldest_modified, n->modified);
    for (size_t i = 0; i < depth; i++) {
        l->dirs[i]->children.count++;
        l->dirs[i]->children.bytes += v2_node_bytes(n);
        l->dirs[i]->children.timed += n->expiry != NULL;
    }
    l->depth = depth;
    if (n->is_dir) {
        l->dirs[depth] = n;
        l->last[depth] = NULL;
        l->depth = depth + 1;
    }
    l->nodes_left--;
    return 0;
}

/* Data of 0.3.0 and before records no migration, but the history shows one for as long as it has a filler.
 * That counts if a node of etcd is left, or if no client has written since. */
static void infer_migration(struct v2_loader *l, const struct v2_event *e)
{
    bool is_filler = v2_event_is_filler(e);

    l->is_untouched = is_filler || (l->is_untouched && e->action == V2_EXPIRE);
    if ((is_filler && l->oldest_modified < e->index) || (l->events_left == 0 && l->is_untouched))
        l->store->migrated = true;
}

static int load_event(struct v2_loader *l, struct wire_reader *r)
{
    struct v2_event e = {.action = (enum v2_action)wire_get_u8(r)};
    uint8_t flags = wire_get_u8(r);
    struct bytes path, name;
    const uint8_t *slash;

    e.is_refresh = (flags & EVENT_REFRESH) != 0;
    e.index = wire_get_u64(r);
    e.created = wire_get_u64(r);
    path = wire_get_bytes(r);
    slash = path.len > 0 ? memrchr(path.data, '/', path.len) : NULL;
    if (r->bad || slash == NULL || e.action == V2_GET || e.action >= V2_ACTION_COUNT ||
        (flags & ~EVENT_FLAGS) != 0 || e.index > l->store->index)
        return -EBADMSG;
    name = bytes_of(slash + 1, path.len - (size_t)(slash - path.data) - 1);
    e.node = get_node(r, name, l->store->index);
    if (e.node != NULL && (flags & EVENT_PREV) != 0)
        e.prev = get_node(r, name, l->store->index);
    if (e.node == NULL || ((flags & EVENT_PREV) != 0 && e.prev == NULL)) {
        v2_node_unref(e.node, &l->store->garbage);
        return -EBADMSG;
    }
    e.path = v2_name_new(path);
    l->events_left--;
    if (v2_event_is_filler(&e) && !e.node->is_dir &&
        bytes_eq(v2_node_value(e.node), JSON_OFF_MARK)) {
        l->store->json_off = true;
        v2_name_unref(e.path);
        v2_node_unref(e.node, &l->store->garbage);
        return 0;
    }
    infer_migration(l, &e);
    v2_history_add(&l->store->history, &e, &l->store->garbage);
    return 0;
}

int v2_loader_part(struct v2_loader *l, struct bytes part)
{
    struct wire_reader r = wire_reader(part);
    int result = 0;

    while (r.pos < r.end && result == 0) {
        if (l->nodes_left > 0)
            result = load_node(l, &r);
        else
            result = l->events_left > 0 ? load_event(l, &r) : -EBADMSG;
    }
    return result;
}
