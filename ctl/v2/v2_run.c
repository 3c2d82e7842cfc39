/*
 * From the global flags of API 2 and their variables to a client; and how a command ends. Here a flag
 * hides its variable, where API 3 refuses both together.
 */
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "ctl/requests/ctl_discovery.h"
#include "lib/client/ctl_secure.h"
#include "ctl/v2/v2.h"
#include "ctl/v2/v2_members.h"
#include "lib/util/xmalloc.h"

static const char endpoints_default[] = "http://127.0.0.1:2379,http://127.0.0.1:4001";

#define CONNECT_NS_MAX UINT64_C(30000000000)

void v2_die(enum v2_exit code, const struct v2_error *error)
{
    fflush(stdout);
    fprintf(stderr, "Error:  %s\n", error->text);
    if (error->detail != NULL)
        fprintf(stderr, "%s\n", error->detail);
    ctl_exit((int)code);
}

void v2_die_text(enum v2_exit code, const char *text)
{
    fflush(stdout);
    fprintf(stderr, "Error:  %s\n", text);
    ctl_exit((int)code);
}

void v2_fail(const char *fmt, ...)
{
    va_list args;

    fflush(stdout);
    va_start(args, fmt);
    vfprintf(stderr, fmt, args);
    va_end(args);
    putc('\n', stderr);
    ctl_exit(V2_EXIT_BAD_ARGS);
}

void v2_no_arguments(const struct ctl_args *a)
{
    if (a->argc != 0)
        v2_fail("No arguments accepted");
}

static void on_interrupt(int signum)
{
    (void)signum;
    _exit(CTL_EXIT_SUCCESS);
}

void v2_end_on_interrupt(void)
{
    signal(SIGINT, on_interrupt);
}

/* ---- flags and variables ---- */

/* The flag, else the variable, else "". */
static const char *setting(const struct ctl *c, const char *flag, const char *variable)
{
    const char *text = ctl_args_string(c->args, flag);

    if (*text == '\0')
        text = getenv(variable);
    return text != NULL ? text : "";
}

static const char *given_endpoints(const struct ctl *c)
{
    static const char *const places[][2] = {{"endpoints", "ETCDCTL_ENDPOINTS"},
                                            {"endpoint", "ETCDCTL_ENDPOINT"},
                                            {"peers", "ETCDCTL_PEERS"}};

    for (size_t i = 0; i < ARRAY_LEN(places); i++) {
        const char *text = setting(c, places[i][0], places[i][1]);

        if (*text != '\0')
            return text;
    }
    return endpoints_default;
}

static void split_endpoints(struct ctl *c, const char *text)
{
    for (;;) {
        size_t len = strcspn(text, ",");

        c->endpoints = xreallocarray(c->endpoints, c->endpoint_count + 1, sizeof(char *));
        c->endpoints[c->endpoint_count++] = xstrndup(text, len);
        if (text[len] == '\0')
            return;
        text += len + 1;
    }
}

static void read_endpoints(struct ctl *c)
{
    const char *domain = setting(c, "discovery-srv", "ETCDCTL_DISCOVERY_SRV");
    const char *insecure = getenv("ETCDCTL_INSECURE_DISCOVERY");
    const char *service = getenv("ETCDCTL_DISCOVERY_SRV_NAME");
    CLEANUP(freep) char *found = NULL, *why = NULL;

    if (*domain != '\0') {
        bool accept =
            ctl_args_bool(c->args, "insecure-discovery") || (insecure != NULL && *insecure != '\0');

        if (ctl_discover_endpoints(domain, service != NULL ? service : "", accept, &found, &why) !=
            0)
            v2_fail("%s", why);
        if (!accept) /* who answers for the domain may name any host, but not any certificate */
            c->tls_name = domain;
    }
    split_endpoints(c, found != NULL ? found : given_endpoints(c));
}

static void read_user(struct ctl *c)
{
    const char *user = setting(c, "username", "ETCDCTL_USERNAME");
    const char *colon = strchr(user, ':');

    if (*user == '\0')
        return;
    c->user = colon != NULL ? xstrndup(user, (size_t)(colon - user)) : xstrdup(user);
    c->password = colon != NULL ? xstrdup(colon + 1) : ctl_read_password("Password: ");
    if (c->password == NULL)
        v2_fail("no password on standard input");
}

static uint64_t duration_ns(const struct ctl *c, const char *flag)
{
    return (uint64_t)MAX(ctl_args_int(c->args, flag), (int64_t)0);
}

