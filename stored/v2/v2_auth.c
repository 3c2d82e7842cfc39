/* The tables, and what follows from them. */
#include "stored/v2/v2_auth.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

enum { AUTH_ENABLED = 1, AUTH_USED = 2, AUTH_FLAGS = 3 };

/* ---- tables ---- */

static void account_fini(struct v2_account *account)
{
    buf_fini(&account->name);
    buf_fini(&account->password);
    for (size_t i = 0; i < PROTO_V2_AUTH_LISTS; i++)
        buf_fini(&account->lists[i]);
}

static void accounts_fini(struct v2_accounts *t)
{
    for (size_t i = 0; i < t->count; i++)
        account_fini(&t->items[i]);
    free(t->items);
    *t = (struct v2_accounts){0};
}

void v2_auth_fini(struct v2_auth *a)
{
    accounts_fini(&a->users);
    accounts_fini(&a->roles);
    *a = (struct v2_auth){0};
}

static int by_name(const void *name, const void *account)
{
    return bytes_cmp(*(const struct bytes *)name,
                     buf_bytes(&((const struct v2_account *)account)->name));
}

struct v2_account *v2_accounts_find(const struct v2_accounts *t, struct bytes name)
{
    return t->count == 0 ? NULL : bsearch(&name, t->items, t->count, sizeof(t->items[0]), by_name);
}

/* ---- as bytes ---- */

static void put_accounts(struct buf *b, const struct v2_accounts *t)
{
    wire_put_u32(b, (uint32_t)t->count);
    for (size_t i = 0; i < t->count; i++) {
        const struct v2_account *account = &t->items[i];

        wire_put_bytes(b, buf_bytes(&account->name));
        wire_put_bytes(b, buf_bytes(&account->password));
        for (size_t k = 0; k < PROTO_V2_AUTH_LISTS; k++)
            wire_put_bytes(b, buf_bytes(&account->lists[k]));
    }
}

static void get_accounts(struct wire_reader *r, struct v2_accounts *t)
{
    uint32_t count = wire_get_u32(r);
    size_t room = 0;

    for (; t->count < count && !r->bad; t->count++) {
        struct v2_account *account;

        if (t->count == room) { /* as many as there are, whatever the number says */
            room = MAX(room * 2, (size_t)8);
            t->items = xrealloc(t->items, room * sizeof(t->items[0]));
        }
        account = &t->items[t->count];
        *account = (struct v2_account){0};
        buf_append_bytes(&account->name, wire_get_bytes(r));
        buf_append_bytes(&account->password, wire_get_bytes(r));
        for (size_t k = 0; k < PROTO_V2_AUTH_LISTS; k++)
            buf_append_bytes(&account->lists[k], wire_get_bytes(r));
        if (t->count > 0 &&
            bytes_cmp(buf_bytes(&t->items[t->count - 1].name), buf_bytes(&account->name)) >= 0)
            r->bad = true;
    }
}

void v2_auth_encode(const struct v2_auth *a, struct buf *b)
{
    wire_put_u8(b, (uint8_t)((a->enabled ? AUTH_ENABLED : 0) | (a->used ? AUTH_USED : 0)));
    wire_put_u64(b, a->revision);
    put_accounts(b, &a->users);
    put_accounts(b, &a->roles);
}

int v2_auth_decode(struct v2_auth *a, struct bytes table)
{
    struct wire_reader r = wire_reader(table);
    uint8_t flags = wire_get_u8(&r);
    struct v2_auth read = {.enabled = (flags & AUTH_ENABLED) != 0,
                           .used = (flags & AUTH_USED) != 0,
                           .revision = wire_get_u64(&r)};

    get_accounts(&r, &read.users);
    get_accounts(&r, &read.roles);
    if (wire_reader_done(&r) != 0 || (flags & ~AUTH_FLAGS) != 0) {
        v2_auth_fini(&read);
        return -EBADMSG;
    }
    v2_auth_fini(a);
    *a = read;
    return 0;
}

