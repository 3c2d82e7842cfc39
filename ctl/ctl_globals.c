/*
 * The global flags: their environment variables (ETCDCTL_<NAME>), and what they amount to. A value
 * from the environment counts as given; flag and variable together are an error, as in etcdctl.
 */
#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include "ctl/ctl.h"
#include "ctl/requests/admin_socket.h"
#include "ctl/requests/ctl_discovery.h"
#include "lib/api/errors.h"
#include "lib/client/ctl_secure.h"
#include "lib/loop/loop.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/util/text/mask.h"
#include "lib/util/xmalloc.h"

#define STRING(n, u)                                                                               \
    {                                                                                              \
        .name = n, .type = CTL_FLAG_STRING, .initial = "", .usage = u                              \
    }
const struct ctl_flag ctl_global_flags[] = {
    {.name = "admin",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage =
         "use the admin socket of this host's member, as the user root without a password; if not "
         "given, only where the default endpoint needs a login and none is given"},
    STRING("auth-jwt-token", "authenticate with this JWT instead of --user"),
    STRING("cacert", "CA file for verifying the servers"),
    STRING("cert", "client certificate file"),
    {.name = "command-timeout",
     .type = CTL_FLAG_DURATION,
     .initial = "5s",
     .usage = "timeout for a request, not counting the time to connect"},
    {.name = "debug",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "print the global settings on standard error"},
    {.name = "dial-timeout",
     .type = CTL_FLAG_DURATION,
     .initial = "2s",
     .usage = "timeout for connecting to an endpoint"},
    {.name = "discovery-srv",
     .type = CTL_FLAG_STRING,
     .initial = "",
     .shorthand = 'd',
     .usage = "find the endpoints in the DNS SRV records of this domain"},
    STRING("discovery-srv-name", "suffix for the SRV service name"),
    {.name = "endpoints",
     .type = CTL_FLAG_LIST,
     .initial = "127.0.0.1:2379",
     .usage = "members or proxies to connect to, as host:port or URL, separated by commas"},
    {.name = "hex",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "print keys and values in hexadecimal"},
    {.name = "insecure-discovery",
     .type = CTL_FLAG_BOOL,
     .initial = "true",
     .usage = "also use endpoints without TLS from the SRV records"},
    {.name = "insecure-skip-tls-verify",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "do not verify server certificates; insecure, for tests only"},
    {.name = "insecure-transport",
     .type = CTL_FLAG_BOOL,
     .initial = "true",
     .usage = "if false, use TLS also for endpoints without a scheme"},
    {.name = "keepalive-time",
     .type = CTL_FLAG_DURATION,
     .initial = "2s",
     .usage = "idle time after which a connection is pinged; at least 10s is used"},
    {.name = "keepalive-timeout",
     .type = CTL_FLAG_DURATION,
     .initial = "6s",
     .usage = "timeout for the response to a keep-alive ping"},
    STRING("key", "private key file of --cert"),
    {.name = "max-recv-bytes", .type = CTL_FLAG_INT, .initial = "0", .hidden = true},
    {.name = "max-request-bytes", .type = CTL_FLAG_INT, .initial = "0", .hidden = true},
    STRING("password", "password of --user, which must then be a name only"),
    STRING("user", "name[:password] to log in with; prompts for a missing password"),
    {.name = "write-out",
     .type = CTL_FLAG_STRING,
     .initial = "simple",
     .shorthand = 'w',
     .usage = "output format: simple, json, table, fields or protobuf"},
    {.name = NULL}};

extern char **environ;

enum { KEEPALIVE_MS_MIN = 10000 };

static char *variable_name(const char *flag)
{
    char *name = xasprintf("ETCDCTL_%s", flag);

    for (char *p = name; *p != '\0'; p++)
        *p = *p == '-' ? '_' : (char)toupper((unsigned char)*p);
    return name;
}

