/* See forward_headers.h. */
#include "proxyd/forward/forward_headers.h"

#include <string.h>
#include <strings.h>

#include "lib/http/http_access.h"
#include "lib/http/http_client.h"
#include "lib/loop/loop.h"
#include "lib/server/audit_needs.h"
#include "lib/server/call.h"
#include "lib/server/client.h"
#include "lib/server/json_switch.h"
#include "lib/server/passive.h"
#include "lib/server/rebinding.h"
#include "lib/server/server.h"
#include "lib/util/text/digits.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/peek.h"

#define PROXY_IDS BYTES_LIT(SERVER_PROXY_FIELD)
#define FORWARDED_FOR BYTES_LIT("x-forwarded-for")
#define WAITED BYTES_LIT(SERVER_WAITED_FIELD)
#define RETRIES BYTES_LIT(SERVER_RETRIES_FIELD)
#define INCARNATION BYTES_LIT(SERVER_INCARNATION_FIELD)
#define VIA BYTES_LIT("via")
/* With this field, members do not take the name in the proxy's certificate for a user. */
#define FOR_OTHERS BYTES_LIT("grpcgateway-accept")

/* ---- which fields pass ---- */

static inline bool is_in(struct bytes name, const struct bytes *names, size_t count)
{
#pragma GCC unroll 16 /* the names then become constants */
    for (size_t i = 0; i < count; i++)
        if (name.len == names[i].len && memcmp(name.data, names[i].data, name.len) == 0)
            return true;
    return false;
}

/* RFC 9110 section 7.6.1, and the fields that lib/http writes itself. */
static bool is_hop_by_hop(struct bytes name)
{
    static const struct bytes names[] = {
        BYTES_LIT("te"),
        BYTES_LIT("host"),
        BYTES_LIT("expect"),
        BYTES_LIT("trailer"),
        BYTES_LIT("upgrade"),
        BYTES_LIT("trailers"),
        BYTES_LIT("connection"),
        BYTES_LIT("keep-alive"),
        BYTES_LIT("content-length"),
        BYTES_LIT("http2-settings"),
        BYTES_LIT("proxy-connection"),
        BYTES_LIT("transfer-encoding"),
        BYTES_LIT("proxy-authenticate"),
        BYTES_LIT("proxy-authorization"),
    };

    return name.len == 0 || name.data[0] == ':' || is_in(name, names, ARRAY_LEN(names));
}

static bool list_has(struct bytes list, struct bytes name)
{
    for (size_t at = 0, len; at < list.len; at += len + 1) {
        for (len = 0; at + len < list.len && strchr(", \t", list.data[at + len]) == NULL;)
            len++;
        if (len == name.len &&
            strncasecmp((const char *)list.data + at, (const char *)name.data, len) == 0)
            return true;
    }
    return false;
}

/* Appends the values of all fields of this name, each followed by ", ". */
static void join_values(struct buf *out, const struct http_req *req, struct bytes name)
{
    if (http_req_header_named(req, name).data == NULL)
        return;
    for (size_t i = 0; i < http_req_header_count(req); i++) {
        struct http_header h = http_req_header_at(req, i);

        if (h.value.len != 0 && bytes_eq(h.name, name)) {
            buf_append_bytes(out, h.value);
            buf_append_bytes(out, BYTES_LIT(", "));
        }
    }
}

/* ---- the list ---- */

static inline void add(struct proxyd *p, struct bytes name, struct bytes value)
{
    *(struct http_header *)(void *)buf_reserve(&p->fields, sizeof(struct http_header)) =
        (struct http_header){name, value};
    p->fields.len += sizeof(struct http_header);
}

static struct forward_fields fields_of(const struct proxyd *p)
{
    return (struct forward_fields){(const struct http_header *)(void *)p->fields.data,
                                   p->fields.len / sizeof(struct http_header)};
}

/* Without its port. */
static struct bytes client_of(const struct http_req *req)
{
    struct bytes peer = bytes_str(http_req_peer(req));
    const uint8_t *colon = memrchr(peer.data, ':', peer.len);

    return colon != NULL ? bytes_of(peer.data, (size_t)(colon - peer.data)) : peer;
}

const char *forward_console_of(const struct proxyd *p, const struct server_request *r)
{
    if (!server_request_is_from_console(r))
        return NULL;
    if (r->is_console ? p->conf->console_explicit
                      : bytes_eq(http_req_header(r->http, SERVER_CONSOLE_FIELD),
                                 BYTES_LIT(SERVER_CONSOLE_EXPLICIT)))
        return SERVER_CONSOLE_EXPLICIT;
    return "1";
}

