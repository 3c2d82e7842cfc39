#include "supervisor/commands/grpc_proxy.h"

#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/client/address.h"
#include "lib/cli/command.h"
#include "lib/client/endpoints.h"
#include "supervisor/commands/grpc_proxy_flags.h"
#include "lib/client/srv.h"
#include "lib/log/log.h"
#include "lib/loop/lookup.h"
#include "lib/tls/tls.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/process/process_one.h"
#include "lib/util/xmalloc.h"

enum { SETTINGS_MAX = 32 };

/* The command line that this one becomes. */
struct line {
    char *words[SETTINGS_MAX + 2];
    size_t count;
};

NORETURN static void fail(const char *fmt, ...) PRINTF_LIKE(1, 2);
static void fail(const char *fmt, ...)
{
    char text[4096];
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(text, sizeof(text), fmt, ap);
    va_end(ap);
    log_to_stderr(LOG_LEVEL_ERROR, "%s", text);
    log_finish();
    exit(EXIT_FAILURE);
}

static void add(struct line *l, const char *name, const char *value)
{
    if (*value == '\0')
        return;
    if (l->count > SETTINGS_MAX)
        PANIC("more settings than there is room for");
    l->words[l->count++] = xasprintf("--%s=%s", name, value);
}

static bool given(const struct ctl_args *args, const char *name)
{
    return *ctl_args_string(args, name) != '\0';
}

/* ---- what etcd refuses ---- */

static void check_resolver(const struct ctl_args *args)
{
    bool prefix = given(args, "resolver-prefix");
    int64_t ttl = ctl_args_int(args, "resolver-ttl");

    if (prefix && ttl < 1)
        fail("invalid resolver-ttl %" PRId64, ttl);
    if (!prefix && ttl > 0)
        fail("invalid resolver-prefix \"\"");
    if (prefix && !given(args, "advertise-client-url"))
        fail("invalid advertise-client-url \"\"");
}

/* Members take the name in a certificate for that of a user, and every client would be that one. */
static void check_certificate(const struct ctl_args *args)
{
    const struct tls_args files = {.role = TLS_CLIENT,
                                   .cert_file = ctl_args_string(args, "cert"),
                                   .key_file = ctl_args_string(args, "key"),
                                   .ca_file = ctl_args_string(args, "cacert")};
    CLEANUP(freep) char *why = NULL;
    CLEANUP(freep) char *name = NULL;
    struct tls_context *tls;

    if (given(args, "cert") != given(args, "key"))
        fail("KeyFile and CertFile must both be present[key: %s, cert: %s]", files.key_file,
             files.cert_file);
    if (tls_context_new(&files, &tls, &why) < 0)
        fail("%s", why);
    tls_context_free(tls);
    name = given(args, "cert") ? tls_cert_common_name(files.cert_file) : NULL;
    if (name != NULL)
        fail("cert has non empty Common Name (%s)", name);
}

/* What it would change is not done here, and somebody counts on it. */
static void check_refused(const struct ctl_args *args)
{
    if (given(args, "experimental-leasing-prefix"))
        fail(
            "--experimental-leasing-prefix is not available: its cache returns stale values to linearizable reads as soon as any client writes without the leasing protocol");
}

static void tell_of_idle_flags(const struct ctl_args *args)
{
    static const char *const names[] = {"dial-keepalive-time",  "dial-keepalive-timeout",
                                        "enable-pprof",         "experimental-enable-grpc-logging",
                                        "max-recv-bytes",       "max-send-bytes",
                                        "permit-without-stream"};
    CLEANUP(buf_fini) struct buf list = BUF_INIT;

    for (size_t i = 0; i < ARRAY_LEN(names); i++)
        if (ctl_args_given(args, names[i]))
            buf_appendf(&list, "%s%s", list.len > 0 ? ", " : "", names[i]);
    if (list.len > 0)
        log_info("accepted, without effect here: %.*s", (int)list.len, (const char *)list.data);
}

/* ---- where the members are ---- */

static void add_url(struct buf *urls, bool is_secure, const char *host, uint16_t port)
{
    bool is_v6 = strchr(host, ':') != NULL;

    buf_appendf(urls, "%s%s://%s%s%s:%u", urls->len > 0 ? "," : "", is_secure ? "https" : "http",
                is_v6 ? "[" : "", *host != '\0' ? host : "127.0.0.1", is_v6 ? "]" : "", port);
}

static void add_listed(struct buf *urls, const char *text, bool has_tls)
{
    CLEANUP(freep) char *address = address_of_endpoint(text, strlen(text));
    CLEANUP(freep) char *host = NULL;
    bool has_scheme = strstr(text, "://") != NULL, is_secure = strncmp(text, "https://", 8) == 0;
    uint16_t port = 0;

    if ((has_scheme && !is_secure && strncmp(text, "http://", 7) != 0) ||
        !address_split(address, &host, &port) || port == 0)
        fail("error parsing endpoint \"%s\": host:port or a URL is wanted", text);
    add_url(urls, has_scheme ? is_secure : has_tls, host, port);
}

