/* See file_saver.h. The worker uses only `path`, `sync`, `written` and `result`. */
#include "raftd/file_saver.h"

#include <stdlib.h>
#include <string.h>
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

struct file_saver {
    struct loop *loop;
    char *path;
    bool sync;
    struct buf newest, written;
    int result;
    bool is_writing, is_outdated, has_failed, is_abandoned;
};

struct file_saver *file_saver_new(struct loop *loop, const char *dir, const char *name, bool sync)
{
    struct file_saver *s = xmalloc(sizeof(*s));

    *s = (struct file_saver){.loop = loop, .path = xasprintf("%s/%s", dir, name), .sync = sync};
    return s;
}

void file_saver_free(struct file_saver *s)
{
    if (s == NULL)
        return;
    s->is_abandoned = true;
    if (s->is_writing)
        return;
    buf_fini(&s->newest);
    buf_fini(&s->written);
    free(s->path);
    free(s);
}

static void write_begin(struct file_saver *s);

static void write_run(void *arg)
{
    struct file_saver *s = arg;

    s->result = atomic_file_write(s->path, buf_bytes(&s->written), 0600, s->sync);
}

static void write_done(void *arg)
{
    struct file_saver *s = arg;

    s->is_writing = false;
    if (s->is_abandoned) {
        file_saver_free(s);
        return;
    }
    if (s->result < 0 && !s->has_failed)
        log_error("cannot write %s: %s", s->path, strerror(-s->result));
    s->has_failed = s->result < 0;
    if (s->is_outdated)
        write_begin(s);
}

static void write_begin(struct file_saver *s)
{
    s->is_outdated = s->is_writing;
    if (s->is_writing)
        return;
    s->is_writing = true;
    buf_clear(&s->written);
    buf_append_bytes(&s->written, buf_bytes(&s->newest));
    loop_submit(s->loop, &(struct loop_job){.run = write_run, .done = write_done, .arg = s});
}

void file_saver_write(struct file_saver *s, struct bytes contents)
{
    buf_clear(&s->newest);
    buf_append_bytes(&s->newest, contents);
    write_begin(s);
}

void file_saver_retry(struct file_saver *s)
{
    if (s->has_failed && !s->is_writing)
        write_begin(s);
}
