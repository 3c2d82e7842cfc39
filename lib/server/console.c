/* See console.h. */
#include "config.h"
#include "lib/server/console.h"

#include "lib/server/console_fronts.h"
#include "lib/http/http_path.h"
#include "lib/json/json_string.h"
#include "lib/log/log.h"
#include "lib/server/json_switch.h"
#include "lib/server/server_private.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

#define ROOT "/console"

/* Returns why a listener with this tag has no console, or NULL. */
static const char *absence_at(const struct server *s, unsigned int port)
{
    if ((port & SERVER_PORT_ADMIN) != 0 || (port & SERVER_PORT_HTTP) == 0)
        return "The console is not served at this address.\n";
    if (strcmp(server_console_mode(s), "off") == 0)
        return "The console is disabled (console: off).\n";
    if (*s->conf->console_urls != '\0' && (port & SERVER_PORT_CONSOLE) == 0)
        return "The console has an address of its own (listen-console-urls).\n";
    return NULL;
}

/* A proxy serves its own console. Forwarding the console's API would bypass that proxy's rules. */
static const char *absence_for(const struct server_request *r)
{
    if (server_request_is_from_proxy(r))
        return "The console is not served through this proxy. Open it at a member.\n";
    return absence_at(r->server, http_req_tag(r->http));
}

/* ---- small fronts ---- */

static void respond_absent(void *backend, struct server_request *r)
{
    const char *why = absence_for(r);

    server_respond_text(r->http, 404,
                        bytes_str(why != NULL ? why : "This address serves only " ROOT "/.\n"));
}

/* The location is relative, so that it holds below any path of a reverse proxy. */
static void redirect_to_page(void *backend, struct server_request *r)
{
    static const struct http_header location = HTTP_HEADER("location", "console/");

    server_respond_with(r->http, 302, NULL, &location, 1, BYTES_EMPTY);
}

static void put_field(struct buf *out, const char *name, const char *value)
{
    buf_appendf(out, "\"%s\":", name);
    json_put_string(out, bytes_str(value));
    buf_append_u8(out, ',');
}

/* Over JSON, only a member with managed certificates takes the name in one for a user. */
static const char *certificate_user(const struct server_request *r, bool is_proxy)
{
    const char *name = server_request_connection_user(r);

    return name != NULL && !is_proxy && server_conf_has_trust_dir(r->server->conf) ? name : "";
}

static void respond_with_config(void *backend, struct server_request *r)
{
    const struct server *s = r->server;
    struct server_description self = s->ops->describe(backend);
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    if (!server_request_verb_reads(r)) {
        server_respond_text(r->http, 405, BYTES_LIT("Method Not Allowed\n"));
        return;
    }
    buf_append_u8(&body, '{');
    put_field(&body, "version", PACKAGE_VERSION);
    put_field(&body, "label", s->conf->console_label);
    put_field(&body, "server", self.is_proxy ? "proxy" : "member");
    put_field(&body, "name", self.name);
    put_field(&body, "read_only", r->refuses_writes ? "setting" : self.is_read_only ? "proxy" : "");
    put_field(&body, "certificate_user", certificate_user(r, self.is_proxy));
    buf_appendf(&body, "\"namespace\":%s}", self.has_namespace ? "true" : "false");
    server_respond(r->http, 200, "application/json", buf_bytes(&body));
}

static const struct server_front absent_front = {.protocol = SERVER_HTTP,
                                                 .on_request = respond_absent};
static const struct server_front entrance_front = {.protocol = SERVER_HTTP,
                                                   .on_request = redirect_to_page};
static const struct server_front config_front = {.protocol = SERVER_HTTP,
                                                 .on_request = respond_with_config};

/* ---- routing ---- */

static bool is_browser_at_top(const struct server_request *r, struct bytes path)
{
    struct bytes accept;

    if (!bytes_eq(path, BYTES_LIT("/")) || !server_request_verb_reads(r))
        return false;
    accept = http_req_header(r->http, "accept");
    return accept.len != 0 && memmem(accept.data, accept.len, "text/html", 9) != NULL;
}

static const struct server_front *route_below_root(struct server_request *r)
{
    struct bytes path;

    r->is_console = true;
    r->refuses_writes = strcmp(r->server->conf->console, "read-only") == 0;
    http_req_drop_path_prefix(r->http, strlen(ROOT));
    path = http_path_only(http_req_path(r->http));
    if (bytes_has_prefix(path, BYTES_LIT("/v3/")) || bytes_has_prefix(path, BYTES_LIT("/v2/")) ||
        bytes_has_prefix(path, BYTES_LIT("/conclave/")))
        return NULL;
    if (bytes_eq(path, BYTES_LIT("/snapshot"))) {
        r->method = &etcd_method_snapshot;
        http_req_set_secret(r->http);
        return &console_snapshot_front;
    }
    r->route = ROOT;
    return bytes_eq(path, BYTES_LIT("/config")) ? &config_front : &console_files_front;
}

const struct server_front *console_route(struct server_request *r)
{
    struct bytes path = http_path_only(http_req_path(r->http));

    if (bytes_has_prefix(path, BYTES_LIT(ROOT "/"))) {
        r->hides_response = true;
        return absence_for(r) == NULL ? route_below_root(r) : &absent_front;
    }
    if (bytes_eq(path, BYTES_LIT(ROOT)))
        return absence_for(r) == NULL ? &entrance_front : &absent_front;
    if (is_browser_at_top(r, path) && absence_for(r) == NULL)
        return &entrance_front;
    return (http_req_tag(r->http) & SERVER_PORT_CONSOLE) != 0 ? &absent_front : NULL;
}

/* ---- the address ---- */

static bool is_wildcard(const char *host)
{
    return strcmp(host, "0.0.0.0") == 0 || strcmp(host, "::") == 0;
}

/* A browser cannot open a wildcard address, so the first advertised host stands in for it. */
static char *host_to_open(const struct server *s, const struct url *listener)
{
    const char *advertised = s->conf->advertise_client_urls;
    CLEANUP(url_fini) struct url first = {0};
    CLEANUP(freep) char *error = NULL;
    const char *host = listener->host;

    if (is_wildcard(host) &&
        url_parse(bytes_of(advertised, strcspn(advertised, ",")), &first, &error) == 0 &&
        *first.port != '\0')
        host = first.host;
    if (is_wildcard(host))
        host = "localhost";
    return strchr(host, ':') != NULL ? xasprintf("[%s]", host) : xstrdup(host);
}

void console_list_address(const struct server *s, unsigned int port, const char *url,
                          struct url_list *addresses)
{
    CLEANUP(url_fini) struct url listener = {0};
    CLEANUP(freep) char *error = NULL, *host = NULL, *address = NULL;

    if (absence_at(s, port) != NULL || url_parse(bytes_str(url), &listener, &error) != 0 ||
        *listener.port == '\0')
        return;
    host = host_to_open(s, &listener);
    address = xasprintf("%s://%s:%s" ROOT "/", listener.scheme, host, listener.port);
    url_list_add(addresses, bytes_str(address));
}

void console_announce(const struct url_list *addresses)
{
    const char *dir = console_files_dir();

    for (size_t i = 0; i < addresses->count; i++)
        log_info("web console: %s", addresses->items[i]);
    if (dir != NULL)
        log_warn("the web console's files are read from %s (CONCLAVE_CONSOLE_DIR)", dir);
}
