#include "stored/v2/v2_store.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/util/macros.h"
#include "lib/util/sim_bug.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/lease_table/lease_table.h"
#include "stored/lease_table/v2_lease.h"
#include "stored/v2/v2_page.h"

enum {
    COLLECT_NODES = 256, /* freed with every write */
    ORDER_DIGITS = 20,
};

enum op { OP_WRITE = 1, OP_EXPIRE = 2, OP_BEGIN = 3, OP_AUTH = 4, OP_GO_ON = 5 };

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

/* The directories above a node, all of them owned. */
struct trail {
    struct v2_node *dirs[PROTO_V2_DEPTH_MAX + 1];
    size_t count;
    struct bytes name; /* of the node */
};

struct sums {
    uint64_t count, bytes, timed;
};

static struct sums sums_of(const struct v2_node *n)
{
    struct sums sums = {1, v2_node_bytes(n), n->expiry != NULL};

    if (n->is_dir) {
        sums.count += n->children.count;
        sums.bytes += n->children.bytes;
        sums.timed += n->children.timed;
    }
    return sums;
}

static void account(struct trail *t, const struct sums *gone, const struct sums *come)
{
    for (size_t i = 0; i < t->count; i++) {
        struct v2_children *c = &t->dirs[i]->children;

        c->count += come->count - gone->count;
        c->bytes += come->bytes - gone->bytes;
        c->timed += come->timed - gone->timed;
    }
}

static const struct sums nothing;

static void add_node(struct v2_store *s, struct trail *t, struct v2_node *n)
{
    struct sums sums = sums_of(n);

    v2_map_add(&t->dirs[t->count - 1]->children.map, n, &s->garbage);
    account(t, &nothing, &sums);
}

/* Goes down to the directory of the node at path; missing ones are made with this index, 0: they
 * are all there. No file is on the way. */
static void walk(struct v2_store *s, struct bytes path, uint64_t make_index, struct trail *ret)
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
            add_node(s, ret, made);
            slot = v2_map_own(&dir->children.map, name, &s->garbage);
        }
        dir = v2_node_own(slot, &s->garbage);
        assert(dir->is_dir && ret->count < ARRAY_LEN(ret->dirs));
        ret->dirs[ret->count++] = dir;
    }
    ret->name = name;
}

/* ---- leases ---- */

static void end_lease(struct v2_store *s, int64_t id)
{
    struct lease *l = s->leases != NULL ? lease_table_find(s->leases, id) : NULL;
    struct lease_keys keys;

    if (l == NULL)
        return;
    lease_table_remove(s->leases, l, &keys);
    lease_keys_fini(&keys);
}

static void end_leases_below(struct v2_store *s, const struct v2_node *n)
{
    struct v2_map_iter it;
    const struct v2_node *child;

    if (s->leases == NULL)
        return;
    if (n->expiry != NULL)
        end_lease(s, n->expiry->lease);
    if (!n->is_dir || n->children.timed == 0)
        return;
    v2_map_first(&n->children.map, &it);
    while ((child = v2_map_iter_next(&it)) != NULL)
        end_leases_below(s, child);
}

static void grant_lease(struct v2_store *s, struct bytes path, int64_t id, uint64_t ttl_s)
{
    if (s->leases == NULL)
        return;
    lease_table_grant_own(s->leases, id, (int64_t)ttl_s);
    lease_table_attach(s->leases, id, path);
}

/* ---- events ---- */

/* A node as an event keeps it: a directory without its children, which would live as long. */
static struct v2_node *face_of(struct v2_node *n, struct v2_garbage *g)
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
static const struct v2_event *note_event(struct v2_store *s, enum v2_action action,
                                         struct bytes path, uint64_t created, struct v2_node *node,
                                         struct v2_node *prev, bool is_refresh,
                                         const struct v2_node *removed)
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

/* ---- writes ---- */

