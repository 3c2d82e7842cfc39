/* The process's view of the manager's descriptor store. A socket's name there is its address. */
#include "supervisor/systemd/socket_store.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <systemd/sd-daemon.h>
#include <unistd.h>
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"
#include "supervisor/systemd/notify.h"

#define PREFIX "conclave-"

enum { SOCKETS_MAX = 64 };

static struct kept_socket {
    char *name;
    int fd;
    bool wanted;
} sockets[SOCKETS_MAX];
static size_t socket_count;

/* Colons separate the names in $LISTEN_FDNAMES. */
static char *name_of(const struct url *u)
{
    char *name = xasprintf(PREFIX "%s-%s", url_dial_host(u), u->port);

    for (char *p = name; (p = strchr(p, ':')) != NULL;)
        *p = '_';
    return name;
}

static struct kept_socket *find(const struct url *u)
{
    CLEANUP(freep) char *name = name_of(u);

    for (size_t i = 0; i < socket_count; i++)
        if (strcmp(sockets[i].name, name) == 0)
            return &sockets[i];
    return NULL;
}

void socket_store_open(void)
{
    CLEANUP(freep) char **names = NULL;
    int count = sd_listen_fds_with_names(0, &names);

    for (int i = 0; i < count; i++) {
        int fd = SD_LISTEN_FDS_START + i;

        if (strncmp(names[i], PREFIX, strlen(PREFIX)) == 0 && socket_count < SOCKETS_MAX &&
            sd_is_socket_inet(fd, AF_UNSPEC, SOCK_STREAM, -1, 0) > 0)
            sockets[socket_count++] = (struct kept_socket){.name = TAKE(names[i]), .fd = fd};
        free(names[i]);
    }
}

int socket_store_get(const struct url *u)
{
    const struct kept_socket *kept = find(u);

    if (kept == NULL || fcntl(kept->fd, F_SETFL, O_NONBLOCK) < 0)
        return -1;
    return fcntl(kept->fd, F_DUPFD_CLOEXEC, 0);
}

void socket_store_put(const struct url *u, int fd)
{
    const char *room = getenv("FDSTORE"); /* systemd 254 and later tell the size of the store */
    CLEANUP(freep) char *name = name_of(u);
    /* The manager would drop a socket that refuses connections for a while. */
    CLEANUP(freep) char *text = xasprintf("FDSTORE=1\nFDPOLL=0\nFDNAME=%s", name);

    if (socket_count == SOCKETS_MAX || find(u) != NULL ||
        (room != NULL && strcmp(room, "0") == 0) || !notify_descriptor(text, fd))
        return;
    sockets[socket_count++] =
        (struct kept_socket){.name = TAKE(name), .fd = fcntl(fd, F_DUPFD_CLOEXEC, 0)};
}

void socket_store_want(const struct url *u)
{
    struct kept_socket *kept = find(u);

    if (kept != NULL)
        kept->wanted = true;
}

void socket_store_prune(void)
{
    size_t left = 0;

    for (size_t i = 0; i < socket_count; i++) {
        if (sockets[i].wanted) {
            sockets[i].wanted = false;
            sockets[left++] = sockets[i];
            continue;
        }
        notify_manager("FDSTOREREMOVE=1\nFDNAME=%s", sockets[i].name);
        closep(&sockets[i].fd);
        free(sockets[i].name);
    }
    socket_count = left;
}
