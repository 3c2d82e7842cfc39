/* Users and roles as clients see them (etcd v2http/client_auth.go). */
#include "stored/v2/v2_auth.h"

#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"
#include "stored/v2/v2_json.h"

const struct bytes v2_auth_everything = BYTES_LIT("\1\2\0\0\0/*");

int v2_auth_refuse(struct buf *body, int status, const char *before, struct bytes name,
                   const char *behind)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    buf_appendf(&text, "auth: %s", before);
    buf_append_bytes(&text, name);
    buf_appendf(&text, "%s", behind);
    buf_clear(body);
    buf_appendf(body, "{\"message\":");
    go_text_json(body, buf_bytes(&text));
    buf_append_u8(body, '}');
    return status;
}

void v2_auth_json_names(struct buf *b, struct bytes names)
{
    struct wire_reader r = proto_v2_names_read(names);
    struct bytes name;

    if (names.len == 0) {
        buf_appendf(b, "null");
        return;
    }
    buf_append_u8(b, '[');
    for (bool first = true; proto_v2_names_next(&r, &name); first = false) {
        buf_append(b, ",", !first);
        go_text_json(b, name);
    }
    buf_append_u8(b, ']');
}

void v2_auth_json_role(struct buf *b, struct bytes name, struct bytes read, struct bytes write)
{
    buf_appendf(b, "{\"role\":");
    go_text_json(b, name);
    buf_appendf(b, ",\"permissions\":{\"kv\":{\"read\":");
    v2_auth_json_names(b, read);
    buf_appendf(b, ",\"write\":");
    v2_auth_json_names(b, write);
    buf_appendf(b, "}}}");
}

static bool put_role(struct buf *b, const struct v2_auth *a, struct bytes name)
{
    const struct v2_account *role = v2_accounts_find(&a->roles, name);

    if (bytes_eq(name, V2_AUTH_ROOT))
        v2_auth_json_role(b, name, v2_auth_everything, v2_auth_everything);
    else if (role != NULL)
        v2_auth_json_role(b, name, buf_bytes(&role->lists[0]), buf_bytes(&role->lists[1]));
    else
        return false;
    return true;
}

/* {"user":...,"roles":[...]}; a role that is gone is left out, and told. room: for its name, too. */
static bool put_user(struct buf *b, const struct v2_auth *a, const struct v2_account *user,
                     struct buf *room, struct bytes *ret_missing)
{
    struct wire_reader r = proto_v2_names_read(v2_auth_roles_of(user, room));
    bool whole = true, begun = false;
    struct bytes role;

    buf_appendf(b, "{\"user\":");
    go_text_json(b, buf_bytes(&user->name));
    while (proto_v2_names_next(&r, &role)) {
        size_t at = b->len;

        buf_appendf(b, begun ? "," : ",\"roles\":[");
        if (put_role(b, a, role)) {
            begun = true;
            continue;
        }
        b->len = at;
        *ret_missing = whole ? role : *ret_missing;
        whole = false;
    }
    buf_appendf(b, begun ? "]}" : "}");
    return whole;
}

static int show_users(const struct v2_auth *a, struct buf *body)
{
    CLEANUP(buf_fini) struct buf room = BUF_INIT;
    struct bytes missing;

    buf_appendf(body, a->users.count == 0 ? "{\"users\":null" : "{\"users\":[");
    for (size_t i = 0; i < a->users.count; i++) {
        buf_append(body, ",", i > 0);
        put_user(body, a, &a->users.items[i], &room, &missing);
    }
    buf_appendf(body, a->users.count == 0 ? "}\n" : "]}\n");
    return 200;
}

static int show_user(const struct v2_auth *a, struct bytes name, struct buf *body)
{
    const struct v2_account *user = v2_accounts_find(&a->users, name);
    CLEANUP(buf_fini) struct buf room = BUF_INIT;
    struct bytes missing;

    if (user == NULL)
        return v2_auth_refuse(body, 404, "User ", name, " does not exist.");
    if (!put_user(body, a, user, &room, &missing))
        return v2_auth_refuse(body, 404, "Role ", missing, " does not exist.");
    buf_append_u8(body, '\n');
    return 200;
}

/* root stands where its name belongs. */
static int show_roles(const struct v2_auth *a, struct buf *body)
{
    bool root_told = false;

    buf_appendf(body, "{\"roles\":[");
    for (size_t i = 0; i < a->roles.count; i++) {
        struct bytes name = buf_bytes(&a->roles.items[i].name);

        if (!root_told && bytes_cmp(name, V2_AUTH_ROOT) > 0) {
            put_role(body, a, V2_AUTH_ROOT);
            buf_append_u8(body, ',');
            root_told = true;
        }
        put_role(body, a, name);
        buf_append(body, ",", i + 1 < a->roles.count || !root_told);
    }
    if (!root_told)
        put_role(body, a, V2_AUTH_ROOT);
    buf_appendf(body, "]}\n");
    return 200;
}

int v2_auth_show(const struct v2_auth *a, const struct proto_v2_auth_get *m, struct buf *body)
{
    switch (m->question) {
    case PROTO_V2_AUTH_ENABLED:
        buf_appendf(body, "{\"enabled\":%s}\n", a->enabled ? "true" : "false");
        return 200;
    case PROTO_V2_AUTH_IS_ROOT:
        return 200;
    case PROTO_V2_AUTH_USERS:
        return show_users(a, body);
    case PROTO_V2_AUTH_USER:
        return show_user(a, m->name, body);
    case PROTO_V2_AUTH_ROLES:
        return show_roles(a, body);
    case PROTO_V2_AUTH_ROLE:
        break;
    }
    if (!put_role(body, a, m->name))
        return v2_auth_refuse(body, 404, "Role ", m->name, " does not exist.");
    buf_append_u8(body, '\n');
    return 200;
}