static void read_environment(struct ctl_args *a)
{
    for (const struct ctl_flag *f = ctl_global_flags; f->name != NULL; f++) {
        CLEANUP(freep) char *name = variable_name(f->name);
        const char *value = getenv(name);
        char *why = NULL;

        if (value == NULL || *value == '\0')
            continue;
        if (ctl_args_given(a, f->name))
            ctl_die(CTL_EXIT_ERROR,
                    "conflicting environment variable \"%s\" is shadowed by corresponding "
                    "command-line flag (either unset environment variable or disable flag)",
                    name);
        if (ctl_args_set(a, f->name, value, &why) != 0)
            fprintf(
                stderr,
                "{\"level\":\"warn\",\"msg\":\"environment variable ignored\",\"name\":\"%s\"}\n",
                name); /* as etcdctl does */
        free(why);
    }
    for (char **e = environ; *e != NULL; e++) {
        size_t len = strcspn(*e, "=");
        bool known = strncmp(*e, "ETCDCTL_WATCH_", 14) == 0 || strncmp(*e, "ETCDCTL_API=", 12) == 0;

        if (strncmp(*e, "ETCDCTL_", 8) != 0)
            continue;
        for (const struct ctl_flag *f = ctl_global_flags; f->name != NULL && !known; f++) {
            CLEANUP(freep) char *name = variable_name(f->name);

            known = strlen(name) == len && strncmp(name, *e, len) == 0;
        }
        if (!known)
            fprintf(stderr,
                    "{\"level\":\"warn\",\"msg\":\"unrecognized environment variable\","
                    "\"environment-variable\":\"%.*s\"}\n",
                    (int)len, *e);
    }
}

static char *mask_flag(const char *flag, const char *value)
{
    if (*value != '\0' && (strcmp(flag, "password") == 0 || strcmp(flag, "auth-jwt-token") == 0))
        return xstrdup(MASK);
    if (strcmp(flag, "user") == 0 && strchr(value, ':') != NULL)
        return xasprintf("%.*s:" MASK, (int)strcspn(value, ":"), value);
    return mask_url_passwords(xstrdup(value));
}

static void print_debug(const struct ctl_args *a)
{
    for (const struct ctl_flag *f = ctl_global_flags; f->name != NULL; f++) {
        const struct ctl_flag_value *v = ctl_args_flag(a, f->name);
        CLEANUP(freep) char *name = variable_name(f->name);
        CLEANUP(freep) char *shown = mask_flag(f->name, v->text != NULL ? v->text : "");

        if (f->hidden)
            continue;
        if (f->type == CTL_FLAG_LIST)
            fprintf(stderr, "%s=[%s]\n", name, shown);
        else if (f->type == CTL_FLAG_BOOL)
            fprintf(stderr, "%s=%s\n", name, v->b ? "true" : "false");
        else
            fprintf(stderr, "%s=%s\n", name, shown);
    }
}

static void read_format(struct ctl *c)
{
    static const char *const names[] = {[CTL_FORMAT_SIMPLE] = "simple",
                                        [CTL_FORMAT_JSON] = "json",
                                        [CTL_FORMAT_FIELDS] = "fields",
                                        [CTL_FORMAT_TABLE] = "table",
                                        [CTL_FORMAT_PROTOBUF] = "protobuf"};
    const char *wanted = ctl_args_string(c->args, "write-out");

    for (size_t i = 0; i < ARRAY_LEN(names); i++)
        if (strcmp(wanted, names[i]) == 0) {
            c->format = (enum ctl_format)i;
            return;
        }
    ctl_die(CTL_EXIT_BAD_FEATURE, "unsupported output format");
}

void ctl_add_endpoints(struct ctl *c, const char *text)
{
    while (*text != '\0') {
        size_t len = strcspn(text, ",");

        c->endpoints = xreallocarray(c->endpoints, c->endpoint_count + 1, sizeof(char *));
        c->endpoints[c->endpoint_count++] = xstrndup(text, len);
        text += len + (text[len] == ',');
    }
}

