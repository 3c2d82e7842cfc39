/* See restore_source.h. */
#include "admin/recovery/restore_source.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/scratch.h"
#include "admin/offsite/access.h"
#include "admin/offsite/mark.h"
#include "lib/cli/moment.h"
#include "lib/datadir/layout.h"
#include "lib/datadir/member_files.h"
#include "lib/offsite/settings.h"
#include "lib/stream/owner.h"
#include "lib/stream/pack.h"
#include "lib/stream/plain_file.h"
#include "lib/trust/authority.h"
#include "lib/trust/files.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/xmalloc.h"

enum { FETCH_EXIT_USAGE = 2, FETCH_EXIT_NOTHING = 3 };

/* A file with a moment is one backup of a location. */
static bool is_location(const struct restore_source *s)
{
    struct stat st;

    return access_is_bucket(s->name) ||
           (owner_stat(AT_FDCWD, s->name, &st) == 0 &&
            (S_ISDIR(st.st_mode) || (S_ISREG(st.st_mode) && *s->moment != '\0')));
}

static bool has_marker(const char *dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/" OFFSITE_MARKER, dir);

    return owner_stat(AT_FDCWD, path, &(struct stat){0}) == 0;
}

/* The descriptor stays open across exec. */
static int keep_copy(struct restore_source *s, int fd)
{
    s->copy_fd = fcntl(fd, F_DUPFD, STDERR_FILENO + 1);
    s->path = xasprintf("/proc/self/fd/%d", s->copy_fd);
    return s->copy_fd < 0 ? admin_fail_path(s->name, errno) : 0;
}

static int run_fetch(struct restore_source *s, const char *output, const char *authority)
{
    CLEANUP(freep) char *location =
        access_is_bucket(s->name) ? xstrdup(s->name) : owner_absolute_path(s->name);
    const char *const options[][2] = {{"--to", s->moment},
                                      {"--timeline", s->timeline},
                                      {"--identity", s->identity},
                                      {"--authority-output", s->wants_authority ? authority : ""}};
    const char *words[16] = {"fetch", location, "--json", "--output", output};
    json_auto_t *settings = trust_file_read_json(s->trust_dir, OFFSITE_SETTINGS_FILE, NULL);
    CLEANUP(buf_fini) struct buf out = BUF_INIT, err = BUF_INIT;
    json_auto_t *report = NULL;
    size_t count = 5;
    int status;

    if (location == NULL)
        return admin_fail_path(s->name, errno);
    if (settings == NULL)
        settings = json_object();
    s->settings = json_incref(settings);
    if (access_gather(settings, location, s->credentials_file, false, NULL) < 0)
        return -1;
    for (size_t i = 0; i < ARRAY_LEN(options); i++)
        if (*options[i][1] != '\0') {
            words[count++] = options[i][0];
            words[count++] = options[i][1];
        }
    if (s->guesses_leases)
        words[count++] = "--guess-leases";
    if (s->allows_older_users)
        words[count++] = "--allow-older-users";
    admin_progress("Fetching from %s.", location);
    status = access_run_archive(
        settings, words, (struct admin_run){.out = &out, .err = admin_wants_json() ? &err : NULL});
    if (status == 0 && err.len > 0 && strstr((const char *)err.data, "Warning: ") != NULL)
        fputs((const char *)err.data, stderr);
    report = json_loadb((const char *)out.data, out.len, 0, NULL);
    if (status == 0 && report != NULL) {
        s->fetched = archive_fetch_decode(&s->pool, report);
        return 0;
    }
    s->is_refused = status == FETCH_EXIT_NOTHING;
    if (s->is_refused)
        s->refusal = archive_fetch_decode(&s->pool, report);
    if (s->is_refused && *s->moment == '\0' && !access_is_bucket(s->name) && !has_marker(location))
        admin_fail("%s is not a snapshot file, nor a location that can be restored", s->name);
    return (status == FETCH_EXIT_USAGE ? admin_fail_usage : admin_fail)(
        "nothing was restored%s%s", err.len > 0 ? ": " : "",
        err.len > 0 ? (const char *)err.data : "");
}

