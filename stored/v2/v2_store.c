/*
 * Keeps the tree of the v2 store with its leases and events, and rebuilds the tree from recorded
 * operations when the store opens. v2_store_write.c applies the requests.
 */
#include "stored/v2/v2_store_internal.h"

#include <assert.h>
#include <errno.h>
#include <string.h>

#include "lib/util/macros.h"
#include "lib/wire/wire.h"
#include "stored/lease_table/lease_table.h"
#include "stored/v2/v2_page.h"

void v2_store_init(struct v2_store *s)
{
    *s = (struct v2_store){.root = v2_node_new_dir(BYTES_EMPTY), .index = V2_FIRST_INDEX};
}

void v2_store_fini(struct v2_store *s)
{
    if (s->root == NULL)
        return;
    v2_node_unref(s->root, &s->garbage);
    v2_history_fini(&s->history, &s->garbage);
    v2_auth_fini(&s->auth);
    v2_garbage_fini(&s->garbage);
    buf_fini(&s->ops);
    s->root = NULL;
}

struct v2_now v2_store_now(const struct v2_store *s, int64_t unix_ns)
{
    uint64_t clock_ms = s->leases != NULL ? s->leases->clock_ms : 0;

    return (struct v2_now){unix_ns,
                           (int64_t)MIN(clock_ms, (uint64_t)INT64_MAX / 1000000) * 1000000};
}

/* ---- paths ---- */

/* The next name of a path; false: no more. *at is behind it then. */
static bool next_name(struct bytes path, size_t *at, struct bytes *ret_name)
{
    const uint8_t *slash;
    size_t start = *at + 1, end;

    if (start >= path.len)
        return false;
    slash = memchr(path.data + start, '/', path.len - start);
    end = slash != NULL ? (size_t)(slash - path.data) : path.len;
    *ret_name = bytes_of(path.data + start, end - start);
    *at = end;
    return true;
}

struct v2_node *v2_store_find(const struct v2_store *s, struct bytes path, enum v2_error *ret_error,
                              struct bytes *ret_cause)
{
    struct v2_node *n = s->root;
    struct bytes name;
    size_t at = 0, above = 1;

    while (next_name(path, &at, &name)) {
        if (!n->is_dir) {
            *ret_error = V2_NOT_A_DIRECTORY;
            *ret_cause = bytes_of(path.data, above);
            return NULL;
        }
        n = v2_map_get(&n->children.map, name);
        if (n == NULL) {
            *ret_error = V2_KEY_NOT_FOUND;
            *ret_cause = bytes_of(path.data, at);
            return NULL;
        }
        above = at;
    }
    return n;
}

/* ---- changing the tree ---- */

void v2_store_account(struct trail *t, const struct sums *gone, const struct sums *come)
{
    for (size_t i = 0; i < t->count; i++) {
        struct v2_children *c = &t->dirs[i]->children;

        c->count += come->count - gone->count;
        c->bytes += come->bytes - gone->bytes;
        c->timed += come->timed - gone->timed;
    }
}

void v2_store_add_node(struct v2_store *s, struct trail *t, struct v2_node *n)
{
    struct sums sums = sums_of(n);

    v2_map_add(&t->dirs[t->count - 1]->children.map, n, &s->garbage);
    v2_store_account(t, &nothing, &sums);
}

/* Goes down to the directory of the node at path; missing ones are made with this index, 0: they
 * are all there. No file is on the way. */
void v2_store_walk(struct v2_store *s, struct bytes path, uint64_t make_index, struct trail *ret)
{
    struct v2_node *dir = v2_node_own(&s->root, &s->garbage);
    struct bytes name, next;
    size_t at = 0;

    ret->count = 0;
    ret->dirs[ret->count++] = dir;
    ret->name = BYTES_EMPTY;
    for (bool more = next_name(path, &at, &name); more; name = next) {
        struct v2_node **slot;

        more = next_name(path, &at, &next);
        if (!more)
            break;
        slot = v2_map_own(&dir->children.map, name, &s->garbage);
        if (slot == NULL) {
            struct v2_node *made = v2_node_new_dir(name);

            assert(make_index != 0);
            made->created = made->modified = make_index;
            v2_store_add_node(s, ret, made);
            slot = v2_map_own(&dir->children.map, name, &s->garbage);
        }
        dir = v2_node_own(slot, &s->garbage);
        assert(dir->is_dir && ret->count < ARRAY_LEN(ret->dirs));
        ret->dirs[ret->count++] = dir;
    }
    ret->name = name;
}

/* ---- leases ---- */

void v2_store_end_lease(struct v2_store *s, int64_t id)
{
    struct lease *l = s->leases != NULL ? lease_table_find(s->leases, id) : NULL;
    struct lease_keys keys;

    if (l == NULL)
        return;
    lease_table_remove(s->leases, l, &keys);
    lease_keys_fini(&keys);
}

void v2_store_end_leases_below(struct v2_store *s, const struct v2_node *n)
{
    struct v2_map_iter it;
    const struct v2_node *child;

    if (s->leases == NULL)
        return;
    if (n->expiry != NULL)
        v2_store_end_lease(s, n->expiry->lease);
    if (!n->is_dir || n->children.timed == 0)
        return;
    v2_map_first(&n->children.map, &it);
    while ((child = v2_map_iter_next(&it)) != NULL)
        v2_store_end_leases_below(s, child);
}

