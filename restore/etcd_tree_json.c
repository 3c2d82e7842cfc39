/* What etcd keeps as JSON: the whole store in its snapshots, and users and roles of API 2 in keys of their own. */
#include "restore/etcd_tree.h"

#include <errno.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/proto/entry.h"
#include "lib/proto/v2_auth.h"
#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "restore/etcd_members.h"
#include "stored/lease_table/lease_table.h"
#include "stored/lease_table/v2_lease.h"
#include "stored/v2/v2_state.h"

#define NS_PER_S INT64_C(1000000000)
/* Leases of nodes that the snapshot has; those of the log's writes are named by their index. */
#define SNAPSHOT_LEASE (UINT64_C(1) << 46)

static int refuse(const char *why, char **ret_error)
{
    *ret_error = xasprintf("its keys of API 2: %s", why);
    return -EBADMSG;
}

static struct bytes text_of(const json_t *string)
{
    return json_is_string(string) ? bytes_of(json_string_value(string), json_string_length(string))
                                  : BYTES_EMPTY;
}

/* ---- the tree ---- */

struct loading {
    struct etcd_tree *tree;
    struct v2_store *store;
    struct buf nodes; /* as v2_state.h has them */
    uint64_t node_count, lease_count;
};

static int compare_names(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

static void set_expiry(struct loading *l, struct v2_node *n, int64_t expires_ns)
{
    int64_t left_ns = MAX(expires_ns - l->tree->now_ns, INT64_C(0));
    struct v2_expiry expiry = {.lease = v2_lease_id(SNAPSHOT_LEASE | ++l->lease_count),
                               .expires_ns = expires_ns};

    v2_node_set_expiry(n, &expiry);
    if (l->store->leases != NULL)
        lease_table_grant_own(
            l->store->leases, expiry.lease,
            MIN(left_ns / NS_PER_S + (left_ns % NS_PER_S != 0), (int64_t)LEASE_TTL_MAX_S));
}

static bool load_children(struct loading *l, json_t *dir, size_t depth);

/* A file has no list of children, a directory one that may be empty. */
static bool load_node(struct loading *l, const char *name, json_t *node, size_t depth)
{
    json_t *children = json_object_get(node, "Children");
    int64_t expires_ns = go_text_read_time(json_string_value(json_object_get(node, "ExpireTime")));
    bool is_dir = json_is_object(children);
    struct v2_node *n =
        is_dir ? v2_node_new_dir(bytes_str(name))
               : v2_node_new_file(bytes_str(name), text_of(json_object_get(node, "Value")));

    n->created = (uint64_t)json_integer_value(json_object_get(node, "CreatedIndex"));
    n->modified = (uint64_t)json_integer_value(json_object_get(node, "ModifiedIndex"));
    if (expires_ns != 0)
        set_expiry(l, n, expires_ns);
    v2_state_put_node(n, depth, &l->nodes);
    v2_node_unref(n, &l->store->garbage);
    l->node_count++;
    return json_is_object(node) && (!is_dir || load_children(l, node, depth + 1));
}

static bool load_children(struct loading *l, json_t *dir, size_t depth)
{
    json_t *children = json_object_get(dir, "Children");
    size_t count = json_object_size(children), i = 0;
    CLEANUP(freep) const char **names = xcalloc(count + 1, sizeof(names[0]));
    bool ok = depth <= PROTO_V2_DEPTH_MAX + 1;

    for (void *it = json_object_iter(children); it != NULL;
         it = json_object_iter_next(children, it))
        names[i++] = json_object_iter_key(it);
    qsort(names, count, sizeof(names[0]), compare_names);
    for (i = 0; i < count && ok; i++)
        ok = load_node(l, names[i], json_object_get(children, names[i]), depth);
    return ok;
}

/* One of etcd's directories into a store of its own. */
static bool load_store(struct etcd_tree *t, struct v2_store *store, json_t *dir, uint64_t index)
{
    CLEANUP(buf_fini) struct buf head = BUF_INIT;
    struct loading l = {.tree = t, .store = store};
    struct v2_loader *loader = v2_loader_new(store);
    bool ok = load_children(&l, dir, 1);

    v2_state_put_head(index, l.node_count, &head);
    ok = ok && v2_loader_head(loader, buf_bytes(&head)) == 0 &&
         v2_loader_part(loader, buf_bytes(&l.nodes)) == 0 && v2_loader_is_done(loader);
    v2_loader_free(loader);
    buf_fini(&l.nodes);
    return ok;
}

static json_t *child_of(json_t *node, const char *name)
{
    return json_object_get(json_object_get(node, "Children"), name);
}

static void load_members(struct etcd_tree *t, json_t *top)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(buf_fini) struct buf published_text = BUF_INIT;
    json_t *members = json_object_get(child_of(top, "members"), "Children");
    json_t *removed = json_object_get(child_of(top, "removed_members"), "Children");
    void *it;

    for (it = json_object_iter(members); it != NULL; it = json_object_iter_next(members, it)) {
        json_t *attributes = child_of(json_object_iter_value(it), "raftAttributes");
        struct proto_member m = {0}, published = {0};
        bool promote;

        if (!etcd_member_read(text_of(json_object_get(attributes, "Value")), &m, &promote, &text))
            continue;
        m.id = strtoull(json_object_iter_key(it), NULL, 16);
        attributes = child_of(json_object_iter_value(it), "attributes");
        if (etcd_member_read(text_of(json_object_get(attributes, "Value")), &published, &promote,
                             &published_text)) {
            m.name = published.name;
            m.client_urls = published.client_urls;
        }
        store_members_set(&t->members, &m);
    }
    for (it = json_object_iter(removed); it != NULL; it = json_object_iter_next(removed, it))
        store_members_set(&t->members,
                          &(struct proto_member){.id = strtoull(json_object_iter_key(it), NULL, 16),
                                                 .removed = true});
}