struct write {
    const struct proto_v2_write *m;
    struct bytes path;
    enum v2_error error; /* 0: none */
    struct bytes cause;
    struct buf cause_text; /* of one that is not a part of the path */
    const struct v2_event *event;
};

static bool refuse(struct write *w, enum v2_error error, struct bytes cause)
{
    w->error = error;
    w->cause = cause;
    return false;
}

/* n is new; it gets what the request says of its end. */
static void set_ttl(struct v2_store *s, const struct write *w, struct v2_node *n, uint64_t index)
{
    uint64_t ttl_s = MIN(w->m->ttl_s, (uint64_t)LEASE_TTL_MAX_S);
    struct v2_expiry expiry = {.lease = v2_lease_id(index)};

    if ((w->m->flags & PROTO_V2_TTL) == 0) {
        v2_node_set_expiry(n, NULL);
        return;
    }
    if (__builtin_add_overflow(w->m->now_ns, (int64_t)ttl_s * 1000000000, &expiry.expires_ns))
        expiry.expires_ns = INT64_MAX;
    expiry.expires_ns = MAX(expiry.expires_ns, INT64_C(0)); /* below is something else */
    v2_node_set_expiry(n, &expiry);
    grant_lease(s, w->path, expiry.lease, ttl_s);
}

/* The node there is replaced by `n`, whose expiry the request decides. */
static void put_in_place(struct v2_store *s, struct write *w, enum v2_action action,
                         struct v2_node *old, struct v2_node *n)
{
    bool is_refresh = (w->m->flags & PROTO_V2_REFRESH) != 0;
    uint64_t index = s->index + 1;
    struct sums gone = old != NULL ? sums_of(old) : nothing, come;
    struct v2_node *prev = old != NULL ? face_of(old, &s->garbage) : NULL;
    struct v2_node **slot = NULL;
    struct trail t;

    walk(s, w->path, old != NULL ? 0 : index, &t);
    if (old != NULL) {
        if (old->expiry != NULL)
            end_lease(s, old->expiry->lease);
        slot = v2_map_own(&t.dirs[t.count - 1]->children.map, t.name, &s->garbage);
    }
    if (n == NULL) { /* a directory stays what it is but for its expiry */
        n = v2_node_own(slot, &s->garbage);
    } else if (slot != NULL) {
        v2_node_unref(*slot, &s->garbage);
        *slot = n;
    }
    set_ttl(s, w, n, index);
    if (slot != NULL) {
        come = sums_of(n);
        account(&t, &gone, &come);
    } else {
        add_node(s, &t, n);
    }
    w->event =
        note_event(s, action, w->path, n->created, face_of(n, &s->garbage), prev, is_refresh, NULL);
}

static struct v2_node *new_node(const struct write *w, bool is_dir, struct bytes value,
                                uint64_t index)
{
    const uint8_t *slash = memrchr(w->path.data, '/', w->path.len);
    struct bytes name = bytes_of(slash + 1, w->path.len - (size_t)(slash - w->path.data) - 1);
    struct v2_node *n = is_dir ? v2_node_new_dir(name) : v2_node_new_file(name, value);

    n->created = n->modified = index;
    return n;
}

static bool set_or_create(struct v2_store *s, struct write *w, enum v2_action action)
{
    struct v2_node *old = v2_store_find(s, w->path, &w->error, &w->cause);
    bool is_dir = (w->m->flags & PROTO_V2_DIR) != 0;
    struct bytes value = w->m->value;

    if (old == NULL && (w->error != V2_KEY_NOT_FOUND || (w->m->flags & PROTO_V2_REFRESH) != 0))
        return false;
    w->error = (enum v2_error)0;
    if (w->path.len == 1)
        return refuse(w, V2_ROOT_READ_ONLY, BYTES_LIT("/"));
    if (old != NULL && action == V2_CREATE)
        return refuse(w, V2_KEY_EXISTS, w->path);
    if (old != NULL && old->is_dir)
        return refuse(w, V2_NOT_A_FILE, w->path);
    if ((w->m->flags & PROTO_V2_REFRESH) != 0)
        value = v2_node_value(old);
    put_in_place(s, w, action, old, new_node(w, is_dir, value, s->index + 1));
    return true;
}

