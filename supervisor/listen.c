/*
 * Opens the sockets that clients and members call. What fails is told in the words of etcd's log,
 * which people search for.
 */
#include "supervisor/listen.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/tcp.h"
#include "lib/util/xmalloc.h"
#include "supervisor/daemons.h"
#include "supervisor/settings.h"
#include "supervisor/socket_store.h"

static bool is_served(const struct sockaddr_un *address)
{
    CLEANUP(closep) int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    return fd >= 0 && (connect(fd, (const struct sockaddr *)address, sizeof(*address)) == 0 ||
                       errno != ECONNREFUSED);
}

/* What a killed one left behind is replaced; etcd removes whatever has the name. */
static int open_local_socket(const char *path, int *ret_fd, const char **ret_step)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    CLEANUP(closep) int fd = -1;
    struct stat st;

    *ret_step = "bind";
    if (*path == '\0' || strlen(path) >= sizeof(address.sun_path))
        return -EINVAL;
    memcpy(address.sun_path, path, strlen(path) + 1);
    fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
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

/* gatewayd and proxyd take turns at the same sockets when a host changes its role. */
static const struct listener *find_shared(const struct listener_set *set, const char *setting,
                                          const char *url)
{
    for (size_t i = 0; i < set->count; i++) {
        const struct listener *l = &set->items[i];
        const char *plus = strchr(l->url, '+');

        if (strcmp(l->setting, setting) == 0 && strcmp(plus != NULL ? plus + 1 : l->url, url) == 0)
            return l;
    }
    return NULL;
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

/* The peer port has to close with the member: its refusals tell the others that their leader is gone. */
static bool is_kept_in_store(const char *setting)
{
    return strcmp(setting, "listen-peer-urls") != 0;
}

static int open_kept_socket(const struct listener_set *set, const struct settings *s,
                            const struct url *u, int *ret_fd, const char **ret_step)
{
    int fd = socket_store_get(u), r;

    /* An address that two settings name has to fail as it does without the store. */
    if (fd >= 0 && !has_socket(set, fd)) {
        *ret_fd = fd;
        return 0;
    }
    closep(&fd);
    r = tcp_listen(u, settings_bool(s, "socket-reuse-port"), ret_fd, ret_step);
    if (r == 0)
        socket_store_put(u, *ret_fd);
    return r;
}

static int open_list(struct listener_set *set, const struct settings *s, const char *daemon,
                     const char *name, const char *mark, char **ret_why)
{
    CLEANUP(setting_urls_fini) struct setting_urls urls = settings_urls(s, name);

    for (size_t i = 0; i < urls.count; i++) {
        const struct url *u = &urls.items[i];
        bool local = strncmp(u->scheme, "unix", 4) == 0;
        const struct listener *shared = find_shared(set, name, u->text);
        struct listener *l;
        const char *step = "dup";
        int fd = -1, r;

        if (join_url(set, daemon, u->text, mark))
            continue;
        if (shared != NULL)
            r = (fd = fcntl(shared->fd, F_DUPFD_CLOEXEC, 0)) < 0 ? -errno : 0;
        else if (local)
            r = open_local_socket(u->host, &fd, &step);
        else if (is_kept_in_store(name))
            r = open_kept_socket(set, s, u, &fd, &step);
        else
            r = tcp_listen(u, settings_bool(s, "socket-reuse-port"), &fd, &step);
        if (r < 0) {
            CLEANUP(freep) char *what = xstrdup(strerror(-r));

            if (what[0] >= 'A' && what[0] <= 'Z')
                what[0] = (char)(what[0] - 'A' + 'a');
            *ret_why = local ? xasprintf("listen unix %s: %s: %s (--%s)", u->host, step, what, name)
                             : xasprintf("listen tcp %s:%s: %s: %s (--%s)", u->host, u->port, step,
                                         what, name);
            return r;
        }
        set->items = xreallocarray(set->items, set->count + 1, sizeof(*set->items));
        l = &set->items[set->count++];
        *l = (struct listener){
            .fd = fd, .daemon = daemon, .setting = name, .url = xasprintf("%s%s", mark, u->text)};
        if (local)
            note_local_socket(l, u->host);
    }
    return 0;
}

/* A socket of earlier settings may be in the way of a new one, so it goes first. */
static void drop_outdated(const struct settings *s)
{
    for (size_t i = 0; i < daemon_kind_count; i++) {
        const struct daemon_kind *kind = &daemon_kinds[i];

        for (size_t k = 0; k < DAEMON_LISTS_MAX && kind->lists[k].setting != NULL; k++) {
            CLEANUP(setting_urls_fini) struct setting_urls urls =
                settings_urls(s, kind->lists[k].setting);

            if (!daemon_kind_may_run(kind, s) || !is_kept_in_store(kind->lists[k].setting))
                continue;
            for (size_t n = 0; n < urls.count; n++)
                socket_store_want(&urls.items[n]);
        }
    }
    socket_store_prune();
}

int listener_set_open(struct listener_set *set, const struct settings *s, char **ret_why)
{
    bool apart = *settings_text(s, "listen-client-http-urls") != '\0';
    int r = 0;

    *set = (struct listener_set){0};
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
    if (r < 0)
        listener_set_close(set);
    return r;
}

void listener_set_close(struct listener_set *set)
{
    for (size_t i = 0; i < set->count; i++) {
        close(set->items[i].fd);
        remove_local_socket(&set->items[i]);
        free(set->items[i].path);
        free(set->items[i].url);
    }
    free(set->items);
    *set = (struct listener_set){0};
}