static void use_admin_socket(struct ctl *c)
{
    CLEANUP(freep) char *url = admin_socket_url();

    if (url == NULL)
        ctl_die(
            CTL_EXIT_BAD_CONNECTION,
            "/run/conclave/admin.sock: %s; --admin needs root and a running member on this host",
            strerror(errno));
    ctl_add_endpoints(c, url);
}

/* Lets root on a member's host work without a login, unless the user has chosen whom to ask or how. */
static void prefer_admin_socket(struct ctl *c)
{
    static const char *const choices[] = {"admin", "auth-jwt-token", "discovery-srv", "endpoints"};
    CLEANUP(freep) char *url = NULL;

    for (size_t i = 0; i < ARRAY_LEN(choices); i++)
        if (ctl_args_given(c->args, choices[i]))
            return;
    if (c->user != NULL || c->tls != NULL)
        return;
    url = admin_socket_url();
    if (url != NULL && admin_socket_replaces(c, url, c->endpoints[0])) {
        free(c->endpoints[0]);
        c->endpoints[0] = TAKE(url);
        c->is_socket_implied = true;
    }
}

static void read_endpoints(struct ctl *c)
{
    const char *domain = ctl_args_string(c->args, "discovery-srv");

    if (ctl_args_bool(c->args, "admin")) {
        if (*domain != '\0' || ctl_args_given(c->args, "endpoints"))
            ctl_die(CTL_EXIT_BAD_ARGS,
                    "--admin excludes --endpoints and --discovery-srv, and their variables");
        use_admin_socket(c);
        return;
    }
    if (*domain != '\0') {
        bool insecure = ctl_args_bool(c->args, "insecure-discovery");
        CLEANUP(freep) char *found = NULL, *why = NULL;

        if (ctl_discover_endpoints(domain, ctl_args_string(c->args, "discovery-srv-name"), insecure,
                                   &found, &why) != 0)
            ctl_die(CTL_EXIT_ERROR, "%s", why);
        if (!insecure) /* who answers for the domain may name any host, but not any certificate */
            c->tls_name = domain;
        if (found != NULL) {
            ctl_add_endpoints(c, found);
            return;
        }
    }
    ctl_add_endpoints(c, ctl_args_string(c->args, "endpoints"));
    if (c->endpoint_count == 0)
        ctl_die(CTL_EXIT_BAD_CONNECTION, "etcdclient: no available endpoints");
}

static void read_user(struct ctl *c)
{
    const char *user = ctl_args_string(c->args, "user");
    const char *password = ctl_args_string(c->args, "password");
    const char *colon = strchr(user, ':');

    if (*user == '\0')
        return;
    if (*password != '\0') {
        c->user = xstrdup(user);
        c->password = xstrdup(password);
    } else if (colon != NULL) {
        c->user = xstrndup(user, (size_t)(colon - user));
        c->password = xstrdup(colon + 1);
    } else {
        c->user = xstrdup(user);
        c->password = ctl_read_password("Password: ");
        if (c->password == NULL)
            ctl_die(CTL_EXIT_ERROR, "no password on standard input");
    }
}

static void no_empty_string(const struct ctl *c, const char *flag)
{
    const struct ctl_flag_value *v = ctl_args_flag(c->args, flag);

    if (v->given && *v->text == '\0')
        ctl_die(CTL_EXIT_BAD_ARGS, "empty string is passed to --%s option", flag);
}

/* The client's own limits of messages; etcd's library has the same words for what contradicts. */
static void read_limits(struct ctl *c)
{
    int64_t request = ctl_args_int(c->args, "max-request-bytes");
    int64_t answer = ctl_args_int(c->args, "max-recv-bytes");

    c->request_bytes_max = (uint64_t)MAX(request, INT64_C(0));
    c->answer_bytes_max = (uint64_t)MAX(answer, INT64_C(0));
    if (c->answer_bytes_max > 0 && c->request_bytes_max > c->answer_bytes_max)
        ctl_die(CTL_EXIT_BAD_CONNECTION,
                "gRPC message recv limit (%" PRIu64
                " bytes) must be greater than send limit (%" PRIu64 " bytes)",
                c->answer_bytes_max, c->request_bytes_max);
}

