/* What a change asked for comes to: etcd's rules, in its order (etcd v2auth/auth.go, client_auth.go). */
#include "stored/v2/v2_auth.h"

#include <stdlib.h>
#include <string.h>

#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/v2/v2_json.h"

enum {
    FIRST_INDEXES = 4, /* etcd makes three directories and a key before its first change */
    OK = 200,
    CREATED = 201,
};

/* ---- lists ---- */

struct mention {
    struct bytes name;
    size_t order; /* 0: it was there; else the place in the change, from 1 */
};

static int compare_mentions(const void *a, const void *b)
{
    const struct mention *left = a, *right = b;
    int r = bytes_cmp(left->name, right->name);

    return r != 0 ? r : (left->order > right->order) - (left->order < right->order);
}

static size_t count_names(struct bytes names)
{
    struct wire_reader r = proto_v2_names_read(names);
    struct bytes name;
    size_t count = 0;

    while (proto_v2_names_next(&r, &name))
        count++;
    return count;
}

static size_t add_mentions(struct mention *list, size_t at, struct bytes names, bool is_change)
{
    struct wire_reader r = proto_v2_names_read(names);
    size_t order = 0;

    for (; proto_v2_names_next(&r, &list[at].name); at++)
        list[at].order = is_change ? ++order : 0;
    return at;
}

/* The names of `old` with those of `change`, or without them, sorted. *ret_odd: the first of the change
 * that was there already, or was not; without data: none. */
static void combine(struct bytes old, struct bytes change, bool add, struct buf *ret,
                    struct bytes *ret_odd)
{
    size_t count = 0, end, odd_order = SIZE_MAX;
    struct mention *list = xcalloc(count_names(old) + count_names(change) + 1, sizeof(*list));

    count = add_mentions(list, add_mentions(list, 0, old, false), change, true);
    qsort(list, count, sizeof(*list), compare_mentions);
    *ret_odd = BYTES_EMPTY;
    proto_v2_names_begin(ret);
    for (size_t i = 0; i < count; i = end) {
        bool was_there = list[i].order == 0;
        size_t first, odd;

        for (end = i + 1; end < count && bytes_eq(list[end].name, list[i].name);)
            end++;
        for (first = i; first < end && list[first].order == 0;)
            first++;
        odd = was_there == add ? first : first + 1;
        if (odd < end && list[odd].order < odd_order) {
            odd_order = list[odd].order;
            *ret_odd = list[odd].name;
        }
        if (add || first == end)
            proto_v2_names_add(ret, list[i].name);
    }
    free(list);
}

/* ---- tables ---- */

static uint64_t use(struct v2_auth *a)
{
    uint64_t indexes = a->used ? 0 : FIRST_INDEXES;

    a->used = true;
    return indexes;
}

static void add_account(struct v2_accounts *t, const struct proto_v2_auth_change *m)
{
    struct v2_account account = {0};
    size_t at = 0;

    buf_append_bytes(&account.name, m->name);
    buf_append_bytes(&account.password, m->password);
    for (size_t i = 0; i < PROTO_V2_AUTH_LISTS; i++)
        buf_append_bytes(&account.lists[i], m->set[i]);
    while (at < t->count && bytes_cmp(buf_bytes(&t->items[at].name), m->name) < 0)
        at++;
    t->items = xreallocarray(t->items, t->count + 1, sizeof(t->items[0]));
    memmove(&t->items[at + 1], &t->items[at], (t->count - at) * sizeof(t->items[0]));
    t->items[at] = account;
    t->count++;
}

static void remove_account(struct v2_accounts *t, struct v2_account *account)
{
    size_t at = (size_t)(account - t->items);

    buf_fini(&account->name);
    buf_fini(&account->password);
    for (size_t i = 0; i < PROTO_V2_AUTH_LISTS; i++)
        buf_fini(&account->lists[i]);
    t->count--;
    memmove(account, account + 1, (t->count - at) * sizeof(*account));
}

static void replace(struct buf *old, struct buf *new)
{
    buf_fini(old);
    *old = *new;
    *new = BUF_INIT;
}

/* ---- users ---- */

static void tell_user(struct buf *body, struct bytes name, struct bytes roles)
{
    buf_appendf(body, "{\"user\":");
    go_text_json(body, name);
    buf_appendf(body, ",\"roles\":");
    v2_auth_json_names(body, roles);
    buf_appendf(body, "}\n");
}

static uint64_t create_user(struct v2_auth *a, const struct proto_v2_auth_change *m,
                            int *ret_status, struct buf *body)
{
    CLEANUP(buf_fini) struct buf room = BUF_INIT;
    struct v2_account *user;
    uint64_t indexes;

    if (m->password.len == 0) {
        *ret_status =
            v2_auth_refuse(body, 400, "Cannot create user ", m->name, " with an empty password");
        return 0;
    }
    indexes = use(a);
    if (v2_accounts_find(&a->users, m->name) != NULL) {
        *ret_status = v2_auth_refuse(body, 409, "User ", m->name, " already exists.");
        return indexes;
    }
    add_account(&a->users, m);
    user = v2_accounts_find(&a->users, m->name);
    tell_user(body, m->name, v2_auth_roles_of(user, &room));
    return indexes + 1;
}

