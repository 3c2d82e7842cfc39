/* See log_files.h. */
#include "ctl/audit/log_files.h"

#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <inttypes.h>
#include <spawn.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>
#include "ctl/audit/warnings.h"
#include "ctl/ctl.h"
#include "lib/audit/target.h"
#include "lib/settings/settings.h"
#include "lib/stream/compression.h"
#include "lib/util/text/text.h"
#include "lib/util/text/text_file.h"
#include "lib/util/xmalloc.h"

enum { LINE_BYTES_MAX = 1 << 20 }; /* A server's longest has about 80 KiB. */

struct reading {
    uint64_t line_count, bad_count, first_bad;
    struct buf line;
};

static void fail(struct log_files *f, const char *name, const char *why)
{
    WARN(f->warnings, "%s cannot be read: %s", name, why);
    f->failed_count++;
}

static void end_line(struct log_files *f, struct reading *r)
{
    struct bytes line = buf_bytes(&r->line);

    /* Truncation by logrotate's copytruncate, or a crash, can leave NULs before a line. */
    while (line.len != 0 && line.data[0] == 0)
        line = bytes_of(line.data + 1, line.len - 1);
    line = text_file_skip_mark(line);
    r->line_count++;
    if (r->line.len != 0 && !f->take_line(f->user, line) && r->bad_count++ == 0)
        r->first_bad = r->line_count;
    buf_clear(&r->line);
}

static void take_chunk(struct log_files *f, struct reading *r, const uint8_t *at, size_t len)
{
    for (const uint8_t *end = at + len, *newline; at < end; at = newline + 1) {
        newline = memchr(at, '\n', (size_t)(end - at));
        if (r->line.len < LINE_BYTES_MAX)
            buf_append(&r->line, at, (size_t)((newline != NULL ? newline : end) - at));
        if (newline == NULL)
            return;
        end_line(f, r);
    }
}

/* A file that was merely found in a directory may be something else, such as the ordinary log. */
static void read_source(struct log_files *f, const char *name, struct source *in, bool is_wanted)
{
    CLEANUP(freep) uint8_t *chunk = xmalloc(SOURCE_CHUNK_BYTES);
    struct io_error e;
    CLEANUP(source_freep) struct source *s = source_decompress(in, &e);
    struct reading r = {0};
    ssize_t len = -1;

    while (s != NULL && (len = source_read(s, chunk, SOURCE_CHUNK_BYTES, &e)) > 0)
        take_chunk(f, &r, chunk, (size_t)len);
    if (r.line.len != 0)
        end_line(f, &r);
    buf_fini(&r.line);
    if (len < 0)
        fail(f, name, e.text);
    else if (r.bad_count == 0 || r.bad_count < r.line_count)
        f->read_count++;
    else if (is_wanted)
        fail(f, name, "it is not an audit log in UTF-8");
    if (r.bad_count != 0 && r.bad_count < r.line_count)
        WARN(f->warnings, "%s has %" PRIu64 " torn or foreign lines; the first is line %" PRIu64,
             name, r.bad_count, r.first_bad);
}

static void read_file(struct log_files *f, const char *path, bool is_wanted)
{
    struct io_error e;
    struct source *s;
    struct stat st;

    if (stat(path, &st) == 0 && S_ISREG(st.st_mode) &&
        hmap_put(&f->seen, (uint64_t)st.st_ino ^ (uint64_t)st.st_dev << 40, f) != NULL)
        return;
    s = source_open(path, &e);
    if (s == NULL)
        fail(f, path, e.text);
    else
        read_source(f, path, s, is_wanted);
}

/* audit.log.1 and audit.log-20260302.gz of logrotate, and audit-2026-03-02T10-00-00.000.log. */
static bool is_rotation_of(const char *name, const char *current)
{
    const char *dot = strrchr(current, '.');
    size_t len = strlen(current), stem = dot != NULL ? (size_t)(dot - current) : len;

    if (starts_with(name, current) && (name[len] == '.' || name[len] == '-') &&
        isdigit((unsigned char)name[len + 1]))
        return true;
    return strncmp(name, current, stem) == 0 &&
           fnmatch("-[0-9][0-9][0-9][0-9]-*T*-*-*.*", name + stem, 0) == 0;
}

