/*
 * Applies the write requests of the v2 API to the tree: set, create, update, compare-and-swap,
 * delete and expiry. Each change is also recorded as an operation, which v2_store.c replays when
 * the store is opened.
 */
#include "stored/v2/v2_store_internal.h"

#include <inttypes.h>
#include <string.h>

#include "lib/util/macros.h"
#include "lib/util/sim_bug.h"
#include "lib/wire/wire.h"
#include "stored/lease_table/lease_table.h"
#include "stored/lease_table/v2_lease.h"

enum {
    COLLECT_NODES = 256, /* freed with every write */
    ORDER_DIGITS = 20,
};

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
    v2_store_grant_lease(s, w->path, expiry.lease, ttl_s);
}

/* The node there is replaced by `n`, whose expiry the request decides. */
static void put_in_place(struct v2_store *s, struct write *w, enum v2_action action,
                         struct v2_node *old, struct v2_node *n)
{
    bool is_refresh = (w->m->flags & PROTO_V2_REFRESH) != 0;
    uint64_t index = s->index + 1;
    struct sums gone = old != NULL ? sums_of(old) : nothing, come;
    struct v2_node *prev = old != NULL ? v2_store_face_of(old, &s->garbage) : NULL;
    struct v2_node **slot = NULL;
    struct trail t;

    v2_store_walk(s, w->path, old != NULL ? 0 : index, &t);
    if (old != NULL) {
        if (old->expiry != NULL)
            v2_store_end_lease(s, old->expiry->lease);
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
        v2_store_account(&t, &gone, &come);
    } else {
        v2_store_add_node(s, &t, n);
    }
    w->event = v2_store_note_event(s, action, w->path, n->created, v2_store_face_of(n, &s->garbage),
                                   prev, is_refresh, NULL);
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

const struct v2_event *v2_store_remove_node(struct v2_store *s, enum v2_action action,
                                            struct bytes path, struct v2_node *old)
{
    struct sums gone = sums_of(old);
    struct v2_node *prev = v2_store_face_of(old, &s->garbage);
    struct v2_node *node = old->is_dir ? v2_node_new_dir(v2_node_name(old))
                                       : v2_node_new_file(v2_node_name(old), BYTES_EMPTY);
    const struct v2_event *e;
    struct v2_node *removed;
    struct trail t;

    v2_store_end_leases_below(s, old);
    v2_store_walk(s, path, 0, &t);
    removed = v2_map_remove(&t.dirs[t.count - 1]->children.map, t.name, &s->garbage);
    v2_store_account(&t, &gone, &nothing);
    e = v2_store_note_event(s, action, path, prev->created, node, prev, false,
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
    w->event = v2_store_remove_node(s, V2_DELETE, w->path, old);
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
    w->event = v2_store_remove_node(s, V2_COMPARE_AND_DELETE, w->path, old);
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
    v2_store_remove_node(s, V2_EXPIRE, path, n);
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

void v2_store_close_to_guests(struct v2_store *s)
{
    CLEANUP(buf_fini) struct buf none = BUF_INIT;
    struct proto_v2_auth_change m = {.op = PROTO_V2_AUTH_DELETE_ROLE,
                                     .name = s->auth.enabled ? V2_AUTH_GUEST
                                                             : BYTES_LIT(PROTO_V2_ROLE_CLOSED)};

    /* A change would make an unused store look migrated, and that one is closed anyway. */
    if ((!v2_store_is_in_use(s) && !v2_store_is_migrated(s)) ||
        (!v2_auth_allows_guests(&s->auth, false) && !v2_auth_allows_guests(&s->auth, true)))
        return;
    v2_store_change_auth(s, &m, NULL);
    proto_v2_names_begin(&none);
    m.op = PROTO_V2_AUTH_PUT_ROLE;
    m.set[0] = m.set[1] = buf_bytes(&none);
    v2_store_change_auth(s, &m, NULL);
}