char *forward_chain_of(const struct server_request *r)
{
    struct buf text = BUF_INIT;

    join_values(&text, r->http, FORWARDED_FOR);
    buf_append_bytes(&text, client_of(r->http));
    buf_append_u8(&text, '\0');
    return (char *)text.data;
}

static struct bytes via_of(const struct http_req *req)
{
    if (http_req_version(req) == HTTP_VERSION_2)
        return BYTES_LIT("2 conclave");
    return http_req_version(req) == HTTP_VERSION_1_1 ? BYTES_LIT("1.1 conclave")
                                                     : BYTES_LIT("1.0 conclave");
}

/* The text that a list points into, in the order in which it is written. */
enum {
    TEXT_FORWARDED_FOR,
    TEXT_PROXY_IDS,
    TEXT_VIA,
    TEXT_CONNECTION,
    TEXT_TIMEOUT,
    TEXT_WAITED,
    TEXT_CLIENT,
    TEXT_COUNT
};

/* Starts a request's list with the fields to which each proxy adds itself. `timeout_ms` is -1 for
 * none. Returns the names that the Connection field declares hop-by-hop. */
static struct bytes begin_request(struct proxyd *p, const struct http_req *req, int64_t timeout_ms)
{
    enum { MS_MAX = 99999999 };   /* grpc-timeout has eight digits */
    enum { WAITED_STEP_MS = 10 }; /* Equal header blocks are cheaper for both sides. */
    const struct server_request *r = server_request_of(req);
    uint64_t waited_ms = r->queued_ns / 1000000;
    const struct bytes names[] = {FORWARDED_FOR, PROXY_IDS, VIA};
    const struct bytes own[] = {client_of(req), bytes_str(p->id), via_of(req)};
    struct buf *text = &p->field_text;
    size_t at[TEXT_COUNT + 1] = {0};
    struct bytes values[TEXT_COUNT];

    buf_clear(&p->fields);
    buf_clear(text);
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        join_values(text, req, names[i]);
        buf_append_bytes(text, own[i]);
        at[i + 1] = text->len;
    }
    if (http_req_version(req) != HTTP_VERSION_2)
        join_values(text, req, BYTES_LIT("connection"));
    at[TEXT_TIMEOUT] = text->len;
    if (timeout_ms >= 0) {
        digits_append(
            text, (uint64_t)(timeout_ms <= MS_MAX ? timeout_ms : MIN(timeout_ms / 1000, MS_MAX)),
            10);
        buf_append_u8(text, timeout_ms <= MS_MAX ? 'm' : 'S');
    }
    at[TEXT_WAITED] = text->len;
    if (waited_ms >= WAITED_STEP_MS / 2)
        digits_append(text, (waited_ms + WAITED_STEP_MS / 2) / WAITED_STEP_MS * WAITED_STEP_MS, 10);
    at[TEXT_CLIENT] = text->len;
    if (server_is_busy(r->server))
        digits_append(text, server_request_connection_hash(r), 16);
    at[TEXT_COUNT] = text->len;
    for (size_t i = 0; i < TEXT_COUNT; i++)
        values[i] = bytes_of(text->data + at[i], at[i + 1] - at[i]);
    for (size_t i = 0; i < ARRAY_LEN(names); i++)
        add(p, names[i], values[i]);
    add(p, FOR_OTHERS, BYTES_LIT("application/grpc"));
    add(p, RETRIES, bytes_str(p->id));
    if (r->is_console)
        add(p, BYTES_LIT(SERVER_CONSOLE_FIELD), bytes_str(forward_console_of(p, r)));
    if (timeout_ms >= 0)
        add(p, BYTES_LIT("grpc-timeout"), values[TEXT_TIMEOUT]);
    if (values[TEXT_WAITED].len != 0)
        add(p, WAITED, values[TEXT_WAITED]);
    if (values[TEXT_CLIENT].len != 0)
        add(p, BYTES_LIT(SERVER_CONNECTION_FIELD), values[TEXT_CLIENT]);
    return values[TEXT_CONNECTION];
}

static bool is_end_to_end(struct bytes name, struct bytes connection)
{
    static const struct bytes own[] = {FORWARDED_FOR, PROXY_IDS, VIA, FOR_OTHERS, RETRIES};

    return !is_hop_by_hop(name) && !is_in(name, own, ARRAY_LEN(own)) && !list_has(connection, name);
}

static bool wants_incarnation(const struct server_request *r)
{
    return http_req_header_named(r->http, INCARNATION).data != NULL;
}

