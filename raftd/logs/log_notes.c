/* Loads the notes at the start, and has a worker replace the file when they have changed. */
#include "raftd/logs/log_notes.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/disk.h"
#include "raftd/logs/known_logs.h"
#include "raftd/logs/known_logs_file.h"
#include "raftd/self.h"

enum { SAVE_MS = 10000 }; /* for the progress of known logs; a new log is saved at once */

struct save {
    struct log_notes *notes; /* NULL: the notes were freed meanwhile */
    char *path;
    struct buf data;
    bool sync;
    int result;
    uint64_t changes, moves;
};

struct log_notes {
    struct log_notes_args args;
    char *path;
    struct known_logs known;
    struct save *saving;
    uint64_t saved_changes, saved_moves, save_at_ms;
    bool failure_logged;
};

static void save_run(void *arg)
{
    struct save *s = arg;

    s->result = atomic_file_write(s->path, buf_bytes(&s->data), 0600, s->sync);
}

static void save_free(struct save *s)
{
    free(s->path);
    buf_fini(&s->data);
    free(s);
}

static struct save *save_new(struct log_notes *n)
{
    struct save *s = xcalloc(1, sizeof(*s));

    s->notes = n;
    s->path = xstrdup(n->path);
    s->sync = !n->args.self->conf->unsafe_no_fsync;
    s->changes = n->known.changes;
    s->moves = n->known.moves;
    known_logs_encode(&n->known, n->args.self->cluster_id, &s->data);
    return s;
}

/* A full disk must not cut this member off, so notes that could not be written count as durable. */
static void save_done(void *arg)
{
    struct save *s = arg;
    struct log_notes *n = s->notes;

    if (n != NULL) {
        assert(n->saving == s); /* An older write could otherwise replace a newer one. */
        assert(s->changes >= n->saved_changes);
        n->saving = NULL;
        n->saved_changes = s->changes;
        n->saved_moves = s->moves;
        if (s->result != 0 && !n->failure_logged)
            log_error(
                "cannot write %s: %s; after a restart this member may not notice that another "
                "one lost its log",
                n->path, strerror(-s->result));
        n->failure_logged = s->result != 0;
        log_notes_save(n);
        n->args.on_saved(n->args.user);
    }
    save_free(s);
}

static void load(struct log_notes *n)
{
    int e = known_logs_read(n->path, n->args.self->cluster_id, &n->known);

    if (e != 0 && e != -ENOENT)
        log_warn("%s is not used: %s", n->path,
                 e == -EXDEV     ? "it belongs to another cluster"
                 : e == -EBADMSG ? "it is corrupt and will be rewritten"
                                 : strerror(-e));
}

struct log_notes *log_notes_new(const struct log_notes_args *args)
{
    struct log_notes *n = xcalloc(1, sizeof(*n));

    n->args = *args;
    n->path = xasprintf("%s/" DATA_KNOWN_LOGS, disk_member_dir(n->args.disk));
    load(n);
    return n;
}

void log_notes_free(struct log_notes *n)
{
    if (n == NULL)
        return;
    if (n->saving != NULL) {
        n->saving->notes = NULL;
    } else if (n->saved_moves != n->known.moves) {
        struct save *s = save_new(n);

        save_run(s);
        save_free(s);
    }
    free(n->path);
    free(n);
}

struct known_logs *log_notes_known(struct log_notes *n)
{
    return &n->known;
}

void log_notes_save(struct log_notes *n)
{
    bool due = self_now_ms(n->args.self) >= n->save_at_ms && n->saved_moves != n->known.moves;

    if (n->saving != NULL || (n->saved_changes == n->known.changes && !due))
        return;
    n->saving = save_new(n);
    n->save_at_ms = self_now_ms(n->args.self) + SAVE_MS;
    loop_submit(n->args.self->loop,
                &(struct loop_job){.run = save_run, .done = save_done, .arg = n->saving});
}

void log_notes_skip_moves(struct log_notes *n)
{
    n->saved_moves = n->known.moves;
}

bool log_notes_is_saving(const struct log_notes *n)
{
    return n->saving != NULL;
}

bool log_notes_are_durable(const struct log_notes *n, uint64_t changes)
{
    assert(changes <= n->known.changes);
    return n->saved_changes >= changes;
}