static bool set(struct v2_store *s, struct write *w)
{
    return set_or_create(s, w, V2_SET);
}

static bool create(struct v2_store *s, struct write *w)
{
    return set_or_create(s, w, V2_CREATE);
}

static bool create_in_order(struct v2_store *s, struct write *w)
{
    CLEANUP(buf_fini) struct buf path = BUF_INIT;
    bool done;

    buf_append_bytes(&path, w->path.len > 1 ? w->path : BYTES_EMPTY);
    buf_appendf(&path, "/%0*" PRIu64, ORDER_DIGITS, s->index + 1);
    w->path = buf_bytes(&path);
    done = set_or_create(s, w, V2_CREATE);
    if (!done) /* what the cause points to lies in the request as well */
        w->cause = bytes_of(w->m->path.data, MIN(w->cause.len, w->m->path.len));
    w->path = w->m->path;
    return done;
}

/* Finds what update, compareAndSwap and the deletions are about. */
static struct v2_node *find_target(struct v2_store *s, struct write *w)
{
    if (w->path.len == 1) {
        refuse(w, V2_ROOT_READ_ONLY, BYTES_LIT("/"));
        return NULL;
    }
    return v2_store_find(s, w->path, &w->error, &w->cause);
}

static bool update_node(struct v2_store *s, struct write *w, enum v2_action action,
                        struct v2_node *old)
{
    struct v2_node *n = NULL;

    if (!old->is_dir) {
        bool keeps_value = (w->m->flags & PROTO_V2_REFRESH) != 0;

        n = v2_node_new_version(old, keeps_value ? v2_node_value(old) : w->m->value);
        n->created = old->created;
        n->modified = s->index + 1;
    }
    put_in_place(s, w, action, old, n);
    return true;
}

static bool update(struct v2_store *s, struct write *w)
{
    struct v2_node *old = find_target(s, w);

    if (old == NULL)
        return false;
    if (old->is_dir && w->m->value.len > 0)
        return refuse(w, V2_NOT_A_FILE, w->path);
    return update_node(s, w, V2_UPDATE, old);
}

/* etcd: v2store/node.go Compare, store.go getCompareFailCause */
static bool compare(struct write *w, const struct v2_node *n)
{
    struct buf *text = &w->cause_text;
    struct bytes prev = w->m->prev_value, value = v2_node_value(n);
    bool value_differs = prev.len > 0 && !bytes_eq(prev, value);
    bool index_differs =
        w->m->prev_index != 0 && w->m->prev_index != n->modified && !SIM_BUG(TREE_BLIND_SWAP);

    if (!value_differs && !index_differs)
        return true;
    if (value_differs) {
        buf_append(text, "[", 1);
        buf_append_bytes(text, prev);
        buf_append(text, " != ", 4);
        buf_append_bytes(text, value);
        buf_append(text, "]", 1);
    }
    if (index_differs)
        buf_appendf(text, "%s[%" PRIu64 " != %" PRIu64 "]", value_differs ? " " : "",
                    w->m->prev_index, n->modified);
    return refuse(w, V2_COMPARE_FAILED, buf_bytes(text));
}

static bool compare_and_swap(struct v2_store *s, struct write *w)
{
    struct v2_node *old = find_target(s, w);

    if (old == NULL)
        return false;
    if (old->is_dir)
        return refuse(w, V2_NOT_A_FILE, w->path);
    return compare(w, old) && update_node(s, w, V2_COMPARE_AND_SWAP, old);
}

/* ---- removals ---- */

static const struct v2_event *remove_node(struct v2_store *s, enum v2_action action,
                                          struct bytes path, struct v2_node *old)
{
    struct sums gone = sums_of(old);
    struct v2_node *prev = face_of(old, &s->garbage);
    struct v2_node *node = old->is_dir ? v2_node_new_dir(v2_node_name(old))
                                       : v2_node_new_file(v2_node_name(old), BYTES_EMPTY);
    const struct v2_event *e;
    struct v2_node *removed;
    struct trail t;