struct tls_context *ctl_secure_context(const struct ctl_secure *secure)
{
    struct tls_context *tls;
    char *why = NULL;

    if (ctl_secure_make(secure, &tls, &why) != 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "%s", why);
    return tls;
}

void ctl_output_globals(struct ctl *c)
{
    read_environment(c->args);
    if (ctl_args_bool(c->args, "debug"))
        print_debug(c->args);
    read_format(c);
    c->hex = ctl_args_bool(c->args, "hex");
}

void ctl_globals(struct ctl *c)
{
    if (c->globals_read)
        return;
    c->globals_read = true;
    if (c->is_offline) {
        read_format(c);
        return;
    }
    ctl_output_globals(c);
    read_endpoints(c);
    /* none or less than none is over at once, as in etcdctl */
    c->dial_ns = (uint64_t)MAX(ctl_args_int(c->args, "dial-timeout"), (int64_t)1);
    c->command_ns = (uint64_t)MAX(ctl_args_int(c->args, "command-timeout"), (int64_t)1);
    /* no oftener than gRPC clients do */
    c->keepalive_ms =
        (uint64_t)MAX(ctl_args_int(c->args, "keepalive-time") / 1000000, (int64_t)KEEPALIVE_MS_MIN);
    c->keepalive_timeout_ms =
        (uint64_t)MAX(ctl_args_int(c->args, "keepalive-timeout") / 1000000, (int64_t)1000);
    read_limits(c);
    no_empty_string(c, "cert");
    no_empty_string(c, "key");
    no_empty_string(c, "cacert");
    c->tls = ctl_secure_context(&(struct ctl_secure){
        .cert = ctl_args_string(c->args, "cert"),
        .key = ctl_args_string(c->args, "key"),
        .cacert = ctl_args_string(c->args, "cacert"),
        .wanted = !ctl_args_bool(c->args, "insecure-transport"),
        .skip_verify = ctl_args_bool(c->args, "insecure-skip-tls-verify"),
        .endpoints = c->endpoints,
        .endpoint_count = c->endpoint_count,
    });
    read_user(c);
    prefer_admin_socket(c);
}

/* A warning in the form of etcdctl's log lines. */
static void warn_unreachable(const char *endpoint, const char *why)
{
    CLEANUP(buf_fini) struct buf escaped = BUF_INIT;
    struct timespec now;
    struct tm tm;
    char stamp[32];

    for (const char *p = why; *p != '\0'; p++)
        buf_appendf(&escaped, *p == '"' || *p == '\\' ? "\\%c" : "%c", *p);
    buf_append_u8(&escaped, 0);
    clock_gettime(CLOCK_REALTIME, &now);
    gmtime_r(&now.tv_sec, &tm);
    strftime(stamp, sizeof(stamp), "%Y-%m-%dT%H:%M:%S", &tm);
    fprintf(stderr,
            "{\"level\":\"warn\",\"ts\":\"%s.%06ldZ\",\"logger\":\"client\",\"msg\":\"no endpoint "
            "answered\",\"target\":\"%s\",\"error\":\"rpc error: code = %s desc = %s\"}\n",
            stamp, now.tv_nsec / 1000, endpoint, grpc_code_name(GRPC_DEADLINE_EXCEEDED),
            (const char *)escaped.data);
}

/* There is no falling back on the default endpoint, which requires a login. */
static void warn_implied_socket(const char *endpoint, const char *why)
{
    CLEANUP(freep) char *text = xasprintf(
        "%s; without a login, this command can use only this host's member, through its admin "
        "socket. With --user, it can continue at other members",
        why);

    warn_unreachable(endpoint, text);
}