/* etcd's text names the role, then the user. */
static int refuse_role(struct buf *body, const char *before, struct bytes role, struct bytes user)
{
    CLEANUP(buf_fini) struct buf names = BUF_INIT;

    buf_append_bytes(&names, role);
    buf_appendf(&names, " for user ");
    buf_append_bytes(&names, user);
    return v2_auth_refuse(body, 409, before, buf_bytes(&names), "");
}

static uint64_t update_user(struct v2_auth *a, struct v2_account *user,
                            const struct proto_v2_auth_change *m, int *ret_status, struct buf *body)
{
    CLEANUP(buf_fini) struct buf room = BUF_INIT;
    CLEANUP(buf_fini) struct buf granted = BUF_INIT;
    CLEANUP(buf_fini) struct buf roles = BUF_INIT;
    struct bytes old = v2_auth_roles_of(user, &room), odd;

    combine(old, m->grant[0], true, &granted, &odd);
    if (odd.data != NULL) {
        *ret_status = refuse_role(body, "Granting duplicate role ", odd, m->name);
        return 0;
    }
    combine(buf_bytes(&granted), m->revoke[0], false, &roles, &odd);
    if (odd.data != NULL) {
        *ret_status = refuse_role(body, "Revoking ungranted role ", odd, m->name);
        return 0;
    }
    if (m->password.len == 0 && bytes_eq(old, buf_bytes(&roles))) {
        *ret_status =
            v2_auth_refuse(body, 400, "User not updated. Use grant/revoke/password to update the ",
                           BYTES_LIT("user."), "");
        return 0;
    }
    if (m->password.len != 0) {
        buf_clear(&user->password);
        buf_append_bytes(&user->password, m->password);
    }
    tell_user(body, m->name, buf_bytes(&roles));
    replace(&user->lists[0], &roles);
    return 1;
}

static uint64_t put_user(struct v2_auth *a, const struct proto_v2_auth_change *m, int *ret_status,
                         struct buf *body)
{
    bool changes = proto_v2_names_are_any(m->grant[0]) || proto_v2_names_are_any(m->revoke[0]);
    struct v2_account *user = v2_accounts_find(&a->users, m->name);

    if (!changes && proto_v2_names_are_any(m->set[0]))
        return create_user(a, m, ret_status, body);
    if (user != NULL)
        return update_user(a, user, m, ret_status, body);
    if (changes) {
        *ret_status = v2_auth_refuse(body, 404, "User ", m->name, " does not exist.");
        return 0;
    }
    *ret_status = CREATED;
    return create_user(a, m, ret_status, body);
}

static uint64_t delete_user(struct v2_auth *a, const struct proto_v2_auth_change *m,
                            int *ret_status, struct buf *body)
{
    struct v2_account *user = v2_accounts_find(&a->users, m->name);
    uint64_t indexes;

    if (a->enabled && bytes_eq(m->name, V2_AUTH_ROOT)) {
        *ret_status = v2_auth_refuse(body, 403, "Cannot delete root user while auth is enabled.",
                                     BYTES_EMPTY, "");
        return 0;
    }
    indexes = use(a);
    if (user == NULL) {
        *ret_status = v2_auth_refuse(body, 404, "User ", m->name, " does not exist");
        return indexes;
    }
    remove_account(&a->users, user);
    return indexes + 1;
}

/* ---- roles ---- */

static bool is_root(const struct proto_v2_auth_change *m, int *ret_status, struct buf *body)
{
    if (!bytes_eq(m->name, V2_AUTH_ROOT))
        return false;
    *ret_status = v2_auth_refuse(body, 403, "Cannot modify role ", m->name, ": is root role.");
    return true;
}

static uint64_t create_role(struct v2_auth *a, const struct proto_v2_auth_change *m,
                            int *ret_status, struct buf *body)
{
    uint64_t indexes = use(a);

    if (v2_accounts_find(&a->roles, m->name) != NULL) {
        *ret_status = v2_auth_refuse(body, 409, "Role ", m->name, " already exists.");
        return indexes;
    }
    add_account(&a->roles, m);
    v2_auth_json_role(body, m->name, m->set[0], m->set[1]);
    buf_append_u8(body, '\n');
    *ret_status = CREATED;
    return indexes + 1;
}