    end_leases_below(s, old);
    walk(s, path, 0, &t);
    removed = v2_map_remove(&t.dirs[t.count - 1]->children.map, t.name, &s->garbage);
    account(&t, &gone, &nothing);
    e = note_event(s, action, path, prev->created, node, prev, false,
                   removed->is_dir ? removed : NULL);
    v2_node_unref(removed, &s->garbage);
    return e;
}

static bool delete (struct v2_store *s, struct write *w)
{
    struct v2_node *old = find_target(s, w);
    bool recursive = (w->m->flags & PROTO_V2_RECURSIVE) != 0;

    if (old == NULL)
        return false;
    if (old->is_dir && !recursive && (w->m->flags & PROTO_V2_DIR) == 0)
        return refuse(w, V2_NOT_A_FILE, w->path);
    if (old->is_dir && !recursive && !v2_map_is_empty(&old->children.map))
        return refuse(w, V2_DIRECTORY_NOT_EMPTY, w->path);
    w->event = remove_node(s, V2_DELETE, w->path, old);
    return true;
}

static bool compare_and_delete(struct v2_store *s, struct write *w)
{
    struct v2_node *old = v2_store_find(s, w->path, &w->error, &w->cause);

    if (old == NULL)
        return false;
    if (old == s->root)
        return refuse(w, V2_NOT_A_FILE, BYTES_EMPTY);
    if (old->is_dir)
        return refuse(w, V2_NOT_A_FILE, w->path);
    if (!compare(w, old))
        return false;
    w->event = remove_node(s, V2_COMPARE_AND_DELETE, w->path, old);
    return true;
}

void v2_store_expire(struct v2_store *s, struct bytes path, int64_t lease)
{
    enum v2_error error;
    struct bytes cause;
    struct v2_node *n = v2_store_find(s, path, &error, &cause);

    if (n == NULL || n->expiry == NULL || n->expiry->lease != lease)
        return;
    if (!SIM_BUG(TREE_EXPIRY_LOST)) {
        wire_put_u8(&s->ops, OP_EXPIRE);
        wire_put_bytes(&s->ops, path);
    }
    remove_node(s, V2_EXPIRE, path, n);
    s->stats.by_action[V2_EXPIRE].succeeded++;
    v2_garbage_collect(&s->garbage, COLLECT_NODES);
}

/* ---- entries ---- */

static void answer_event(const struct v2_store *s, const struct write *w, struct v2_raft raft,
                         struct buf *answer)
{
    const struct v2_event *e = w->event;
    bool is_new = e->action == V2_CREATE || (e->action == V2_SET && e->prev == NULL);

    proto_v2_head_encode(answer, &(struct proto_v2_head){.status = is_new ? 201 : 200,
                                                         .index = s->index,
                                                         .raft_index = raft.index,
                                                         .raft_term = raft.term});
    if ((w->m->flags & PROTO_V2_NO_VALUE) != 0 && !v2_action_removes(e->action))
        buf_appendf(answer, "{\"action\":\"%s\"}\n", v2_action_name(e->action));
    else
        v2_json_event(answer, e, v2_store_now(s, w->m->now_ns));
}

void v2_store_refuse(const struct v2_store *s, enum v2_error error, struct bytes cause,
                     struct buf *answer)
{
    proto_v2_head_encode(answer, &(struct proto_v2_head){.status = (uint16_t)v2_error_status(error),
                                                         .error_code = (uint16_t)error,
                                                         .index = s->index});
    v2_json_error(answer, error, cause, s->index);
}

