/* Holds the directory open, and compares it with its path on a timer. */
#include "stored/state/anchor.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>

#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/xmalloc.h"

enum { CHECK_MS = 1000 };

struct stored_anchor {
    struct stored_anchor_args args;
    struct loop_timer *timer;
    char *path; /* NULL: nothing is watched */
    int fd;
};

void stored_anchor_check(const struct stored_anchor *anchor)
{
    if (anchor->path != NULL && anchor->args.displaced != NULL &&
        file_is_displaced(anchor->fd, anchor->path))
        anchor->args.displaced(anchor->args.user, anchor->path);
}

static void on_timer(void *user)
{
    stored_anchor_check(user);
}

void stored_anchor_clear(struct stored_anchor *anchor)
{
    loop_timer_stop(anchor->timer);
    free(TAKE(anchor->path));
    closep(&anchor->fd);
    anchor->fd = -1;
}

int stored_anchor_set(struct stored_anchor *anchor, const char *path)
{
    stored_anchor_clear(anchor);
    anchor->fd = open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (anchor->fd < 0) {
        int r = -errno;

        log_error("cannot open %s: %s", path, strerror(-r));
        return r;
    }
    anchor->path = xstrdup(path);
    loop_timer_start_chore(anchor->timer, CHECK_MS);
    return 0;
}

struct stored_anchor *stored_anchor_new(const struct stored_anchor_args *args)
{
    struct stored_anchor *anchor = xcalloc(1, sizeof(*anchor));

    anchor->args = *args;
    anchor->fd = -1;
    anchor->timer = loop_timer_new(args->loop, "directory check", on_timer, anchor);
    return anchor;
}

void stored_anchor_free(struct stored_anchor *anchor)
{
    if (anchor == NULL)
        return;
    stored_anchor_clear(anchor);
    loop_timer_free(anchor->timer);
    free(anchor);
}