static uint64_t update_role(struct v2_auth *a, const struct proto_v2_auth_change *m,
                            int *ret_status, struct buf *body)
{
    static const char *const duplicate[] = {"Granting duplicate read permission ",
                                            "Granting duplicate write permission "};
    struct v2_account *role = v2_accounts_find(&a->roles, m->name);
    struct buf lists[PROTO_V2_AUTH_LISTS] = {BUF_INIT, BUF_INIT};
    struct bytes odd = BYTES_EMPTY;
    bool changed = false;

    if (role == NULL) {
        *ret_status = v2_auth_refuse(body, 404, "Role ", m->name, " does not exist.");
        return 0;
    }
    for (size_t i = 0; i < PROTO_V2_AUTH_LISTS && odd.data == NULL; i++) {
        CLEANUP(buf_fini) struct buf granted = BUF_INIT;
        struct bytes not_there; /* etcd passes over it */

        combine(buf_bytes(&role->lists[i]), m->grant[i], true, &granted, &odd);
        if (odd.data != NULL)
            *ret_status = v2_auth_refuse(body, 409, duplicate[i], odd, "");
        combine(buf_bytes(&granted), m->revoke[i], false, &lists[i], &not_there);
        changed = changed || !bytes_eq(buf_bytes(&lists[i]), buf_bytes(&role->lists[i]));
    }
    if (odd.data == NULL && !changed)
        *ret_status = v2_auth_refuse(
            body, 400, "Role not updated. Use grant/revoke to update the role.", BYTES_EMPTY, "");
    changed = changed && odd.data == NULL;
    for (size_t i = 0; i < PROTO_V2_AUTH_LISTS; i++) {
        if (changed)
            replace(&role->lists[i], &lists[i]);
        buf_fini(&lists[i]);
    }
    if (!changed)
        return 0;
    v2_auth_json_role(body, m->name, buf_bytes(&role->lists[0]), buf_bytes(&role->lists[1]));
    buf_append_u8(body, '\n');
    return 1;
}

static uint64_t put_role(struct v2_auth *a, const struct proto_v2_auth_change *m, int *ret_status,
                         struct buf *body)
{
    bool changes = false;

    for (size_t i = 0; i < PROTO_V2_AUTH_LISTS; i++)
        changes =
            changes || proto_v2_names_are_any(m->grant[i]) || proto_v2_names_are_any(m->revoke[i]);
    if (is_root(m, ret_status, body))
        return 0;
    return changes ? update_role(a, m, ret_status, body) : create_role(a, m, ret_status, body);
}

static uint64_t delete_role(struct v2_auth *a, const struct proto_v2_auth_change *m,
                            int *ret_status, struct buf *body)
{
    struct v2_account *role = v2_accounts_find(&a->roles, m->name);
    uint64_t indexes;

    if (is_root(m, ret_status, body))
        return 0;
    indexes = use(a);
    if (role == NULL) {
        *ret_status = v2_auth_refuse(body, 404, "Role ", m->name, " doesn't exist.");
        return indexes;
    }
    remove_account(&a->roles, role);
    return indexes + 1;
}

/* ---- on and off ---- */

static uint64_t enable(struct v2_auth *a, int *ret_status, struct buf *body)
{
    uint64_t indexes = 1;

    if (a->enabled || v2_accounts_find(&a->users, V2_AUTH_ROOT) == NULL) {
        *ret_status = v2_auth_refuse(
            body, 409, a->enabled ? "already enabled" : "No root user available, please create one",
            BYTES_EMPTY, "");
        return 0;
    }
    if (v2_accounts_find(&a->roles, V2_AUTH_GUEST) == NULL) {
        add_account(&a->roles,
                    &(struct proto_v2_auth_change){
                        .name = V2_AUTH_GUEST, .set = {v2_auth_everything, v2_auth_everything}});
        indexes++;
    }
    a->enabled = true;
    return indexes;
}

static uint64_t disable(struct v2_auth *a, int *ret_status, struct buf *body)
{
    if (!a->enabled) {
        *ret_status = v2_auth_refuse(body, 409, "already disabled", BYTES_EMPTY, "");
        return 0;
    }
    a->enabled = false;
    return 1;
}

static uint64_t execute(struct v2_auth *a, const struct proto_v2_auth_change *m, int *ret_status,
                        struct buf *body)
{
    switch (m->op) {
    case PROTO_V2_AUTH_PUT_USER:
        return put_user(a, m, ret_status, body);
    case PROTO_V2_AUTH_DELETE_USER:
        return delete_user(a, m, ret_status, body);
    case PROTO_V2_AUTH_PUT_ROLE:
        return put_role(a, m, ret_status, body);
    case PROTO_V2_AUTH_DELETE_ROLE:
        return delete_role(a, m, ret_status, body);
    case PROTO_V2_AUTH_ENABLE:
        return enable(a, ret_status, body);
    case PROTO_V2_AUTH_DISABLE:
        break;
    }
    return disable(a, ret_status, body);
}

uint64_t v2_auth_change(struct v2_auth *a, const struct proto_v2_auth_change *m, int *ret_status,
                        struct buf *body)
{
    uint64_t indexes;

    *ret_status = OK;
    indexes = execute(a, m, ret_status, body);
    a->revision += indexes > 0;
    return indexes;
}
