/* See forward_headers.h. */
#include "proxyd/forward_headers.h"

#include <string.h>

#include "lib/http/http_access.h"
#include "lib/http/http_client.h"
#include "lib/http/http_server.h"
#include "lib/http/websocket_server.h"
#include "lib/util/macros.h"
#include "proxyd/peek.h"
#include "proxyd/proxyd.h"

#define VIA BYTES_LIT("x-conclave-proxy") /* ids of the proxies that a request came through */
#define FORWARDED_FOR BYTES_LIT("x-forwarded-for")
/* With this header, members do not take the name in the proxy's certificate for a user. */
#define FOR_OTHERS BYTES_LIT("grpcgateway-accept")

static bool is_in(struct bytes name, const struct bytes *names, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (bytes_eq(name, names[i]))
            return true;
    return false;
}

/* Of one connection alone (RFC 9110 section 7.6.1), or written by the library. */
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
        BYTES_LIT("sec-websocket-key"),
        BYTES_LIT("proxy-authenticate"),
        BYTES_LIT("proxy-authorization"),
        BYTES_LIT("sec-websocket-version"),
        BYTES_LIT("sec-websocket-protocol"),
        BYTES_LIT("sec-websocket-extensions"),
    };

    return is_in(name, names, ARRAY_LEN(names));
}

static void add(struct forward_headers *h, struct bytes name, struct bytes value)
{
    if (h->count < FORWARD_HEADERS_MAX)
        h->list[h->count++] = (struct http_header){name, value};
}

/* `before`, which other proxies wrote, and what this one adds. */
static void add_text(struct forward_headers *h, struct bytes name, struct buf *room,
                     struct bytes before, struct bytes own)
{
    size_t at = room->len;

    if (before.len != 0) {
        buf_append_bytes(room, before);
        buf_append_bytes(room, BYTES_LIT(", "));
    }
    buf_append_bytes(room, own);
    add(h, name, bytes_of(room->data + at, room->len - at));
}

/* Without its port, which says nothing. */
static struct bytes client_of(const struct http_req *req)
{
    struct bytes peer = bytes_str(http_req_peer(req));
    const uint8_t *colon = memrchr(peer.data, ':', peer.len);

    return colon != NULL ? bytes_of(peer.data, (size_t)(colon - peer.data)) : peer;
}

/* The proxy's own fields come first, so that no number of a client's fields can displace them. */
void forward_headers_of_request(struct proxyd *p, const struct http_req *req,
                                const struct request_kind *kind, bool reads_answer,
                                struct forward_headers *h)
{
    static const struct bytes own[] = {FORWARDED_FOR, VIA, FOR_OTHERS, BYTES_LIT("origin")};
    struct bytes forwarded_for = http_req_header_named(req, FORWARDED_FOR);
    struct bytes via = http_req_header_named(req, VIA), client = client_of(req);
    struct bytes id = bytes_str(p->id),
                 token = kind->websocket ? websocket_token(req) : BYTES_EMPTY;
    struct buf *text = &p->header_text;

    h->count = 0;
    buf_clear(text);
    buf_reserve(text, forwarded_for.len + client.len + via.len + id.len + 2 * strlen(", "));
    add_text(h, FORWARDED_FOR, text, forwarded_for, client);
    add_text(h, VIA, text, via, id);
    add(h, FOR_OTHERS, BYTES_LIT("application/grpc"));
    if (http_origin_is_foreign(req)) /* the proxy's own origin would be foreign to a member */
        add(h, BYTES_LIT("origin"), http_req_header(req, "origin"));
    if (token.len != 0)
        add(h, BYTES_LIT("authorization"), token);
    if (kind->grpc)
        add(h, BYTES_LIT("te"), BYTES_LIT("trailers"));
    for (size_t i = 0; i < http_req_header_count(req); i++) {
        struct http_header header = http_req_header_at(req, i);

        if (header.name.len != 0 && header.name.data[0] != ':' && !is_hop_by_hop(header.name) &&
            !is_in(header.name, own, ARRAY_LEN(own)) &&
            !(reads_answer && bytes_eq(header.name, BYTES_LIT("grpc-accept-encoding"))))
            add(h, header.name, header.value);
    }
}

/* A page may read a forwarded answer only if both the member and the proxy allow its origin. */
void forward_headers_of_answer(const struct proxyd *p, const struct http_req *req,
                               const struct http_call *call, struct forward_headers *h)
{
    struct http_header cors[HTTP_CORS_HEADERS];

    h->count = 0;
    for (size_t i = 0; i < http_call_header_count(call); i++) {
        struct http_header header = http_call_header_at(call, i);

        if (peek_starts_with(header.name, BYTES_LIT("access-control-")) &&
            http_cors_headers(req, p->conf->cors, cors) == 0)
            continue;
        if (!is_hop_by_hop(header.name))
            add(h, header.name, header.value);
    }
}

void forward_trailers_of_answer(const struct http_call *call, struct forward_headers *h)
{
    h->count = MIN(http_call_trailer_count(call), (size_t)FORWARD_HEADERS_MAX);
    for (size_t i = 0; i < h->count; i++)
        h->list[i] = http_call_trailer_at(call, i);
}