static int fetch(struct restore_source *s)
{
    CLEANUP(scratch_dir_close) struct scratch_dir scratch = {0};
    CLEANUP(freep) char *output = NULL, *authority = NULL;
    CLEANUP(closep) int fd = -1;
    int64_t time_ms;

    if (scratch_open(&scratch) < 0)
        return -1;
    output = xasprintf("%s/snapshot.db", scratch.dir);
    authority = xasprintf("%s/authority.json", scratch.dir);
    if (run_fetch(s, output, authority) < 0)
        return -1;
    if ((fd = open(output, O_RDONLY | O_CLOEXEC)) < 0)
        return admin_fail_path(output, errno);
    if (s->wants_authority && s->fetched.has_ca_copy &&
        !registry_has_signing_key(s->authority = json_load_file(authority, 0, NULL))) {
        s->is_refused = true;
        return admin_fail("the stored CA is corrupt; to restore without it, add --new-ca");
    }
    time_ms = s->fetched.time_ms;
    s->point = xasprintf("revision %" PRId64 "%s%s", s->fetched.revision, time_ms > 0 ? " of " : "",
                         time_ms > 0 ? moment_format(time_ms).text : "");
    return keep_copy(s, fd);
}

static int decrypt(struct restore_source *s)
{
    CLEANUP(scratch_dir_close) struct scratch_dir scratch = {0};
    CLEANUP(buf_fini_secret) struct buf keys = BUF_INIT;
    CLEANUP(source_freep) struct source *in = NULL;
    CLEANUP(freep) char *path = NULL;
    CLEANUP(closep) int fd = -1;
    struct io_error e;

    if (pack_read_identity(s->identity, &keys, &e) < 0)
        return admin_fail("%s", e.text);
    if (scratch_open(&scratch) < 0)
        return -1;
    path = xasprintf("%s/snapshot.db", scratch.dir);
    if ((fd = open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600)) < 0)
        return admin_fail_path(path, errno);
    if ((in = source_open(s->name, &e)) == NULL ||
        (in = unpack(in, s->name, buf_bytes(&keys), &e)) == NULL ||
        source_copy(in, fd, path, &e) < 0)
        return admin_fail("%s: %s", s->name, e.text);
    return keep_copy(s, fd);
}

static int decompress(struct restore_source *s)
{
    CLEANUP(plain_file_close) struct plain_file file = {0};
    struct io_error e;

    if (plain_file_open(s->name, NULL, &file, &e) < 0)
        return admin_fail("%s: %s", s->name, e.text);
    if (file.is_copy)
        return keep_copy(s, file.fd);
    s->path = TAKE(file.path);
    return 0;
}

static bool is_stdin(const char *name)
{
    return strcmp(name, "-") == 0 || strcmp(name, "/dev/stdin") == 0;
}

static bool lists_stdin(const char *names)
{
    CLEANUP(freep) char *lines = xasprintf("\n%s\n", names);

    return strstr(lines, "\n-\n") != NULL || strstr(lines, "\n/dev/stdin\n") != NULL;
}

static int open_source(struct restore_source *s)
{
    CLEANUP(closep) int terminal = -1;

    /* conclave-archive's input has the settings. */
    if (lists_stdin(s->identity))
        return admin_fail_usage(
            "--identity cannot read standard input; give a file, or <(COMMAND)");
    if (is_location(s))
        return fetch(s);
    if (!is_stdin(s->name) && owner_stat(AT_FDCWD, s->name, &(struct stat){0}) < 0)
        return admin_fail_path(s->name, errno);
    if (*s->moment != '\0' || *s->timeline != '\0')
        return admin_fail_usage(
            "this backup has only one state; choosing another needs a location");
    if ((*s->identity != '\0' ? decrypt(s) : decompress(s)) < 0)
        return -1;
    if (is_stdin(s->name) && (terminal = open("/dev/tty", O_RDONLY | O_CLOEXEC)) >= 0)
        dup2(terminal, STDIN_FILENO);
    return 0;
}

