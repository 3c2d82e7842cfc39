/* See client.h. */
#include "lib/server/client.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/server/server_private.h"
#include "lib/tls/tls.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/net/network.h"
#include "lib/util/xmalloc.h"

/* ---- the setting ---- */

struct trusted_proxy {
    const char *common_name; /* NULL: `network` counts */
    struct network network;
};

struct trusted_proxies {
    char *text; /* holds the names */
    size_t count;
    struct trusted_proxy *items;
};

struct trusted_proxies *trusted_proxies_new(const char *list)
{
    struct trusted_proxies *t = xcalloc(1, sizeof(*t));
    char *rest = t->text = xstrdup(list != NULL ? list : "");

    for (char *item; (item = strsep(&rest, ",")) != NULL;) {
        struct trusted_proxy proxy = {0};

        item += strspn(item, " ");
        if (strncmp(item, "CN=", strlen("CN=")) == 0)
            proxy.common_name = item + strlen("CN=");
        else if (!network_parse(bytes_str(item), &proxy.network))
            continue;
        t->items = xrealloc(t->items, (t->count + 1) * sizeof(proxy));
        t->items[t->count++] = proxy;
    }
    return t;
}

void trusted_proxies_free(struct trusted_proxies *t)
{
    free(t->items);
    free(t->text);
    free(t);
}

static bool lists_address(const struct trusted_proxies *t, const struct network *address)
{
    for (size_t i = 0; i < t->count; i++)
        if (t->items[i].common_name == NULL && network_contains(&t->items[i].network, address))
            return true;
    return false;
}

static bool has_proxy_certificate(const struct trusted_proxies *t, const struct http_req *req)
{
    const struct tls_stream *tls = http_req_tls(req);
    const char *name = tls != NULL ? tls_stream_peer_cn(tls) : NULL;

    for (size_t i = 0; name != NULL && i < t->count; i++)
        if (t->items[i].common_name != NULL && strcmp(t->items[i].common_name, name) == 0)
            return true;
    return tls != NULL && tls_stream_peer_role(tls) >= TLS_PEER_PROXY;
}

uint64_t server_key_tag(const struct http_req *req)
{
    const struct tls_stream *tls = http_req_tls(req);

    return tls != NULL ? tls_stream_peer_key_tag(tls) : 0;
}

/* ---- X-Forwarded-For ---- */

struct bytes server_host_of(struct bytes text)
{
    const uint8_t *end;

    if (text.len == 0)
        return text;
    if (text.data[0] == '[' && (end = memchr(text.data, ']', text.len)) != NULL)
        return bytes_of(text.data + 1, (size_t)(end - text.data) - 1);
    end = memchr(text.data, ':', text.len);
    if (end != NULL && end == memrchr(text.data, ':', text.len))
        text.len = (size_t)(end - text.data);
    return text;
}

/* The entries of all fields of that name, from last to first. */
struct hops {
    const struct http_req *req;
    size_t fields_left;
    struct bytes rest;
};

static bool is_blank(uint8_t c)
{
    return c == ' ' || c == '\t';
}

static bool previous_hop(struct hops *h, struct bytes *ret)
{
    const uint8_t *start, *end;

    while (h->rest.len == 0) {
        struct http_header field;

        if (h->fields_left == 0)
            return false;
        field = http_req_header_at(h->req, --h->fields_left);
        if (bytes_eq(field.name, BYTES_LIT(SERVER_FORWARDED_FIELD)))
            h->rest = field.value;
    }
    start = end = h->rest.data + h->rest.len;
    while (start > h->rest.data && start[-1] != ',')
        start--;
    h->rest.len = start > h->rest.data ? (size_t)(start - h->rest.data) - 1 : 0;
    while (start < end && is_blank(*start))
        start++;
    while (start < end && is_blank(end[-1]))
        end--;
    *ret = server_host_of(bytes_of(start, (size_t)(end - start)));
    return true;
}

void server_request_find_client(struct server_request *r)
{
    const struct trusted_proxies *trusted = r->server->trusted_proxies;
    struct bytes peer = server_host_of(bytes_str(http_req_peer(r->http))), hop;
    struct hops hops = {.req = r->http, .fields_left = http_req_header_count(r->http)};
    struct network address;
    bool is_trusted = has_proxy_certificate(trusted, r->http), is_local = true;

    r->client = peer;
    if ((!is_trusted && trusted->count == 0) ||
        http_req_header(r->http, SERVER_FORWARDED_FIELD).len == 0)
        return;
    if (network_parse_address(peer, &address)) {
        is_trusted = is_trusted || lists_address(trusted, &address);
        is_local = network_is_loopback(&address);
    }
    while (is_trusted && previous_hop(&hops, &hop)) {
        r->proxy = peer;
        /* The loopback interface of another host is not ours, and must not inherit its trust. */
        if (!network_parse_address(hop, &address) || (!is_local && network_is_loopback(&address)))
            break;
        assert(hop.len <= sizeof(r->forwarded));
        r->client = bytes_of(memcpy(r->forwarded, hop.data, hop.len), hop.len);
        is_trusted = lists_address(trusted, &address);
        is_local = network_is_loopback(&address);
    }
}

uint32_t server_request_connection_hash(const struct server_request *r)
{
    struct bytes peer = bytes_str(http_req_peer(r->http));
    struct bytes behind = http_req_header(r->http, SERVER_CONNECTION_FIELD);

    return crc32c(crc32c(0, peer.data, peer.len), behind.data, behind.len);
}
