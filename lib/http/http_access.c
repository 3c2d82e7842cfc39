/* See http_access.h. */
#include "lib/http/http_access.h"

#include <string.h>
#include <strings.h>

#include "lib/http/http_server.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/net/tcp.h"
#include "lib/util/xmalloc.h"

/* True when `item` is an element of the comma list, or the list is "*" or empty. */
static bool list_allows(const char *comma_list, struct bytes item)
{
    if (comma_list[0] == '\0')
        return true;
    for (const char *pos = comma_list; *pos != '\0';) {
        size_t len = strcspn(pos, ",");

        if ((len == 1 && pos[0] == '*') || bytes_eq(bytes_of(pos, len), item))
            return true;
        pos += len + (pos[len] == ',');
    }
    return false;
}

bool http_list_names(const char *comma_list, struct bytes name)
{
    for (size_t len; *comma_list != '\0'; comma_list += len + (comma_list[len] == ',')) {
        len = strcspn(comma_list, ",");
        if (len == name.len && strncasecmp(comma_list, (const char *)name.data, len) == 0)
            return *comma_list != '*';
    }
    return false;
}

/* The entries of cors always have a port, and a browser omits the default one. */
bool http_cors_names(const char *cors, struct bytes origin)
{
    bool is_https = bytes_has_prefix(origin, BYTES_LIT("https://"));
    CLEANUP(freep) char *with_port = NULL;

    if (!is_https && !bytes_has_prefix(origin, BYTES_LIT("http://")))
        return false;
    with_port = xasprintf("%.*s:%d", (int)origin.len, origin.data, is_https ? 443 : 80);
    return http_list_names(cors, origin) || http_list_names(cors, bytes_str(with_port));
}

bool http_cors_is_open(const char *cors)
{
    return list_allows(cors, BYTES_LIT("*"));
}

static bool cors_allows(const char *cors, struct bytes origin)
{
    return list_allows(cors, origin) || http_cors_names(cors, origin);
}

static struct bytes host_without_port(struct bytes authority)
{
    const uint8_t *colon = authority.len != 0 ? memrchr(authority.data, ':', authority.len) : NULL;

    if (authority.len != 0 && authority.data[0] == '[') { /* [v6]:port */
        const uint8_t *close = memchr(authority.data, ']', authority.len);

        return close != NULL ? bytes_of(authority.data + 1, (size_t)(close - authority.data - 1))
                             : authority;
    }
    return colon != NULL ? bytes_of(authority.data, (size_t)(colon - authority.data)) : authority;
}

static bool is_https(const struct http_req *req)
{
    return bytes_eq(http_req_scheme(req), BYTES_LIT("https"));
}

bool http_host_is_allowed(const struct http_req *req, const char *hosts)
{
    return is_https(req) || list_allows(hosts, host_without_port(http_req_authority(req)));
}

void http_refuse_host(struct http_req *req)
{
    struct bytes host = host_without_port(http_req_authority(req));
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    buf_appendf(&text,
                "\netcd received your request, but the Host header was unrecognized.\n\n"
                "To fix this, choose one of the following options:\n"
                "- Enable TLS, then any HTTPS request will be allowed.\n"
                "- Add the hostname you want to use to the whitelist in settings.\n"
                "  - e.g. etcd --host-whitelist \"%.*s\"\n\n"
                "This requirement has been added to help prevent \"DNS Rebinding\" attacks "
                "(CVE-2018-5702).\n",
                (int)host.len, host.data);
    http_respond_text(req, 421, NULL, buf_bytes(&text));
}

size_t http_cors_headers(const struct http_req *req, const char *origins,
                         struct http_header headers[HTTP_CORS_HEADERS])
{
    struct bytes origin = http_req_header(req, "origin");
    bool any = strcmp(origins, "*") == 0 || origins[0] == '\0';
    size_t n = 0;

    if (any || (origin.data != NULL && cors_allows(origins, origin))) {
        headers[n++] =
            HTTP_HEADER("access-control-allow-methods", "POST, GET, OPTIONS, PUT, DELETE");
        headers[n++] = (struct http_header){BYTES_LIT("access-control-allow-origin"),
                                            any ? BYTES_LIT("*") : origin};
        headers[n++] =
            HTTP_HEADER("access-control-allow-headers", "accept, content-type, authorization");
    }
    return n;
}