static void find_endpoints(struct line *l, const struct ctl_args *args)
{
    const struct srv_args srv = {.domain = ctl_args_string(args, "discovery-srv"),
                                 .service = ctl_args_string(args, "discovery-srv-name"),
                                 .ca_file = ctl_args_string(args, "cacert"),
                                 .insecure = ctl_args_bool(args, "insecure-discovery")};
    bool has_tls = given(args, "cert") || given(args, "key") || given(args, "cacert") ||
                   ctl_args_bool(args, "insecure-skip-tls-verify");
    CLEANUP(endpoints_fini) struct endpoints found = {0};
    CLEANUP(freep) char *list = xstrdup(ctl_args_string(args, "endpoints"));
    CLEANUP(freep) char *why = NULL;
    CLEANUP(buf_fini) struct buf urls = BUF_INIT;
    char *rest = list;

    if (*srv.domain != '\0' && srv_find(&srv, &found, &why) != 0)
        fail("%s", why);
    for (size_t i = 0; i < found.count; i++)
        add_url(&urls, found.items[i].is_secure, found.items[i].host, found.items[i].port);
    while (found.count == 0 && rest != NULL)
        add_listed(&urls, strsep(&rest, ","), has_tls);
    buf_append_u8(&urls, '\0');
    add(l, "proxy-endpoints", (const char *)urls.data);
}

/* ---- where clients come ---- */

/* Of both families, where this machine has them. */
static const char *every_address(void)
{
    CLEANUP(closep) int fd = socket(AF_INET6, SOCK_STREAM | SOCK_CLOEXEC, 0);

    return fd >= 0 ? "::" : "0.0.0.0";
}

/* Sockets want an address. As Go: of localhost 127.0.0.1, whatever comes first. */
static char *own_address(const char *host)
{
    const char *why = NULL;
    char **addresses = *host != '\0' ? lookup_now(host, &why) : NULL;
    char *chosen = NULL;

    if (*host == '\0')
        return xstrdup(every_address());
    for (size_t i = 0; addresses != NULL && addresses[i] != NULL; i++)
        if (chosen == NULL || (strchr(chosen, ':') != NULL && strchr(addresses[i], ':') == NULL))
            chosen = addresses[i];
    if (chosen == NULL)
        fail("listen tcp: lookup %s: %s", host, why);
    chosen = xstrdup(chosen);
    lookup_free(addresses);
    return chosen;
}

static void add_listener(struct line *l, const char *setting, const char *flag, const char *text,
                         bool is_secure)
{
    CLEANUP(freep) char *host = NULL;
    CLEANUP(freep) char *address = NULL;
    CLEANUP(buf_fini) struct buf url = BUF_INIT;
    uint16_t port;

    if (!address_split(text, &host, &port))
        fail("--%s %s: an address is host:port", flag, text);
    address = own_address(host);
    add_url(&url, is_secure, address, port);
    buf_append_u8(&url, '\0');
    add(l, setting, (const char *)url.data);
}

static void add_metrics(struct line *l, const char *url)
{
    bool is_secure = strncmp(url, "https://", 8) == 0;
    CLEANUP(freep) char *address = address_of_endpoint(url, strlen(url));

    if (*url == '\0')
        return;
    if (!is_secure && strncmp(url, "http://", 7) != 0)
        fail("--metrics-addr %s: a URL begins with http:// or https://", url);
    add_listener(l, "listen-metrics-urls", "metrics-addr", address, is_secure);
}

/* ---- its files ---- */

/* Below it is ours alone, whoever may write to /tmp. A read-only container still has /dev/shm. */
static char *private_dir(void)
{
    const char *base = access("/tmp", W_OK) == 0 ? "/tmp" : "/dev/shm";
    char *path = xasprintf("%s/conclave-grpc-proxy-%u", base, (unsigned int)geteuid());
    struct stat st;

    if (mkdir(path, 0700) < 0 && errno != EEXIST)
        fail("cannot create %s: %s; give a writable directory with --data-dir", path,
             strerror(errno));
    if (lstat(path, &st) < 0 || !S_ISDIR(st.st_mode) || st.st_uid != geteuid() ||
        (st.st_mode & 077) != 0)
        fail("%s is not a private directory of this user: give another one with --data-dir", path);
    return path;
}

/* etcd's proxies may share a directory, and may start where they cannot write. */
static char *data_dir(const struct ctl_args *args, const char *listen)
{
    const char *given_dir = ctl_args_string(args, "data-dir");
    CLEANUP(freep) char *other = NULL;

    if (!ctl_args_given(args, "data-dir") && mkdir(given_dir, 0700) < 0 &&
        access(given_dir, W_OK) < 0)
        other = private_dir();
    return xasprintf("%s/%s", other != NULL ? other : given_dir, listen);
}

/* ---- all of it ---- */