/* NULL and *ret_error when the endpoints or the user are refused. */
static struct grpc_channel *connect_to(struct ctl *c, char **endpoints, size_t count,
                                       struct grpc_error *ret_error)
{
    Etcdserverpb__AuthenticateRequest request = ETCDSERVERPB__AUTHENTICATE_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    char *why = NULL;
    struct grpc_channel *client;
    int code;

    ctl_globals(c);
    client = grpc_channel_new(c->loop,
                              &(struct grpc_channel_conf){
                                  .endpoints = endpoints,
                                  .endpoint_count = count,
                                  .dial_ms = loop_ms_from_ns(c->dial_ns),
                                  .keepalive_ms = c->keepalive_ms,
                                  .keepalive_timeout_ms = c->keepalive_timeout_ms,
                                  .tls = c->tls,
                                  .tls_name = c->tls_name,
                                  .request_bytes_max = c->request_bytes_max,
                                  .answer_bytes_max = c->answer_bytes_max,
                                  .token = ctl_args_string(c->args, "auth-jwt-token"),
                                  .user_agent = "conclavectl",
                                  .on_unreachable = c->is_quiet            ? NULL
                                                    : c->is_socket_implied ? warn_implied_socket
                                                                           : warn_unreachable,
                              },
                              &why);
    if (client == NULL) {
        *ret_error = (struct grpc_error){.code = GRPC_INVALID_ARGUMENT, .message = why};
        return NULL;
    }
    if (c->user == NULL)
        return client;
    if (c->defers_login) { /* The first call logs in, as if its token had expired. */
        grpc_channel_set_user(client, c->user, c->password);
        grpc_channel_expire_token(client, grpc_status_of_outcome(OUT_INVALID_AUTH_TOKEN).text);
        return client;
    }
    request.name = c->user;
    request.password = c->password;
    code = grpc_channel_unary(client, &etcd_method_authenticate, &request.base, c->dial_ns, &answer,
                              ret_error);
    if (code == 0) {
        grpc_channel_set_token(client,
                               ((const Etcdserverpb__AuthenticateResponse *)(void *)answer)->token);
        ctl_answer_free(answer);
    } else if (grpc_outcome_of_text(bytes_str(ret_error->message)) == OUT_AUTH_NOT_ENABLED) {
        grpc_error_fini(ret_error);
    } else {
        grpc_channel_free(client);
        return NULL;
    }
    grpc_channel_set_user(client, c->user, c->password); /* Auth may also be enabled later. */
    return client;
}

struct grpc_channel *ctl_connect(struct ctl *c)
{
    struct grpc_error error = {0};

    ctl_globals(c);
    if (c->client == NULL)
        c->client = connect_to(c, c->endpoints, c->endpoint_count, &error);
    if (c->client == NULL)
        ctl_die(CTL_EXIT_BAD_CONNECTION, "%s", error.message);
    return c->client;
}

struct grpc_channel *ctl_connect_one(struct ctl *c, char *endpoint, struct grpc_error *ret_error)
{
    ctl_globals(c);
    return connect_to(c, &endpoint, 1, ret_error);
}

int ctl_try(struct ctl *c, const struct etcd_method *method, const void *request,
            ProtobufCMessage **ret, struct grpc_error *ret_error)
{
    struct grpc_channel *client = ctl_connect(c); /* reads the time limits */

    return grpc_channel_unary(client, method, request, c->command_ns, ret, ret_error);
}

void *ctl_ask(struct ctl *c, const struct etcd_method *method, const void *request)
{
    ProtobufCMessage *answer = NULL;
    struct grpc_error error = {0};

    if (ctl_try(c, method, request, &answer, &error) != 0)
        ctl_die(CTL_EXIT_ERROR, "%s", error.message);
    return answer;
}