int etcd_tree_load(struct etcd_tree *t, struct bytes json, char **ret_error)
{
    json_t *store, *root;
    uint64_t index;
    bool ok;

    if (json.len == 0)
        return 0;
    store = json_loadb((const char *)json.data, json.len, JSON_ALLOW_NUL, NULL);
    root = json_object_get(store, "Root");
    index = (uint64_t)json_integer_value(json_object_get(store, "CurrentIndex"));
    ok = json_is_object(root) && load_store(t, t->keys, child_of(root, "1"), index) &&
         load_store(t, &t->admin, child_of(root, "2"), index);
    load_members(t, child_of(root, "0"));
    json_decref(store);
    return ok ? 0 : refuse("those in its newest snapshot cannot be read", ret_error);
}

/* ---- users and roles ---- */

static void put_names(const json_t *list, struct buf *ret)
{
    proto_v2_names_begin(ret);
    for (size_t i = 0; i < json_array_size(list); i++)
        proto_v2_names_add(ret, text_of(json_array_get(list, i)));
}

static bool take_account(struct v2_auth *auth, enum proto_v2_auth_op op, const struct v2_node *n)
{
    struct bytes value = v2_node_value(n);
    json_t *account = json_loadb((const char *)value.data, value.len, JSON_ALLOW_NUL, NULL);
    const json_t *keys = json_object_get(json_object_get(account, "permissions"), "kv");
    struct proto_v2_auth_change m = {.op = op, .name = v2_node_name(n)};
    struct buf lists[PROTO_V2_AUTH_LISTS] = {BUF_INIT, BUF_INIT};
    CLEANUP(buf_fini) struct buf answer = BUF_INIT;
    int status = 0;

    if (op == PROTO_V2_AUTH_PUT_USER) {
        m.password = text_of(json_object_get(account, "password"));
        put_names(json_object_get(account, "roles"), &lists[0]);
    } else {
        put_names(json_object_get(keys, "read"), &lists[0]);
        put_names(json_object_get(keys, "write"), &lists[1]);
    }
    for (size_t i = 0; i < PROTO_V2_AUTH_LISTS; i++)
        m.set[i] = buf_bytes(&lists[i]);
    v2_auth_change(auth, &m, &status, &answer);
    for (size_t i = 0; i < PROTO_V2_AUTH_LISTS; i++)
        buf_fini(&lists[i]);
    json_decref(account);
    return status == 200 || status == 201;
}

static const struct v2_node *find(struct etcd_tree *t, const char *path)
{
    enum v2_error error;
    struct bytes cause;

    return v2_store_find(&t->admin, bytes_str(path), &error, &cause);
}

static bool take_accounts(struct etcd_tree *t, enum proto_v2_auth_op op, const char *path)
{
    const struct v2_node *dir = find(t, path), *n;
    struct v2_map_iter it;
    bool ok = true;

    if (dir == NULL || !dir->is_dir)
        return true;
    v2_map_first(&dir->children.map, &it);
    while (ok && (n = v2_map_iter_next(&it)) != NULL)
        ok = take_account(&t->keys->auth, op, n);
    return ok;
}

int etcd_tree_finish(struct etcd_tree *t, char **ret_error)
{
    CLEANUP(buf_fini) struct buf answer = BUF_INIT;
    const struct v2_node *enabled = find(t, "/enabled");
    int status = 200;

    if (!take_accounts(t, PROTO_V2_AUTH_PUT_ROLE, "/roles") ||
        !take_accounts(t, PROTO_V2_AUTH_PUT_USER, "/users"))
        return refuse("a user or role cannot be read", ret_error);
    if (enabled != NULL && bytes_eq(v2_node_value(enabled), BYTES_LIT("true")))
        v2_auth_change(&t->keys->auth, &(struct proto_v2_auth_change){.op = PROTO_V2_AUTH_ENABLE},
                       &status, &answer);
    return status == 200 ? 0 : refuse("auth is on and there is no user root", ret_error);
}