char *http_host_name(struct bytes authority)
{
    struct bytes host = host_without_port(authority);

    return host.len != 0 ? xstrndup((const char *)host.data, host.len) : xstrdup("");
}

bool http_host_is_fixed(const char *host)
{
    struct sockaddr_storage address;
    socklen_t len;

    return strcmp(host, "localhost") == 0 || tcp_parse_address(host, 0, &address, &len);
}

/* Another site can point its own name at this machine (DNS rebinding), unless TLS proves the name. */
static bool host_is_certain(const struct http_req *req)
{
    CLEANUP(freep) char *host = http_host_name(http_req_authority(req));

    return is_https(req) || http_host_is_fixed(host);
}

static bool origin_names(const struct http_req *req, struct bytes host)
{
    struct bytes origin = http_req_header(req, "origin");
    const uint8_t *authority;

    authority = memmem(origin.data, origin.len, "://", 3);
    if (authority == NULL)
        return false;
    authority += 3;
    return bytes_eq(bytes_of(authority, (size_t)(origin.data + origin.len - authority)), host);
}

/* A page's GET to its own origin has no Origin. Firefox lets a script replace User-Agent, and headless
 * Chromium sends no Accept-Language. All browsers name Gecko, and PowerShell names only Mozilla.
 * WebSocket libraries send Origin too, but there a script cannot change the other two fields. */
bool http_is_from_browser(const struct http_req *req)
{
    struct bytes agent = http_req_header(req, "user-agent");

    return (http_req_header(req, "origin").data != NULL &&
            http_req_header(req, "sec-websocket-key").data == NULL) ||
           http_req_header(req, "accept-language").data != NULL ||
           (agent.len != 0 && memmem(agent.data, agent.len, "Gecko", strlen("Gecko")) != NULL);
}

bool http_origin_is_foreign(const struct http_req *req)
{
    return http_req_header(req, "origin").data != NULL &&
           (!origin_names(req, http_req_authority(req)) ||
            (!host_is_certain(req) && http_is_from_browser(req)));
}

/* The reverse, an https page at an http port, is a reverse proxy that terminates TLS. */
bool http_origin_differs_from_host(const struct http_req *req)
{
    struct bytes origin = http_req_header(req, "origin");

    return origin.data != NULL &&
           (!origin_names(req, http_req_authority(req)) ||
            (is_https(req) && !bytes_has_prefix(origin, BYTES_LIT("https://"))));
}

/* A reverse proxy may have replaced Host. A page of another origin cannot forge the two fields that
 * then tell: browsers set Sec-Fetch-Site themselves, and no preflight permits X-Forwarded-Host. */
bool http_origin_is_other_site(const struct http_req *req)
{
    struct bytes forwarded = http_req_header(req, "x-forwarded-host");

    return http_origin_differs_from_host(req) &&
           !bytes_eq(http_req_header(req, "sec-fetch-site"), BYTES_LIT("same-origin")) &&
           (forwarded.len == 0 || !origin_names(req, forwarded));
}

/* A page that embeds a URL, such as that of a script, sends no Origin, and learns the status. */
static bool is_embedded_elsewhere(const struct http_req *req)
{
    struct bytes site = http_req_header(req, "sec-fetch-site");

    return (bytes_eq(site, BYTES_LIT("cross-site")) || bytes_eq(site, BYTES_LIT("same-site"))) &&
           !bytes_eq(http_req_header(req, "sec-fetch-dest"), BYTES_LIT("document"));
}

bool http_origin_is_refused(const struct http_req *req, const char *cors)
{
    struct bytes origin = http_req_header(req, "origin");

    if (strcmp(cors, HTTP_ORIGINS_NONE) == 0)
        return http_origin_is_foreign(req) || is_embedded_elsewhere(req);
    if (origin.data == NULL)
        return !http_cors_is_open(cors) && is_embedded_elsewhere(req);
    /* A proxy asks with a preflight for its own pages too, and reads the verdict in the CORS fields. */
    return !bytes_eq(http_req_method(req), BYTES_LIT("OPTIONS")) &&
           http_origin_is_other_site(req) && !cors_allows(cors, origin);
}

void http_refuse_origin(struct http_req *req)
{
    http_respond_text(
        req, 403, NULL,
        BYTES_LIT("Requests with a foreign Origin header are refused here (the setting cors).\n"));
}
