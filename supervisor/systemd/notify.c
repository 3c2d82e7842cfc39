#include "supervisor/systemd/notify.h"

#include <errno.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <systemd/sd-daemon.h>
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"
#include "supervisor/systemd/send_text.h"

enum { QUEUE_MAX = 64 };

static char *queue[QUEUE_MAX];
static size_t queued;

/* -EAFNOSUPPORT: there is no manager, or its socket is of another kind. */
static int send_now(const char *text, int passed_fd)
{
    const char *path = getenv("NOTIFY_SOCKET");
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    CLEANUP(closep) int fd = -1;
    size_t len;

    if (path == NULL || (*path != '/' && *path != '@'))
        return -EAFNOSUPPORT;
    len = strlen(path);
    if (len >= sizeof(address.sun_path))
        return -ENAMETOOLONG;
    memcpy(address.sun_path, path, len);
    if (*path == '@')
        address.sun_path[0] = '\0';
    fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || connect(fd, (const struct sockaddr *)&address,
                          (socklen_t)(offsetof(struct sockaddr_un, sun_path) + len)) < 0)
        return -errno;
    return send_text_packet(fd, text, passed_fd);
}

/* False: there is no room. Whatever else goes wrong will go wrong again. */
static bool try_send(const char *text)
{
    int r = send_now(text, -1);

    if (r == -EAFNOSUPPORT)
        sd_notify(0, text);
    return r != -EAGAIN;
}

bool notify_descriptor(const char *text, int fd)
{
    return send_now(text, fd) == 0;
}

void notify_again(void)
{
    size_t sent = 0;

    while (sent < queued && try_send(queue[sent]))
        free(queue[sent++]);
    queued -= sent;
    memmove(queue, queue + sent, queued * sizeof(*queue));
}

void notify_manager(const char *fmt, ...)
{
    CLEANUP(freep) char *text = NULL;
    va_list ap;

    va_start(ap, fmt);
    if (vasprintf(&text, fmt, ap) < 0)
        text = NULL;
    va_end(ap);
    notify_again();
    if (text == NULL || (queued == 0 && try_send(text)))
        return;
    if (starts_with(text, "WATCHDOG="))
        return; /* the next one says the same */
    if (queued > 0 && starts_with(text, "STATUS=") && starts_with(queue[queued - 1], "STATUS="))
        free(queue[--queued]);
    if (queued < QUEUE_MAX)
        queue[queued++] = TAKE(text);
}
