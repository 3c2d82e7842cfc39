/*
 * Opens the sockets that clients and members call. What fails is told in the words of etcd's log,
 * which people search for.
 *
 * 0.0.0.0 accepts IPv6 too, as in Go. It gets a second, IPv6-only socket at [::] rather than one
 * socket for both families: IPv4 clients keep their plain addresses, a host without IPv6 needs no
 * special case, and an IPv4 socket from the service manager's store stays usable.
 */
#include "supervisor/listen.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/net/tcp.h"
#include "lib/util/xmalloc.h"
#include "supervisor/children/daemons.h"
#include "lib/settings/settings.h"
#include "supervisor/systemd/socket_store.h"

static bool is_served(const struct sockaddr_un *address)
{
    CLEANUP(closep) int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    return fd >= 0 && (connect(fd, (const struct sockaddr *)address, sizeof(*address)) == 0 ||
                       errno != ECONNREFUSED);
}

/* What a killed one left behind is replaced; etcd removes whatever has the name. */
static int open_local_socket(const char *path, mode_t mode, int *ret_fd, const char **ret_step)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    CLEANUP(closep) int fd = -1;
    struct stat st;

    *ret_step = "bind";
    if (*path == '\0' || strlen(path) >= sizeof(address.sun_path))
        return -EINVAL;
    memcpy(address.sun_path, path, strlen(path) + 1);
    fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    /* bind() gives the file the socket's mode, less the umask. */
    if (fd < 0 || fchmod(fd, mode) < 0)
        return -errno;
    if (lstat(path, &st) == 0 && S_ISSOCK(st.st_mode) && !is_served(&address))
        unlink(path);
    if (bind(fd, (const struct sockaddr *)&address, sizeof(address)) < 0)
        return -errno;
    *ret_step = "listen";
    if (listen(fd, TCP_BACKLOG) < 0)
        return -errno;
    *ret_fd = fd;
    fd = -1;
    return 0;
}

static void remove_local_socket(const struct listener *l)
{
    struct stat st;

    if (l->path != NULL && lstat(l->path, &st) == 0 && S_ISSOCK(st.st_mode) &&
        st.st_ino == l->inode)
        unlink(l->path); /* it is still ours */
}

static void note_local_socket(struct listener *l, const char *path)
{
    struct stat st;

    l->path = xstrdup(path);
    l->inode = lstat(path, &st) == 0 ? st.st_ino : 0;
}

static bool is_for_clients(const char *setting)
{
    return strcmp(setting, "listen-peer-urls") != 0;
}

/* True: it is open already. One that is for gRPC alone and for HTTP alone is for all. */
static bool join_url(struct listener_set *set, const char *daemon, const char *url,
                     const char *mark)
{
    for (size_t i = 0; i < set->count; i++) {
        char *known = set->items[i].url;
        char *plus = strchr(known, '+');

        if (strcmp(set->items[i].daemon, daemon) != 0 ||
            strcmp(plus != NULL ? plus + 1 : known, url) != 0)
            continue;
        if (strcmp(mark, "http+") == 0 && plus != NULL)
            memmove(known, plus + 1, strlen(plus + 1) + 1);
        return true;
    }
    return false;
}

/* gatewayd and proxyd take turns at the same sockets when a host changes its role, and clients' URLs
 * that differ only in the scheme share one. */
static const struct listener *find_shared(const struct listener_set *set, const char *setting,
                                          const char *url)
{
    for (size_t i = 0; i < set->count; i++) {
        const struct listener *l = &set->items[i];

        if (strcmp(l->setting, setting) == 0 && is_for_clients(setting) &&
            strcmp(strchr(l->url, ':'), strchr(url, ':')) == 0)
            return l;
    }
    return NULL;
}

static void add_listener(struct listener_set *set, struct listener l)
{
    set->items = xreallocarray(set->items, set->count + 1, sizeof(*set->items));
    set->items[set->count++] = l;
}

static bool has_socket(const struct listener_set *set, int fd)
{
    struct stat st, other;

    for (size_t i = 0; i < set->count; i++)
        if (fstat(fd, &st) == 0 && fstat(set->items[i].fd, &other) == 0 &&
            st.st_ino == other.st_ino)
            return true;
    return false;
}

/* ---- both address families ---- */

static bool is_any_ipv4(const struct url *u)
{
    return strcmp(u->host, "0.0.0.0") == 0;
}

static bool is_ipv6(const struct url *u)
{
    return *u->port != '\0' && strchr(u->host, ':') != NULL;
}