static void add_settings(struct line *l, const struct ctl_args *args)
{
    static const char *const same[][2] = {
        {"cert-file", "cert-file"},
        {"key-file", "key-file"},
        {"trusted-ca-file", "trusted-ca-file"},
        {"client-crl-file", "client-crl-file"},
        {"listen-cipher-suites", "cipher-suites"},
        {"tls-min-version", "tls-min-version"},
        {"tls-max-version", "tls-max-version"},
        {"cert", "peer-cert-file"},
        {"key", "peer-key-file"},
        {"cacert", "peer-trusted-ca-file"},
        {"namespace", "proxy-namespace"},
        {"resolver-prefix", "proxy-resolver-prefix"},
    };
    static const char *const connection[] = {"max-concurrent-streams",  "grpc-keepalive-interval",
                                             "grpc-keepalive-min-time", "grpc-keepalive-timeout",
                                             "max-connections",         "response-budget-bytes"};
    const char *listen = ctl_args_string(args, "listen-addr");
    bool auto_tls = ctl_args_bool(args, "auto-tls");
    bool is_secure = given(args, "cert-file") || given(args, "key-file") ||
                     given(args, "trusted-ca-file") || auto_tls;
    CLEANUP(freep) char *dir = NULL;

    add(l, "proxy", "on");
    add(l, "logger", "zap");
    find_endpoints(l, args);
    add_listener(l, "listen-client-urls", "listen-addr", listen, is_secure);
    add_metrics(l, ctl_args_string(args, "metrics-addr"));
    for (size_t i = 0; i < ARRAY_LEN(same); i++)
        add(l, same[i][1], ctl_args_string(args, same[i][0]));
    for (size_t i = 0; i < ARRAY_LEN(connection); i++)
        add(l, connection[i], ctl_args_flag(args, connection[i])->text);
    if (!ctl_args_given(args, "data-dir"))
        add(l, "proxy-remember", "nothing");
    if (ctl_args_given(args, "data-dir") || auto_tls) { /* As etcd, it keeps that certificate. */
        dir = data_dir(args, listen);
        add(l, "data-dir", dir);
    }
    if (given(args, "resolver-prefix")) {
        CLEANUP(freep) char *ttl = xasprintf("%" PRId64, ctl_args_int(args, "resolver-ttl"));

        add(l, "proxy-resolver-ttl", ttl);
    }
    /* Clients that follow the list of members would leave the namespace, or the proxies. */
    if (ctl_args_given(args, "advertise-client-url"))
        add(l, "proxy-advertise-client-url", ctl_args_string(args, "advertise-client-url"));
    else
        add(l, "proxy-advertise-client-url", listen);
    if (ctl_args_int(args, "endpoints-auto-sync-interval") > 0) {
        CLEANUP(freep)
        char *interval =
            xasprintf("%" PRId64 "ns", ctl_args_int(args, "endpoints-auto-sync-interval"));

        add(l, "proxy-endpoints-auto-sync-interval", interval);
    }
    if (auto_tls) {
        add(l, "auto-tls", "true");
        add(l, "self-signed-cert-validity", ctl_args_string(args, "self-signed-cert-validity"));
    }
    if (ctl_args_bool(args, "insecure-skip-tls-verify"))
        add(l, "proxy-insecure-skip-tls-verify", "true");
    if (ctl_args_bool(args, "experimental-serializable-ordering"))
        add(l, "proxy-serializable-ordering", "true");
    if (ctl_args_bool(args, "debug"))
        add(l, "log-level", "debug");
}

/* etcd's command has flags alone. What a unit file or an image says of a member is not for a proxy. */
static void forget_variables(void)
{
    extern char **environ;

    for (char **v = environ; *v != NULL;) {
        CLEANUP(freep) char *name = xstrndup(*v, strcspn(*v, "="));

        if (strncmp(name, "ETCD_", 5) == 0 && unsetenv(name) == 0)
            v = environ; /* the list has moved */
        else
            v++;
    }
}

int grpc_proxy_run(const char *const *words, int count)
{
    struct line line = {.words = {xstrdup("conclave")}, .count = 1};
    struct ctl_args args;
    char conclave[PATH_MAX] = "";
    int status;

    process_one_exit_on_signals(PROCESS_ONE_SERVER);
    if (!command_read(&grpc_proxy_command, words, count, &args, &status)) {
        ctl_args_fini(&args);
        return status;
    }
    check_resolver(&args);
    check_refused(&args);
    (void)log_open("grpc-proxy", LOG_LEVEL_INFO, LOG_FORMAT_JSON, "stderr");
    tell_of_idle_flags(&args);
    check_certificate(&args);
    add_settings(&line, &args);
    forget_variables();
    log_finish();
    /* By its path, because the process is named after the file that it executes. */
    if (readlink("/proc/self/exe", conclave, sizeof(conclave) - 1) > 0)
        execv(conclave, line.words);
    fprintf(stderr, "conclave: %s cannot be started: %s\n", conclave, strerror(errno));
    return EXIT_FAILURE;
}