struct forward_fields forward_fields_of_request(struct proxyd *p, const struct server_request *r,
                                                bool asks_incarnation)
{
    struct bytes connection = begin_request(p, r->http, -1);
    bool is_foreign = server_request_origin_is_foreign(r);

    for (size_t i = 0; i < http_req_header_count(r->http); i++) {
        struct http_header h = http_req_header_at(r->http, i);

        /* The proxy's own origin would be foreign to a member. */
        if (bytes_eq(h.name, BYTES_LIT("origin")) ? is_foreign : is_end_to_end(h.name, connection))
            add(p, h.name, h.value);
    }
    /* The member gets another Host, so it could not tell that this is the proxy's own page. */
    if (is_foreign && (r->is_console || !http_origin_is_other_site(r->http)) &&
        http_req_header(r->http, "sec-fetch-site").data == NULL)
        add(p, BYTES_LIT("sec-fetch-site"), BYTES_LIT("same-origin"));
    if (rebinding_is_suspected(r))
        add(p, BYTES_LIT(REBINDING_FIELD), BYTES_LIT("1"));
    if (asks_incarnation && !wants_incarnation(r))
        add(p, INCARNATION, BYTES_LIT("?"));
    return fields_of(p);
}

struct forward_fields forward_fields_of_call(struct proxyd *p, const struct server_call *call)
{
    /* The proxy frames the message anew, and takes no compressed response. */
    static const struct bytes replaced[] = {
        BYTES_LIT("token"),         BYTES_LIT("content-type"),  BYTES_LIT("grpc-timeout"),
        BYTES_LIT("authorization"), BYTES_LIT("grpc-encoding"), BYTES_LIT("grpc-accept-encoding"),
    };
    const struct http_req *req = call->request->http;
    struct bytes prefix = bytes_str(server_call_metadata_prefix(call)), connection;
    uint64_t now_ns = loop_now_ns(p->loop);
    int64_t timeout_ms = -1;

    if (call->deadline_ns != 0) /* rounded up, so that the member does not give up first */
        timeout_ms = (int64_t)((MAX(call->deadline_ns, now_ns) - now_ns) / 1000000) + 2;
    connection = begin_request(p, req, timeout_ms);
    add(p, BYTES_LIT("content-type"), BYTES_LIT("application/grpc"));
    add(p, BYTES_LIT("te"), BYTES_LIT("trailers"));
    if (call->is_compressed)
        add(p, BYTES_LIT("grpc-encoding"), http_req_header(req, "grpc-encoding"));
    if (call->token.data != NULL)
        add(p, BYTES_LIT("token"), call->token);
    if (prefix.len != 0 && server_request_is_passive(call->request))
        add(p, BYTES_LIT(SERVER_PASSIVE_FIELD), BYTES_LIT("1"));
    for (size_t i = 0; i < http_req_header_count(req); i++) {
        struct http_header h = http_req_header_at(req, i);
        struct bytes name;

        if (!peek_starts_with(h.name, prefix) || list_has(connection, h.name))
            continue;
        name = bytes_of(h.name.data + prefix.len, h.name.len - prefix.len);
        if (!is_in(name, replaced, ARRAY_LEN(replaced)) && is_end_to_end(name, BYTES_EMPTY))
            add(p, name, h.value);
    }
    return fields_of(p);
}

static bool is_for_console(struct bytes name)
{
    for (size_t i = 0; i < SERVER_CONSOLE_FIELDS; i++)
        if (bytes_eq(name, server_console_fields[i].name))
            return false;
    return !server_console_drops_field(name);
}

/* A page may read a forwarded response only if both the member and the proxy allow its origin. */
struct forward_fields forward_fields_of_response(struct proxyd *p, const struct server_request *r,
                                                 const struct http_call *upstream)
{
    struct http_header cors[HTTP_CORS_HEADERS], user;
    bool allows_origin = http_cors_headers(r->http, p->conf->server.cors, cors) != 0;

    buf_clear(&p->fields);
    buf_clear(&p->field_text);
    for (size_t i = 0; i < http_call_header_count(upstream); i++) {
        struct http_header h = http_call_header_at(upstream, i);

        if (!is_hop_by_hop(h.name) && !bytes_eq(h.name, BYTES_LIT(SERVER_USER_FIELD)) &&
            (!bytes_eq(h.name, INCARNATION) || wants_incarnation(r)) &&
            (!r->is_console || is_for_console(h.name)) &&
            (allows_origin || !peek_starts_with(h.name, BYTES_LIT("access-control-"))))
            add(p, h.name, h.value);
    }
    if (r->is_console)
        buf_append(&p->fields, server_console_fields, sizeof(server_console_fields));
    if (server_request_user_field(r, &p->field_text, &user))
        add(p, user.name, user.value);
    return fields_of(p);
}