/* Whether any listener of this process has that port and such an address. */
static bool port_has(const struct settings *s, const char *port, bool (*is)(const struct url *u))
{
    for (size_t i = 0; i < daemon_kind_count; i++) {
        const struct daemon_kind *kind = &daemon_kinds[i];

        for (size_t k = 0; k < DAEMON_LISTS_MAX && kind->lists[k].setting != NULL; k++) {
            CLEANUP(setting_urls_fini) struct setting_urls urls =
                settings_urls(s, kind->lists[k].setting);

            for (size_t n = 0; n < urls.count && daemon_kind_may_run(kind, s); n++)
                if (strcmp(urls.items[n].port, port) == 0 && is(&urls.items[n]))
                    return true;
        }
    }
    return false;
}

/* The [::] that 0.0.0.0 implies, unless the settings give IPv6 its own URL on that port. */
static bool implies_ipv6(const struct settings *s, const struct url *u, struct url *ret)
{
    if (!is_any_ipv4(u) || port_has(s, u->port, is_ipv6))
        return false;
    *ret = (struct url){.text = xasprintf("%s://[::]:%s", u->scheme, u->port),
                        .scheme = xstrdup(u->scheme),
                        .host = xstrdup("::"),
                        .port = xstrdup(u->port)};
    return true;
}

static bool leaves_ipv4(const struct settings *s, const struct url *u)
{
    return is_ipv6(u) && port_has(s, u->port, is_any_ipv4);
}

/* ---- URLs that overlap ---- */

/* Whether the socket of `wide` takes all connections that are meant for `u`. */
static bool covers(const struct settings *s, const struct url *wide, const struct url *u)
{
    if (*u->port == '\0' || strcmp(u->port, "0") == 0 || strcmp(wide->port, u->port) != 0)
        return false;
    if (strcmp(wide->host, "::") == 0)
        return is_ipv6(u) || !leaves_ipv4(s, wide);
    return is_any_ipv4(wide) ? !is_ipv6(u) : strcmp(url_dial_host(wide), url_dial_host(u)) == 0;
}

/* A URL needs no socket if another one of its list serves its address in the same way. */
static bool is_redundant(const struct settings *s, const struct setting_urls *urls, size_t at)
{
    const struct url *u = &urls->items[at];

    for (size_t i = 0; i < urls->count; i++) {
        const struct url *other = &urls->items[i];

        if (strcmp(other->scheme, u->scheme) == 0 && covers(s, other, u) &&
            (i < at || !covers(s, u, other)))
            return true;
    }
    return false;
}

/* What has been seen so far is in `seen`, without sockets. URLs that open_url joins are no conflict. */
static int check_url(const struct listener_set *seen, const struct settings *s,
                     struct listener kind, const struct url *u, char **ret_why)
{
    if (find_shared(seen, kind.setting, u->text) != NULL)
        return 0;
    for (size_t i = 0; i < seen->count; i++) {
        const struct listener *l = &seen->items[i];
        CLEANUP(url_fini) struct url other = {0};
        CLEANUP(freep) char *error = NULL;

        if ((strcmp(l->daemon, kind.daemon) == 0 && strcmp(l->url, u->text) == 0) ||
            url_parse(bytes_str(l->url), &other, &error) < 0 ||
            (!covers(s, &other, u) && !covers(s, u, &other)))
            continue;
        *ret_why =
            xasprintf("listen tcp %s: bind: address already in use (--%s): it overlaps %s of "
                      "--%s, so one of the two needs another port",
                      strchr(u->text, ':') + 3, kind.setting, l->url, l->setting);
        return -EINVAL;
    }
    return 0;
}

int listener_set_check(const struct settings *s, char **ret_why)
{
    struct listener_set seen = {0};
    int r = 0;

    if (settings_bool(s, "socket-reuse-port"))
        return 0;
    for (size_t i = 0; i < daemon_kind_count; i++) {
        const struct daemon_kind *kind = &daemon_kinds[i];

        for (size_t k = 0; k < DAEMON_LISTS_MAX && kind->lists[k].setting != NULL; k++) {
            struct listener l = {.fd = -1, .daemon = kind->name, .setting = kind->lists[k].setting};
            CLEANUP(setting_urls_fini) struct setting_urls urls = settings_urls(s, l.setting);

            for (size_t n = 0; n < urls.count && r == 0 && daemon_kind_may_run(kind, s); n++) {
                if (is_redundant(s, &urls, n))
                    continue;
                r = check_url(&seen, s, l, &urls.items[n], ret_why);
                l.url = xstrdup(urls.items[n].text);
                add_listener(&seen, l);
            }
        }
    }
    listener_set_close(&seen);
    return r;
}