/* Once an endpoint or a file asks for it. */
static void read_tls(struct ctl *c, char **endpoints, size_t count)
{
    char *why = NULL;

    if (c->tls == NULL && ctl_secure_make(
                              &(struct ctl_secure){
                                  .cert = setting(c, "cert-file", "ETCDCTL_CERT_FILE"),
                                  .key = setting(c, "key-file", "ETCDCTL_KEY_FILE"),
                                  .cacert = setting(c, "ca-file", "ETCDCTL_CA_FILE"),
                                  .endpoints = endpoints,
                                  .endpoint_count = count,
                              },
                              &c->tls, &why) != 0)
        v2_fail("%s", why);
}

static void read_globals(struct ctl *c)
{
    if (c->globals_read)
        return;
    c->globals_read = true;
    read_endpoints(c);
    c->dial_ns = duration_ns(c, "timeout");
    c->command_ns = duration_ns(c, "total-timeout");
    read_tls(c, c->endpoints, c->endpoint_count);
    read_user(c);
}

/* ---- the client ---- */

static struct v2_client *client_new(struct ctl *c, char **endpoints, size_t count, bool debug)
{
    struct v2_client *client;
    char *why = NULL;

    client = v2_client_new(
        c->loop,
        &(struct v2_client_conf){
            .tls_name = c->tls_name,
            .connect_ns = c->command_ns == 0 ? CONNECT_NS_MAX : MIN(c->command_ns, CONNECT_NS_MAX),
            .headers_ns = c->dial_ns,
            .user = c->user,
            .password = c->password,
            .debug = debug,
        });
    read_tls(c, endpoints, count);
    v2_client_set_tls(client, c->tls);
    if (v2_client_set_endpoints(client, endpoints, count, &why) != 0)
        v2_fail("%s", why);
    return client;
}

static void print_endpoints(const struct ctl *c, const struct v2_client *client, const char *before,
                            const char *separator, const char *after)
{
    CLEANUP(freep) char *list = v2_client_endpoints(client, separator);

    if (ctl_args_bool(c->args, "debug"))
        fprintf(stderr, "%s%s%s\n", before, list, after);
}

/* From here on the members' own client URLs are used: what was given may be a few of many. */
static void learn_endpoints(struct ctl *c, struct v2_client *client)
{
    struct v2_member_list members = {0};
    struct v2_error error = {0};
    char **urls = NULL, *why = NULL;
    size_t count = 0;

    if (v2_members_get(client, &members, &error) != 0) {
        if (error.connection)
            v2_die(V2_EXIT_BAD_CONNECTION, &error);
        v2_error_fini(&error); /* the command itself will say what is wrong there */
        return;
    }
    for (size_t i = 0; i < members.count; i++)
        for (size_t j = 0; j < members.items[i].client_urls.count; j++) {
            urls = xreallocarray(urls, count + 1, sizeof(*urls));
            urls[count++] = members.items[i].client_urls.items[j];
        }
    if (count == 0) {
        CLEANUP(freep) char *list = v2_client_endpoints(client, ",");

        fprintf(stderr,
                "etcd cluster has no published client endpoints.\n"
                "Try '--no-sync' if you want to access non-published client endpoints(%s).\n",
                list);
        v2_die_text(V2_EXIT_SERVER_ERROR, "client: no endpoints available");
    }
    read_tls(c, urls, count);
    v2_client_set_tls(client, c->tls);
    if (!v2_client_has_endpoints(client, urls, count) &&
        v2_client_set_endpoints(client, urls, count, &why) != 0)
        free(why); /* those that were given do as well */
    free(urls);
    v2_member_list_fini(&members);
}

struct v2_client *v2_connect(struct ctl *c)
{
    struct v2_client *client;

    read_globals(c);
    client = client_new(c, c->endpoints, c->endpoint_count, ctl_args_bool(c->args, "debug"));
    if (!ctl_args_bool(c->args, "no-sync")) {
        print_endpoints(c, client, "start to sync cluster using endpoints(", ",", ")");
        v2_client_set_deadline(client, c->command_ns);
        learn_endpoints(c, client);
        print_endpoints(c, client, "got endpoints(", ",", ") after sync");
    }
    print_endpoints(c, client, "Cluster-Endpoints: ", ", ", "");
    v2_client_set_deadline(client, c->command_ns);
    return client;
}

struct v2_client *v2_connect_without_sync(struct ctl *c)
{
    struct v2_client *client;

    read_globals(c);
    client = client_new(c, c->endpoints, c->endpoint_count, ctl_args_bool(c->args, "debug"));
    print_endpoints(c, client, "Cluster-Endpoints: ", ", ", "");
    v2_client_set_deadline(client, UINT64_MAX);
    return client;
}

struct v2_client *v2_connect_to(struct ctl *c, char *url)
{
    struct v2_client *client = client_new(c, &url, 1, false);

    v2_client_set_deadline(client, c->command_ns != 0 ? c->command_ns : UINT64_MAX);
    return client;
}