void v2_store_grant_lease(struct v2_store *s, struct bytes path, int64_t id, uint64_t ttl_s)
{
    if (s->leases == NULL)
        return;
    lease_table_grant_own(s->leases, id, (int64_t)ttl_s);
    lease_table_attach(s->leases, id, path);
}

/* ---- events ---- */

/* A node as an event keeps it: a directory without its children, which would live as long. */
struct v2_node *v2_store_face_of(struct v2_node *n, struct v2_garbage *g)
{
    struct v2_node *face;

    if (!n->is_dir)
        return v2_node_ref(n);
    face = v2_node_new_dir(v2_node_name(n));
    face->created = n->created;
    face->modified = n->modified;
    v2_node_set_expiry(face, n->expiry);
    return face;
}

/* Takes node and prev. removed: the directory that is gone, or NULL. */
const struct v2_event *v2_store_note_event(struct v2_store *s, enum v2_action action,
                                           struct bytes path, uint64_t created,
                                           struct v2_node *node, struct v2_node *prev,
                                           bool is_refresh, const struct v2_node *removed)
{
    struct v2_event e = {
        .action = action,
        .is_refresh = is_refresh,
        .index = ++s->index,
        .created = created,
        .path = v2_name_new(path),
        .node = node,
        .prev = prev,
    };

    s->change_count++;
    v2_history_add(&s->history, &e, &s->garbage);
    e.removed = removed;
    if (s->on_event != NULL)
        s->on_event(s->on_event_user, &e);
    return v2_history_at(&s->history, s->history.count - 1);
}

void v2_store_fill_history(struct v2_store *s, struct bytes path)
{
    for (size_t i = 0; i < V2_HISTORY_EVENTS; i++) {
        uint64_t index = ++s->index;
        struct v2_event e = {
            .action = V2_SET,
            .is_refresh = true,
            .index = index,
            .created = index,
            .path = v2_name_new(path),
            .node = v2_node_new_file(bytes_of(path.data + 1, path.len - 1), BYTES_EMPTY)};

        v2_history_add(&s->history, &e, &s->garbage);
    }
}

/* The path is not V2_FILLER_PATH, which would say that the store was migrated. */
static void forget_events(struct v2_store *s)
{
    s->change_count++;
    wire_put_u8(&s->ops, OP_FORGET);
    v2_store_fill_history(s, BYTES_LIT("/_recovery"));
}

void v2_store_jump(struct v2_store *s, uint64_t index)
{
    v2_store_go_on(s, index);
    forget_events(s);
}

/* ---- opening ---- */

static int replay_one(struct v2_store *s, struct wire_reader *r)
{
    enum op op = (enum op)wire_get_u8(r);
    struct proto_v2_auth_change change;
    struct proto_v2_write m;
    struct bytes body;
    enum v2_error error;
    struct v2_node *n;

    if (op == OP_BEGIN) {
        v2_store_begin(s, 0, 0);
        return 0;
    }
    if (op == OP_FORGET) {
        forget_events(s);
        return 0;
    }
    body = wire_get_bytes(r);
    if (r->bad)
        return -EBADMSG;
    switch (op) {
    case OP_WRITE:
        if (proto_v2_write_decode(body, &m) != 0 ||
            !v2_store_write(s, &m, (struct v2_raft){0}, NULL))
            return -EBADMSG;
        return 0;
    case OP_EXPIRE:
        n = v2_store_find(s, body, &error, &body);
        if (n == NULL || n->expiry == NULL)
            return -EBADMSG;
        v2_store_remove_node(s, V2_EXPIRE, body, n);
        return 0;
    case OP_AUTH:
        if (proto_v2_auth_change_decode(body, &change) != 0 ||
            !v2_store_change_auth(s, &change, NULL))
            return -EBADMSG;
        return 0;
    case OP_GO_ON:
        if (body.len != sizeof(s->index))
            return -EBADMSG;
        memcpy(&s->index, body.data, sizeof(s->index));
        return 0;
    case OP_BEGIN:
    case OP_FORGET:
        break;
    }
    return -EBADMSG;
}

int v2_store_replay(struct v2_store *s, struct bytes ops)
{
    struct wire_reader r = wire_reader(ops);
    int result = 0;

    assert(s->leases == NULL);
    while (r.pos < r.end && result == 0)
        result = replay_one(s, &r);
    buf_clear(&s->ops);
    return result == 0 && r.bad ? -EBADMSG : result;
}

static void attach_below(const struct v2_node *n, struct lease_table *leases, struct buf *path)
{
    struct v2_map_iter it;
    const struct v2_node *child;
    size_t len = path->len;

    if (n->expiry != NULL)
        lease_table_attach(leases, n->expiry->lease, buf_bytes(path));
    if (!n->is_dir || n->children.timed == 0)
        return;
    v2_map_first(&n->children.map, &it);
    while ((child = v2_map_iter_next(&it)) != NULL) {
        buf_append_u8(path, '/');
        buf_append_bytes(path, v2_node_name(child));
        attach_below(child, leases, path);
        path->len = len;
    }
}

void v2_store_attach_leases(struct v2_store *s, struct lease_table *leases)
{
    CLEANUP(buf_fini) struct buf path = BUF_INIT;

    s->leases = leases;
    attach_below(s->root, leases, &path);
}