/* ---- opening ---- */

static int open_tcp_socket(const struct listener_set *set, const struct settings *s,
                           const char *setting, const struct url *u, int *ret_fd,
                           const char **ret_step)
{
    /* The peer port has to close with the member: its refusals tell the others that their leader
     * is gone. */
    bool is_kept = is_for_clients(setting);
    unsigned int flags = (settings_bool(s, "socket-reuse-port") ? TCP_LISTEN_REUSE_PORT : 0) |
                         (leaves_ipv4(s, u) ? TCP_LISTEN_IPV6_ONLY : 0);
    int fd = is_kept ? socket_store_get(u) : -1, r;

    /* An address that two settings name has to fail as it does without the store. */
    if (fd >= 0 && !has_socket(set, fd)) {
        /* The last supervisor may have been killed while it refused. */
        tcp_set_listening(fd, true);
        *ret_fd = fd;
        return 0;
    }
    closep(&fd);
    r = tcp_listen(u, flags, ret_fd, ret_step);
    if (r == 0 && is_kept)
        socket_store_put(u, *ret_fd);
    return r;
}

/* `kind` has the daemon and the setting. */
static int open_url(struct listener_set *set, const struct settings *s, struct listener kind,
                    const char *mark, const struct url *u, char **ret_why)
{
    bool local = strncmp(u->scheme, "unix", 4) == 0;
    const struct listener *shared = find_shared(set, kind.setting, u->text);
    const char *step = "dup";
    int r;

    if (join_url(set, kind.daemon, u->text, mark))
        return 0;
    if (shared != NULL)
        r = (kind.fd = fcntl(shared->fd, F_DUPFD_CLOEXEC, 0)) < 0 ? -errno : 0;
    else if (local)
        r = open_local_socket(u->host, 0777, &kind.fd, &step);
    else
        r = open_tcp_socket(set, s, kind.setting, u, &kind.fd, &step);
    if (r < 0) {
        CLEANUP(freep) char *what = xstrdup(strerror(-r));

        if (what[0] >= 'A' && what[0] <= 'Z')
            what[0] = (char)(what[0] - 'A' + 'a');
        *ret_why =
            local ? xasprintf("listen unix %s: %s: %s (--%s)", u->host, step, what, kind.setting)
                  : xasprintf("listen tcp %s: %s: %s (--%s)", strchr(u->text, ':') + 3, step, what,
                              kind.setting);
        return r;
    }
    kind.url = xasprintf("%s%s", mark, u->text);
    if (local)
        note_local_socket(&kind, u->host);
    add_listener(set, kind);
    return 0;
}

static int open_list(struct listener_set *set, const struct settings *s, const char *daemon,
                     const char *name, const char *mark, char **ret_why)
{
    CLEANUP(setting_urls_fini) struct setting_urls urls = settings_urls(s, name);
    const struct listener kind = {.daemon = daemon, .setting = name};

    for (size_t i = 0; i < urls.count; i++) {
        CLEANUP(url_fini) struct url ipv6 = {0};
        CLEANUP(freep) char *why = NULL;
        int r;

        if (is_redundant(s, &urls, i))
            continue;
        r = open_url(set, s, kind, mark, &urls.items[i], ret_why);
        if (r < 0)
            return r;
        if (!implies_ipv6(s, &urls.items[i], &ipv6))
            continue;
        r = open_url(set, s, kind, mark, &ipv6, &why);
        if (r == -EAFNOSUPPORT)
            log_info("%s accepts IPv4 only: IPv6 is not available", urls.items[i].text);
        else if (r < 0)
            log_warn("%s accepts IPv4 only: %s", urls.items[i].text, why);
    }
    return 0;
}

/* A stored socket at [::] is of no use if it has other address families than are needed now. */
static void want_stored(const struct settings *s, const struct url *u)
{
    CLEANUP(closep) int fd = socket_store_get(u);
    socklen_t len = sizeof(int);
    int ipv6_only = 0;

    if (strcmp(u->host, "::") != 0 ||
        (getsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &ipv6_only, &len) == 0 &&
         (ipv6_only != 0) == leaves_ipv4(s, u)))
        socket_store_want(u);
}