static void note_write(struct v2_store *s, const struct proto_v2_write *m)
{
    size_t at;
    uint32_t len;

    wire_put_u8(&s->ops, OP_WRITE);
    wire_put_u32(&s->ops, 0);
    at = s->ops.len;
    proto_v2_write_encode(&s->ops, m);
    len = (uint32_t)(s->ops.len - at);
    memcpy(s->ops.data + at - sizeof(len), &len, sizeof(len));
}

static const struct {
    enum v2_action action;
    bool (*execute)(struct v2_store *s, struct write *w);
} writes[] = {
    [PROTO_V2_SET] = {V2_SET, set},
    [PROTO_V2_CREATE] = {V2_CREATE, create},
    [PROTO_V2_CREATE_IN_ORDER] = {V2_CREATE, create_in_order},
    [PROTO_V2_UPDATE] = {V2_UPDATE, update},
    [PROTO_V2_COMPARE_AND_SWAP] = {V2_COMPARE_AND_SWAP, compare_and_swap},
    [PROTO_V2_DELETE] = {V2_DELETE, delete},
    [PROTO_V2_COMPARE_AND_DELETE] = {V2_COMPARE_AND_DELETE, compare_and_delete},
};

bool v2_store_write(struct v2_store *s, const struct proto_v2_write *m, struct v2_raft raft,
                    struct buf *answer)
{
    struct write w = {.m = m, .path = m->path};
    struct v2_counts *counts = &s->stats.by_action[writes[m->op].action];
    bool done = writes[m->op].execute(s, &w);

    if (done) {
        counts->succeeded++;
        note_write(s, m);
    } else {
        counts->failed++;
    }
    if (answer != NULL && done)
        answer_event(s, &w, raft, answer);
    else if (answer != NULL)
        v2_store_refuse(s, w.error, w.cause, answer);
    buf_fini(&w.cause_text);
    v2_garbage_collect(&s->garbage, COLLECT_NODES);
    return done;
}

bool v2_store_change_auth(struct v2_store *s, const struct proto_v2_auth_change *m,
                          struct buf *answer)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    CLEANUP(buf_fini) struct buf message = BUF_INIT;
    int status;
    uint64_t indexes = v2_auth_change(&s->auth, m, &status, &body);

    s->index += indexes;
    s->change_count += indexes > 0;
    if (indexes > 0) {
        proto_v2_auth_change_encode(&message, m);
        wire_put_u8(&s->ops, OP_AUTH);
        wire_put_bytes(&s->ops, buf_bytes(&message));
    }
    if (answer != NULL) {
        proto_v2_head_encode(
            answer, &(struct proto_v2_head){.status = (uint16_t)status, .index = s->index});
        buf_append_bytes(answer, buf_bytes(&body));
    }
    return indexes > 0;
}

/* ---- taken over from an etcd ---- */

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

    end_lease(s, t->lease);
    walk(s, buf_bytes(&t->path), 0, &trail);
    slot = v2_map_own(&trail.dirs[trail.count - 1]->children.map, trail.name, &s->garbage);
    v2_node_set_expiry(v2_node_own(slot, &s->garbage), &expiry);
    grant_lease(s, buf_bytes(&t->path), expiry.lease, ttl_s);
}

static void settle(struct v2_store *s, int64_t now_ns)
{
    struct timed_list list = find_timed(s);

    s->change_count++; /* The next checkpoint must not refer to the nodes and events stored so far. */
    for (size_t i = 0; i < list.count; i++)
        renew_lease(s, &list.items[i], now_ns);
    timed_list_fini(&list);
    /* events that nobody is told of, as many as are kept */
    for (size_t i = 0; i < V2_HISTORY_EVENTS; i++) {
        struct v2_event e = {.action = V2_SET,
                             .is_refresh = true,
                             .index = ++s->index,
                             .created = s->index,
                             .path = v2_name_new(V2_FILLER_PATH),
                             .node = v2_node_new_file(BYTES_LIT("_"), BYTES_EMPTY)};

        v2_history_add(&s->history, &e, &s->garbage);
    }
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
        remove_node(s, V2_EXPIRE, body, n);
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
