/* See describe.h: requests other than v3 calls. Only paths are read, never queries or bodies. */
#include "lib/audit/describe.h"

#include <inttypes.h>

#include "lib/http/http_path.h"
#include "lib/server/request.h"

static bool is_route(const struct server_request *r, const char *route)
{
    return r->route != NULL && strcmp(r->route, route) == 0;
}

static bool skip_prefix(struct bytes *path, const char *prefix)
{
    size_t len = strlen(prefix);

    if (path->len < len || memcmp(path->data, prefix, len) != 0)
        return false;
    *path = bytes_of(path->data + len, path->len - len);
    return true;
}

/* The v2 API also uses 403 for a directory that is not empty, or a role that cannot be changed. */
static enum audit_result result_of(const struct server_request *r, int status)
{
    if (r->is_refused || status == 401 ||
        (status == 403 && !is_route(r, "/v2/keys") && !is_route(r, "/v2/auth")))
        return AUDIT_DENIED;
    if (status == 0 || status >= 500)
        return AUDIT_UNKNOWN;
    return status < 300 ? AUDIT_OK : AUDIT_FAILED;
}

/* `text` holds the path. A POST creates a key that is named after its index. */
static void describe_key(struct audit_record *record, const struct server_request *r,
                         struct buf *text)
{
    size_t start = strlen("/v2/keys");
    struct request_key key = {.use = record->kind == AUDIT_READ       ? REQUEST_KEY_READ
                                     : strcmp(r->verb, "DELETE") == 0 ? REQUEST_KEY_DELETE
                                                                      : REQUEST_KEY_PUT};

    if (text->data[text->len - 1] == '/')
        text->len--;
    if (record->result == AUDIT_OK)
        record->revision = r->v2_number;
    if (record->revision != 0 && strcmp(r->verb, "POST") == 0)
        buf_appendf(text, "/%020" PRIu64, record->revision);
    key.key = text->len > start ? bytes_of(text->data + start, text->len - start) : BYTES_LIT("/");
    record->keys[record->key_count++] =
        (struct audit_key){.named = key, .is_recursive = r->v2_is_recursive};
}

static uint64_t parse_member_id(struct bytes text)
{
    char copy[17] = "";

    if (text.len < sizeof(copy))
        memcpy(copy, text.data, text.len);
    return strtoumax(copy, NULL, 16);
}

void audit_describe_v2_path(struct audit_record *record, const struct server_request *r,
                            struct buf *text)
{
    struct bytes path, bad;

    (void)http_unescape(text, http_path_only(http_req_path(r->http)), false, &bad);
    path = buf_bytes(text);
    record->change = r->v2_change;
    if (is_route(r, "/v2/keys") && skip_prefix(&path, "/v2/keys"))
        describe_key(record, r, text);
    else if (skip_prefix(&path, "/v2/auth/users/"))
        record->target_user = path;
    else if (skip_prefix(&path, "/v2/auth/roles/"))
        record->target_role = path;
    else if (skip_prefix(&path, "/v2/auth/enable"))
        record->route = "/v2/auth/enable";
    else if (skip_prefix(&path, "/v2/members/") && path.len != 0)
        record->member = parse_member_id(path);
    else if (is_route(r, "/v2/members"))
        record->member = r->v2_number;
}

void audit_describe_http(struct audit_record *record, const struct server_request *r)
{
    bool writes = strcmp(r->verb, "PUT") == 0 || strcmp(r->verb, "POST") == 0 ||
                  strcmp(r->verb, "DELETE") == 0;

    record->status = http_req_status(r->http);
    record->result = result_of(r, record->status);
    if (writes && is_route(r, "/v2/keys"))
        record->kind = AUDIT_WRITE;
    else if (writes && (is_route(r, "/v2/auth") || is_route(r, "/v2/members")))
        record->kind = AUDIT_ADMIN;
}