/* A socket of earlier settings may be in the way of a new one, so it goes first. */
static void drop_outdated(const struct settings *s)
{
    for (size_t i = 0; i < daemon_kind_count; i++) {
        const struct daemon_kind *kind = &daemon_kinds[i];

        for (size_t k = 0; k < DAEMON_LISTS_MAX && kind->lists[k].setting != NULL; k++) {
            CLEANUP(setting_urls_fini) struct setting_urls urls =
                settings_urls(s, kind->lists[k].setting);

            if (!daemon_kind_may_run(kind, s) || !is_for_clients(kind->lists[k].setting))
                continue;
            for (size_t n = 0; n < urls.count; n++) {
                CLEANUP(url_fini) struct url ipv6 = {0};

                if (is_redundant(s, &urls, n))
                    continue;
                want_stored(s, &urls.items[n]);
                if (implies_ipv6(s, &urls.items[n], &ipv6))
                    want_stored(s, &ipv6);
            }
        }
    }
    socket_store_prune();
}

/* ---- the admin socket ---- */

static const char admin_setting[] = "admin-socket";

static char *admin_socket_path(const struct settings *s)
{
    const char *path = settings_text(s, admin_setting), *dirs = getenv("RUNTIME_DIRECTORY");

    if (*path != '\0')
        return strcmp(path, "none") != 0 ? xstrdup(path) : NULL;
    if (dirs == NULL || *dirs == '\0')
        return NULL;
    return xasprintf("%.*s/admin.sock", (int)strcspn(dirs, ":"),
                     dirs); /* systemd may list several */
}

static struct listener *find_admin(const struct listener_set *set)
{
    for (size_t i = 0; i < set->count; i++)
        if (set->items[i].setting == admin_setting)
            return &set->items[i];
    return NULL;
}

int listener_set_open_admin(struct listener_set *set, const struct settings *s, char **ret_why)
{
    CLEANUP(freep) char *path = admin_socket_path(s);
    struct listener l = {.daemon = "gatewayd", .setting = admin_setting};
    const char *step;
    int r;

    if (path == NULL || find_admin(set) != NULL)
        return 0;
    r = open_local_socket(path, 0600, &l.fd, &step);
    if (r < 0) {
        *ret_why = xasprintf("listen unix %s: %s: %s (--%s)", path, step,
                             r == -EINVAL ? "the path is too long" : strerror(-r), admin_setting);
        return r;
    }
    l.url = xasprintf("admin+unix://%s", path);
    note_local_socket(&l, path);
    add_listener(set, l);
    return 0;
}

static void close_listener(struct listener *l)
{
    closep(&l->fd);
    remove_local_socket(l);
    free(l->path);
    free(l->url);
}

void listener_set_close_admin(struct listener_set *set)
{
    struct listener *l = find_admin(set);

    if (l == NULL)
        return;
    close_listener(l);
    *l = set->items[--set->count];
}

/* ---- the set ---- */

int listener_set_open(struct listener_set *set, const struct settings *s, char **ret_why)
{
    bool apart = *settings_text(s, "listen-client-http-urls") != '\0';
    int r = listener_set_check(s, ret_why);

    *set = (struct listener_set){0};
    if (r < 0)
        return r;
    drop_outdated(s);
    for (size_t i = 0; i < daemon_kind_count; i++) {
        const struct daemon_kind *kind = &daemon_kinds[i];

        for (size_t k = 0; k < DAEMON_LISTS_MAX && r == 0 && daemon_kind_may_run(kind, s); k++) {
            const struct daemon_list *list = &kind->lists[k];

            if (list->setting != NULL)
                r = open_list(set, s, kind->name, list->setting,
                              apart && list->mark_apart != NULL ? list->mark_apart : list->mark,
                              ret_why);
        }
    }
    /* A path that was asked for has to work. The default one is opened with gatewayd. */
    if (r == 0 && !settings_are_proxy(s) && *settings_text(s, admin_setting) != '\0')
        r = listener_set_open_admin(set, s, ret_why);
    if (r < 0)
        listener_set_close(set);
    return r;
}

void listener_set_listen(const struct listener_set *set, const char *daemon, bool listens)
{
    for (size_t i = 0; i < set->count; i++)
        if (strcmp(set->items[i].daemon, daemon) == 0)
            tcp_set_listening(set->items[i].fd, listens);
}

void listener_set_close(struct listener_set *set)
{
    for (size_t i = 0; i < set->count; i++)
        close_listener(&set->items[i]);
    free(set->items);
    *set = (struct listener_set){0};
}
