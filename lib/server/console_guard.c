/*
 * See console_guard.h. A browser sends requests on behalf of any page, with the user's network position and
 * client certificate, so the guards establish that the console's own page is the sender. Permissions
 * stay with the API behind them.
 */
#include "lib/server/console_guard.h"

#include <strings.h>

#include "lib/server/console_fronts.h"
#include "lib/server/console_login.h"
#include "lib/http/http_access.h"
#include "lib/http/http_path.h"
#include "lib/server/passive.h"
#include "lib/server/rebinding.h"
#include "lib/server/server_private.h"
#include "lib/util/xmalloc.h"

/* ---- other origins ---- */

/* A browser sends Origin with every write and every WebSocket. It sends none with a plain GET, but
 * a trustworthy address is told the requesting site. Links from other sites may open the page. */
static bool comes_from_page(const struct server_request *r)
{
    struct bytes origin = http_req_header(r->http, "origin");
    struct bytes site = http_req_header(r->http, "sec-fetch-site");

    if (r->front != &console_files_front && site.data != NULL &&
        !bytes_eq(site, BYTES_LIT("same-origin")) && !bytes_eq(site, BYTES_LIT("none")))
        return false;
    if (origin.data == NULL)
        return server_request_verb_reads(r) && r->protocol != SERVER_WEBSOCKET;
    return !server_request_origin_is_foreign(r) || http_cors_names(r->server->conf->cors, origin);
}

/* No form can send this type, and a script of another origin needs a preflight, which is refused. */
static bool has_json_body(const struct server_request *r)
{
    static const char json[] = "application/json";
    struct bytes type = http_req_header(r->http, "content-type");
    size_t len = strlen(json);

    return type.len >= len && strncasecmp((const char *)type.data, json, len) == 0 &&
           (type.len == len || type.data[len] == ';' || type.data[len] == ' ');
}

static bool takes_form(const struct server_request *r)
{
    return r->protocol == SERVER_V2 || r->front == &console_snapshot_front;
}

/* ---- paths ---- */

/* The API redirects such a path, which could lead out of /console/ and its rules. */
static bool path_is_clean(const struct server_request *r)
{
    CLEANUP(buf_fini) struct buf plain = BUF_INIT, clean = BUF_INIT;
    struct bytes bad;

    if (http_unescape(&plain, http_path_only(http_req_path(r->http)), false, &bad) != 0)
        return false;
    http_clean_path(&clean, buf_bytes(&plain));
    return bytes_eq(buf_bytes(&plain), buf_bytes(&clean));
}

/* ---- the decision ---- */

static bool refuse(struct server_request *r, int status, const char *text)
{
    CLEANUP(freep) char *line = xasprintf("%s\n", text);

    server_respond_text(r->http, status, bytes_str(line));
    return false;
}

bool console_guard_admits(struct server_request *r)
{
    if (!rebinding_host_is_known(r) || rebinding_is_suspected(r))
        return refuse(
            r, 421,
            "The console does not know the host name in this address, and refuses it to "
            "prevent DNS rebinding. Add the name to host-whitelist, or use an IP address.");
    if (!path_is_clean(r))
        return refuse(r, 400, "The path has a bad escape, or an empty, . or .. segment.");
    if (!comes_from_page(r))
        return refuse(r, 403,
                      "The console accepts requests only from its own page: Origin must match "
                      "Host. A reverse proxy must pass the Host header on.");
    if (server_request_verb_is(r, "OPTIONS"))
        return refuse(r, 403, "The console does not take part in CORS.");
    if (!server_request_verb_reads(r) && !takes_form(r) && !has_json_body(r))
        return refuse(r, 403, "The console accepts only Content-Type: application/json here.");
    /* A v3 call is refused when its message is known (call_run). */
    if (r->refuses_writes && r->method == NULL && !server_request_verb_reads(r) &&
        !server_request_is_logout(r))
        return refuse(r, 403, SERVER_READ_ONLY_TEXT);
    if (!console_login_is_required(r))
        return true;
    if (r->protocol == SERVER_V2)
        return refuse(r, 403,
                      "The v2 API is not served at listen-console-urls, because it admits guests "
                      "whom the client port keeps out.");
    console_login_begin(r);
    return true;
}