/* All files below `dir`, or only the rotations of `current` in it. */
static void read_directory(struct log_files *f, const char *dir, const char *current)
{
    struct dirent **names;
    int count = scandir(dir, &names, NULL, versionsort);

    if (count < 0) {
        fail(f, dir, strerror(errno));
        return;
    }
    for (int i = 0; i < count; free(names[i++])) {
        const char *name = names[i]->d_name;
        CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);
        struct stat st;

        if (*name == '.' || (current != NULL && !is_rotation_of(name, current)))
            continue;
        if (current == NULL && lstat(path, &st) == 0 && S_ISDIR(st.st_mode))
            read_directory(f, path, NULL);
        else if (stat(path, &st) != 0 || S_ISREG(st.st_mode))
            read_file(f, path, current != NULL || strstr(name, "audit") != NULL);
    }
    free(names);
}

static void read_journal(struct log_files *f)
{
    char *const argv[] = {ctl_string("journalctl"),   ctl_string("--identifier=conclave-audit"),
                          ctl_string("--output=cat"), ctl_string("--all"),
                          ctl_string("--no-pager"),   NULL};
    posix_spawn_file_actions_t actions;
    int ends[2], error, status;
    pid_t pid;

    if (pipe2(ends, O_CLOEXEC) != 0)
        ctl_die(CTL_EXIT_ERROR, "cannot make a pipe: %s", strerror(errno));
    posix_spawn_file_actions_init(&actions);
    posix_spawn_file_actions_adddup2(&actions, ends[1], STDOUT_FILENO);
    error = posix_spawnp(&pid, argv[0], &actions, NULL, argv, environ);
    posix_spawn_file_actions_destroy(&actions);
    close(ends[1]);
    if (error != 0)
        ctl_die(CTL_EXIT_ERROR, "cannot run journalctl: %s", strerror(error));
    read_source(f, "the journal", source_of_fd(ends[0]), true);
    if (waitpid(pid, &status, 0) != pid || status != 0)
        fail(f, "the journal", "journalctl failed");
}

void log_files_read(struct log_files *f, const char *place)
{
    const char *slash = strrchr(place, '/');
    struct stat st;
    bool exists = strcmp(place, "-") != 0 && stat(place, &st) == 0;

    if (audit_target_of(place) == AUDIT_TO_JOURNAL) {
        read_journal(f);
    } else if (exists && S_ISDIR(st.st_mode)) {
        read_directory(f, place, NULL);
    } else {
        CLEANUP(freep)
        char *dir =
            slash != NULL ? xstrndup(place, MAX((size_t)(slash - place), 1u)) : xstrdup(".");

        /* The current file comes first, so that a rotation meanwhile hides no line. */
        read_file(f, place, true);
        if (exists && S_ISREG(st.st_mode))
            read_directory(f, dir, slash != NULL ? slash + 1 : place);
    }
}

void log_files_fini(struct log_files *f)
{
    hmap_fini(&f->seen);
}

char *log_files_configured(const char *config_path)
{
    CLEANUP(setting_layer_fini) struct setting_layer layer;
    struct settings_error error = {0};
    const char *setting;

    setting_layer_init(&layer);
    if (settings_read_file(&layer, config_path, &error) != 0)
        ctl_die(CTL_EXIT_ERROR, "%s\nRun this as root on a member, or name the logs with --log.",
                error.text);
    setting = layer.values[settings_find("audit-log")].text;
    if (audit_target_of(setting) == AUDIT_TO_NOWHERE)
        ctl_die(CTL_EXIT_ERROR,
                "%s does not enable audit-log; if there is a log nevertheless, name it with --log",
                config_path);
    return xstrdup(setting);
}