/* ---- rights ---- */

struct bytes v2_auth_roles_of(const struct v2_account *user, struct buf *room)
{
    struct bytes roles = buf_bytes(&user->lists[0]);

    if (!bytes_eq(buf_bytes(&user->name), V2_AUTH_ROOT) || proto_v2_names_have(roles, V2_AUTH_ROOT))
        return roles;
    buf_clear(room);
    if (roles.len == 0)
        proto_v2_names_begin(room);
    buf_append_bytes(room, roles);
    proto_v2_names_add(room, V2_AUTH_ROOT);
    return buf_bytes(room);
}

bool v2_auth_is_root(const struct v2_auth *a, struct bytes name)
{
    const struct v2_account *user = v2_accounts_find(&a->users, name);

    return user != NULL && (bytes_eq(name, V2_AUTH_ROOT) ||
                            proto_v2_names_have(buf_bytes(&user->lists[0]), V2_AUTH_ROOT));
}

/* While v2 authentication is off, access is all or nothing, and no entry depends on this result.
 * gatewayd then closes the v2 API beside v3 logins if the mark exists, whatever its permissions. */
bool v2_auth_allows_guests(const struct v2_auth *a, bool write)
{
    const struct v2_account *guest = v2_accounts_find(&a->roles, V2_AUTH_GUEST);

    if (!a->enabled)
        return v2_accounts_find(&a->roles, BYTES_LIT(PROTO_V2_ROLE_CLOSED)) == NULL;
    return guest != NULL && proto_v2_names_are_any(buf_bytes(&guest->lists[write]));
}

/* Of the path as the client wrote it: with the slash at its end, if it had one. */
static bool begins_with(const struct v2_access *access, struct bytes prefix)
{
    struct bytes path = access->path.len > 1 ? access->path : BYTES_EMPTY;

    if (prefix.len <= path.len)
        return prefix.len == 0 || memcmp(path.data, prefix.data, prefix.len) == 0;
    return access->slash && prefix.len == path.len + 1 && prefix.data[path.len] == '/' &&
           (path.len == 0 || memcmp(path.data, prefix.data, path.len) == 0);
}

static bool matches(struct bytes pattern, const struct v2_access *access)
{
    size_t len = access->path.len > 1 ? access->path.len : 0;

    if (pattern.len == 0)
        return false;
    if (pattern.data[pattern.len - 1] == '*')
        return begins_with(access, bytes_of(pattern.data, pattern.len - 1));
    return !access->recursive && pattern.len == len + access->slash && begins_with(access, pattern);
}

static bool role_may(const struct v2_auth *a, struct bytes name, const struct v2_access *access)
{
    const struct v2_account *role;
    struct wire_reader r;
    struct bytes pattern;

    if (bytes_eq(name, V2_AUTH_ROOT))
        return true;
    role = v2_accounts_find(&a->roles, name);
    if (role == NULL)
        return false;
    r = proto_v2_names_read(buf_bytes(&role->lists[access->write]));
    while (proto_v2_names_next(&r, &pattern))
        if (matches(pattern, access))
            return true;
    return false;
}

bool v2_auth_may(const struct v2_auth *a, struct bytes name, const struct v2_access *access)
{
    struct v2_access plain = *access;
    const struct v2_account *user;
    struct wire_reader r;
    struct bytes role;

    if (name.len == 0) { /* etcd asks guests for no pattern with an asterisk */
        plain.recursive = false;
        return role_may(a, V2_AUTH_GUEST, &plain);
    }
    if (v2_auth_is_root(a, name))
        return true;
    user = v2_accounts_find(&a->users, name);
    if (user == NULL)
        return false;
    r = proto_v2_names_read(buf_bytes(&user->lists[0]));
    while (proto_v2_names_next(&r, &role))
        if (role_may(a, role, access))
            return true;
    return false;
}
