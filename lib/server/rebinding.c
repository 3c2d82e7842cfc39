/*
 * See rebinding.h. The script of a rebound page can set most header fields. So a request is exempt only
 * because of what the Fetch standard keeps from scripts: they cannot set Host, Origin, Via or Sec-*,
 * and they cannot remove Accept-Language.
 */
#include "lib/server/rebinding.h"

#include <string.h>
#include <strings.h>

#include "lib/http/http_access.h"
#include "lib/server/server_private.h"
#include "lib/tls/tls.h"
#include "lib/util/net/url.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

static bool urls_have_host(const char *urls, const char *host)
{
    CLEANUP(freep) char *list = xstrdup(urls);

    for (char *rest = list, *item; (item = strsep(&rest, ",")) != NULL;) {
        CLEANUP(url_fini) struct url url = {0};
        CLEANUP(freep) char *error = NULL;

        if (url_parse(bytes_str(item), &url, &error) == 0 && strcasecmp(url.host, host) == 0)
            return true;
    }
    return false;
}

/* The listen URLs add no name, because they must have an IP address or localhost. */
static bool is_known(const struct server_request *r, struct bytes authority)
{
    const struct server_conf *conf = r->server->conf;
    const struct tls_stream *tls = http_req_tls(r->http);
    CLEANUP(freep) char *host = http_host_name(authority);

    return http_host_is_fixed(host) || urls_have_host(conf->advertise_client_urls, host) ||
           urls_have_host(conf->cors, host) ||
           http_list_names(conf->host_whitelist, bytes_str(host)) ||
           (tls != NULL && tls_stream_own_certificate_is_for(tls, host));
}

bool rebinding_host_is_known(const struct server_request *r)
{
    return http_host_is_allowed(r->http, r->server->conf->host_whitelist) &&
           is_known(r, http_req_authority(r->http));
}

/* A reverse proxy appends the Host that it replaces, and a script may have supplied other names. */
static bool forwarded_hosts_are_known(const struct server_request *r)
{
    struct bytes names = http_req_header(r->http, "x-forwarded-host");
    CLEANUP(freep) char *list = NULL;

    if (names.len == 0)
        return true;
    list = xstrndup((const char *)names.data, names.len);
    for (char *rest = list, *name; (name = strsep(&rest, ",")) != NULL;)
        if (!is_known(r, text_trim(bytes_str(name))))
            return false;
    return true;
}

/* Browsers send Sec-Fetch-Mode only to https and loopback URLs, which cannot be rebound. Node.js always
 * sends it, with Accept-Language. */
static bool is_from_plain_page(const struct http_req *req)
{
    return http_is_from_browser(req) &&
           !bytes_has_prefix(http_req_header(req, "origin"), BYTES_LIT("https://")) &&
           http_req_header(req, "sec-fetch-mode").data == NULL;
}

static bool is_from_own_proxy(const struct http_req *req)
{
    static const char name[] = " conclave";
    struct bytes via = http_req_header(req, "via");

    return via.len >= strlen(name) &&
           memcmp(via.data + via.len - strlen(name), name, strlen(name)) == 0;
}

bool rebinding_is_suspected(const struct server_request *r)
{
    if (!is_from_plain_page(r->http) ||
        http_cors_names(r->server->conf->cors, http_req_header(r->http, "origin")))
        return false;
    if (is_from_own_proxy(r->http))
        return http_req_header(r->http, REBINDING_FIELD).data != NULL;
    return (http_req_tls(r->http) == NULL && !is_known(r, http_req_authority(r->http))) ||
           !forwarded_hosts_are_known(r);
}
