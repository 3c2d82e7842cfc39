/* See backup_changes.h. Each daily backup adds the revisions that the previous one lacks. */
#include "ctl/backup/backup_changes.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>
#include "ctl/backup/backup_source.h"
#include "lib/util/buf.h"

enum { RECORD_BYTES_MAX = 256 << 20 };  /* A request has less than 64 MiB. */
enum { DOWNLOAD_MS_MAX = 3600 * 1000 }; /* A name has the time at which the download ended. */

struct reading {
    const struct ctl_args *args;
    struct key_range range;
    struct bytes namespace;
    change_visitor visit;
    void *user;
    int64_t next, last; /* the revisions that remain; `last` is 0 for all */
    bool has_begun, has_found, is_stopped;
};

static void deliver(struct reading *r, const struct change_frame *frame, struct key_value kv)
{
    if (r->is_stopped || !key_range_strip(&r->range, r->namespace, &kv.key))
        return;
    kv.mod_revision = frame->revision;
    r->has_found = true;
    r->is_stopped = !r->visit(r->user, frame, &kv);
}

static void take_record(void *user, const struct snapshot_record *record)
{
    struct reading *r = user;
    const struct change_frame frame = {.revision = record->revision,
                                       .flags =
                                           (record->is_deletion ? CHANGE_DELETES : 0) |
                                           (record->revision < r->next ? CHANGE_IS_EARLIER : 0)};

    if (r->last == 0 || record->revision <= r->last)
        deliver(r, &frame, record->kv);
}

static void skip_to(struct reading *r, int64_t revision)
{
    if (revision <= r->next)
        return;
    if (r->has_begun)
        fprintf(stderr,
                "Warning: no backup has the changes of revisions %" PRId64 " to %" PRId64
                ". To see their effect, compare the output of \"export --from\" with --to %" PRId64
                " and --to %" PRId64 ".\n",
                r->next, revision - 1, r->next - 1, revision);
    else
        r->visit(r->user, &(struct change_frame){.revision = revision, .flags = CHANGE_BEGINS},
                 NULL);
    r->next = revision;
}

static void read_file(struct reading *r, const char *path, bool is_last)
{
    CLEANUP(snapshot_file_close) struct snapshot_file file = {0};
    struct snapshot_span span;

    backup_source_open_file(r->args, path, &file);
    if (!snapshot_walk(&file, NULL, NULL, &span))
        ctl_die(CTL_EXIT_ERROR, "%s: " SNAPSHOT_UNREADABLE, path);
    if (is_last && MAX(r->last, r->next - 1) > span.newest)
        ctl_die(CTL_EXIT_ERROR, "%s ends at revision %" PRId64, path, span.newest);
    fprintf(stderr, "Reading %s: revisions %" PRId64 " to %" PRId64 ", without times.\n", path,
            span.oldest, span.newest);
    skip_to(r, span.oldest);
    if (!snapshot_walk(&file, take_record, r, &span))
        ctl_die(CTL_EXIT_ERROR, "%s: " SNAPSHOT_UNREADABLE, path);
    r->next = span.newest + 1;
    r->has_begun = true;
    if (is_last && !r->has_found)
        backup_source_warn_of_v2(&file);
}

/* The last one that may have a change from before `to`. A restore after that time ends the search. */
static size_t choose_last(struct daily_backups *d, struct moment to)
{
    size_t last = daily_backups_choose(d, (struct moment){.revision = to.revision}), first;

    if (to.time_ms == 0)
        return last;
    daily_backups_check_time(d, to.time_ms);
    while (last > 0 && d->list[last - 1].time_ms - DOWNLOAD_MS_MAX >= to.time_ms)
        last--;
    while ((first = daily_backups_trace(d, last)) > 0 && d->list[first - 1].time_ms >= to.time_ms)
        last = first - 1;
    return last;
}

/* Times are widened to the backups around them, so that no change between them is missed. */
static void read_daily(struct reading *r, struct daily_backups *d)
{
    struct moment since = backup_source_moment(r->args, "since");
    struct moment to = backup_source_moment(r->args, "to");
    size_t last = choose_last(d, to), first = daily_backups_trace(d, last);

    if (since.time_ms > d->list[d->count - 1].time_ms)
        ctl_die(CTL_EXIT_ERROR, "--since is after the newest backup, which was made at %s",
                moment_format(d->list[d->count - 1].time_ms).text);
    if (first > 0)
        fprintf(stderr,
                "Warning: the newer backups do not continue the history of %s, as after a restore. "
                "To read that backup or an older one, give it as --from.\n",
                d->list[first - 1].path);
    r->next = MAX(since.revision, 1);
    r->last = to.revision;
    for (size_t i = first; i <= last && d->list[i].time_ms + 1000 <= since.time_ms; i++)
        r->next = d->list[i].span.newest + 1;
    for (size_t i = first; i <= last && !r->is_stopped; i++)
        if (i == last || d->list[i].span.newest >= r->next)
            read_file(r, d->list[i].path, i == last);
}

static bool take_frame(struct reading *r, FILE *in, struct buf *record)
{
    struct change_frame frame;
    struct key_value kv;

    if (fread(&frame, sizeof(frame), 1, in) != 1)
        return false;
    if (frame.record_bytes > RECORD_BYTES_MAX ||
        fread(buf_reserve(record, frame.record_bytes + 1), 1, frame.record_bytes, in) !=
            frame.record_bytes ||
        !key_value_decode(bytes_of(record->data, frame.record_bytes), &kv))
        ctl_die(CTL_EXIT_ERROR, "the output of conclave-archive is truncated or malformed");
    if ((frame.flags & CHANGE_BEGINS) != 0)
        r->visit(r->user, &frame, NULL);
    else
        deliver(r, &frame, kv);
    return !r->is_stopped;
}

static bool read_location(struct reading *r)
{
    CLEANUP(buf_fini) struct buf record = BUF_INIT;
    int fds[2];
    FILE *in;
    pid_t pid;

    if (pipe2(fds, O_CLOEXEC) != 0 || (in = fdopen(fds[0], "r")) == NULL)
        ctl_die(CTL_EXIT_ERROR, "cannot create a pipe: %s", strerror(errno));
    pid = backup_source_spawn_changes(r->args, fds[1]);
    close(fds[1]);
    while (take_frame(r, in, &record))
        ;
    if (r->is_stopped && kill(pid, SIGKILL) == 0)
        (void)waitpid(pid, NULL, 0);
    fclose(in);
    return r->is_stopped || backup_source_wait(pid);
}

bool backup_changes_read(const struct ctl_args *a, struct key_range range, change_visitor visit,
                         void *user)
{
    const char *from = ctl_args_string(a, "from");
    CLEANUP(daily_backups_fini) struct daily_backups daily = daily_backups_list(from);
    struct moment since = backup_source_moment(a, "since"), to = backup_source_moment(a, "to");
    struct reading r = {.args = a,
                        .range = range,
                        .namespace = bytes_str(ctl_args_string(a, "namespace")),
                        .visit = visit,
                        .user = user};

    if ((to.revision != 0 && since.revision > to.revision) ||
        (to.time_ms != 0 && since.time_ms > to.time_ms))
        ctl_die(CTL_EXIT_BAD_ARGS, "--since is after --to");
    if (backup_source_is_location(a, &daily))
        return read_location(&r);
    if (daily.count > 0) {
        read_daily(&r, &daily);
    } else {
        r.next = MAX(backup_source_revision(a, "since"), 1);
        r.last = backup_source_revision(a, "to");
        read_file(&r, from, true);
    }
    return true;
}
