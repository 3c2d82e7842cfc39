/* Who has sent a request, as far as its connection and its headers tell. See request.h. */
#include "lib/server/request.h"

#include <stdlib.h>
#include <string.h>

#include "lib/http/http_access.h"
#include "lib/server/server_private.h"
#include "lib/tls/tls.h"
#include "lib/util/xmalloc.h"

bool server_request_is_from_proxy(const struct server_request *r)
{
    return http_req_header(r->http, SERVER_PROXY_FIELD).data != NULL;
}

bool server_request_origin_is_foreign(const struct server_request *r)
{
    return r->is_console ? http_origin_differs_from_host(r->http) : http_origin_is_foreign(r->http);
}

bool server_request_has_password(const struct server_request *r)
{
    if (r->method != NULL)
        return (r->method->flags & METHOD_SECRET) != 0;
    return r->route != NULL && strcmp(r->route, "/v2/auth") == 0;
}

const char *server_request_certificate_name(const struct server_request *r)
{
    const char *name = r->server->conf->client_cert_auth ? http_req_peer_cn(r->http) : NULL;

    if (name == NULL || name[0] == '\0' || server_request_is_from_proxy(r) ||
        (r->protocol == SERVER_GRPC && http_req_header(r->http, "grpcgateway-accept").data != NULL))
        return NULL;
    return name;
}

const char *server_request_connection_user(const struct server_request *r)
{
    const char *name;

    if (server_request_is_admin(r))
        return "root";
    name = server_request_certificate_name(r);
    if (name != NULL && r->protocol != SERVER_GRPC && server_request_origin_is_foreign(r))
        return NULL;
    return name;
}

bool server_request_is_host(const struct server_request *r)
{
    const struct tls_stream *tls = http_req_tls(r->http);

    return tls != NULL && tls_stream_peer_role(tls) >= TLS_PEER_PROXY &&
           !server_request_is_from_proxy(r);
}

void server_request_set_user(struct server_request *r, struct bytes name)
{
    free(r->user);
    r->user = name.len != 0 ? xstrndup((const char *)name.data, name.len) : NULL;
}

bool server_request_user_field(const struct server_request *r, struct buf *text,
                               struct http_header *ret)
{
    enum { NAME_BYTES_MAX = 1024 }; /* a longer one could exceed the proxy's limit on fields */
    const char *name = r->user;

    if (name == NULL || !server_request_is_from_proxy(r))
        return false;
    /* A field value cannot begin or end with a space, so spaces are escaped too. */
    for (size_t i = 0; i < NAME_BYTES_MAX && name[i] != '\0'; i++) {
        uint8_t c = (uint8_t)name[i];

        if (c > ' ' && c <= '~' && c != '%')
            buf_append_u8(text, c);
        else
            buf_appendf(text, "%%%02X", c);
    }
    *ret = (struct http_header){BYTES_LIT(SERVER_USER_FIELD), buf_bytes(text)};
    return true;
}

bool server_request_incarnation_field(const struct server_request *r, struct buf *text,
                                      struct http_header *ret)
{
    if (r->server->ops->put_incarnation == NULL ||
        http_req_header(r->http, SERVER_INCARNATION_FIELD).data == NULL)
        return false;
    r->server->ops->put_incarnation(r->server->backend, text);
    *ret = (struct http_header){BYTES_LIT(SERVER_INCARNATION_FIELD), buf_bytes(text)};
    return true;
}