int restore_source_open(struct restore_source *s)
{
    s->fetched = s->refusal = archive_fetch_decode(&s->pool, NULL);
    if (open_source(s) < 0)
        return -1;
    s->expects_offsite = mark_is_due(s->name, s->fetched.timeline, s->trust_dir);
    return 0;
}

int restore_source_check(const struct restore_source *s)
{
    if (s->fetched.follows_accident)
        return admin_fail(
            "the cluster was wiped or rolled back before its latest timeline, %s, which may therefore lack your data. Nothing was restored: choose one of those above with --timeline",
            s->fetched.timeline);
    if (s->fetched.has_later_users && !s->allows_older_users)
        return admin_fail(
            "users, passwords or roles were changed after that moment, so the restore could give back access that was revoked. Nothing was restored. To accept that, add --allow-older-users, and repeat those changes before clients connect");
    return 0;
}

int restore_source_save(const struct restore_source *s, const char *path)
{
    CLEANUP(freep) char *draft = xasprintf("%s.tmp", path);
    CLEANUP(closep) int fd = open(draft, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    CLEANUP(source_freep) struct source *in = NULL;
    struct io_error e;
    int r;

    if (fd < 0)
        return admin_fail_path(draft, errno);
    if ((in = source_open(s->path, &e)) == NULL || source_copy(in, fd, draft, &e) < 0)
        r = admin_fail("%s", e.text);
    else if ((r = fsync(fd) < 0 ? -errno : atomic_file_commit(draft, path, true)) < 0)
        r = admin_fail_path(path, r);
    if (r < 0)
        unlink(draft);
    return r;
}

static char *format_age(int64_t time_ms)
{
    int64_t s = time(NULL) - time_ms / 1000;

    if (s < 0)
        return xstrdup("ahead of this host's clock");
    if (s < 120)
        return xasprintf("%" PRId64 " s ago", s);
    return s < 7200 ? xasprintf("%" PRId64 " min ago", s / 60)
                    : xasprintf("%" PRId64 " h ago", s / 3600);
}

/* A restore writes nothing to the location, so that cannot show whether there was one. */
static void report_age(const struct restore_source *s)
{
    int64_t end_ms = s->fetched.end_ms;
    CLEANUP(freep) char *age = format_age(end_ms);

    admin_progress(
        "The timeline ends at %s, %s. It lacks all later writes, including those of a cluster that was restored from it and did not resume the backups.",
        moment_format(end_ms).text, age);
}

static void warn_of_other_cluster(const struct restore_source *s, uint64_t cluster_id)
{
    CLEANUP(freep) char *id = xasprintf("%" PRIx64, cluster_id);
    const char *own = "";

    if (strcmp(s->fetched.cluster_id, id) == 0)
        return;
    FOR_EACH(timeline, s->fetched.timelines.items, s->fetched.timelines.count)
        if (strcmp(timeline->cluster_id, id) == 0)
            own = timeline->id;
    admin_warn(
        "timeline %s is of another cluster than this host's data, whose cluster ID is %s. %s%s",
        s->fetched.timeline, id,
        *own != '\0' ? "For the backups of that one, give --timeline "
                     : "The location has no backup of that one",
        own);
}

void restore_source_explain(const struct restore_source *s, const char *data_dir)
{
    CLEANUP(freep) char *dir = xasprintf("%s/" DATA_MEMBER, data_dir);
    struct db_id own;

    if (*s->fetched.timeline == '\0')
        return;
    if (*s->moment == '\0')
        report_age(s);
    if (db_id_read(dir, &own) == 0)
        warn_of_other_cluster(s, own.cluster_id);
}

void restore_source_close(struct restore_source *s)
{
    if (s->copy_fd > 0)
        close(s->copy_fd);
    free(s->path);
    json_decref(s->settings);
    arena_fini(&s->pool);
    json_decref(s->authority);
    free(s->point);
}
