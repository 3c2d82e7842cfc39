/* See backup_source.h. */
#include "ctl/backup/backup_source.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>
#include "ctl/backup/backup_file.h"
#include "lib/cli/moment.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/stream/compression.h"
#include "lib/stream/owner.h"
#include "lib/util/clock.h"
#include "lib/util/fs/scratch_dir.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/snapshot/etcd_buckets.h"

enum { WORDS_MAX = 64 };

/* ---- flags ---- */

static const char *given(const struct ctl_args *a, const char *flag)
{
    const struct ctl_flag_value *v = ctl_args_find(a, flag);

    return v != NULL && v->given ? v->text : NULL;
}

/* A flag that can be repeated has a line for each value. */
static bool has_empty_value(const struct ctl_args *a, const char *flag)
{
    const char *text = given(a, flag);
    CLEANUP(freep) char *lines = text != NULL ? xasprintf("\n%s\n", text) : NULL;

    return text != NULL &&
           (ctl_args_flag(a, flag)->flag->type == CTL_FLAG_LINES ? strstr(lines, "\n\n") != NULL
                                                                 : *text == '\0');
}

bool backup_source_check_flags(const struct ctl_args *a)
{
    static const char *const with_values[] = {"from",     "to",       "since",           "timeline",
                                              "identity", "settings", "credentials-file"};
    static const char *const of_backups[] = {"identity",        "namespace", "settings",
                                             "skip-hash-check", "timeline",  "credentials-file"};

    for (size_t i = 0; i < ARRAY_LEN(with_values); i++)
        if (has_empty_value(a, with_values[i]))
            ctl_die(CTL_EXIT_BAD_ARGS, "--%s is empty", with_values[i]);
    for (size_t i = 0; i < ARRAY_LEN(of_backups); i++)
        if (ctl_args_given(a, of_backups[i]) && !ctl_args_given(a, "from"))
            ctl_die(CTL_EXIT_BAD_ARGS, "--%s needs --from", of_backups[i]);
    return ctl_args_given(a, "from");
}

static int64_t given_rev(const struct ctl_args *a)
{
    return given(a, "rev") != NULL ? ctl_args_int(a, "rev") : 0;
}

struct moment backup_source_moment(const struct ctl_args *a, const char *flag)
{
    struct moment moment = {.revision = given_rev(a)};
    char *why;

    if (given(a, flag) != NULL &&
        moment_parse(given(a, flag), clock_unix_ns() / 1000000, &moment, &why) != 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "%s", why);
    return moment;
}

int64_t backup_source_revision(const struct ctl_args *a, const char *flag)
{
    struct moment moment = backup_source_moment(a, flag);

    if (moment.time_ms != 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "with a snapshot file, --%s takes a revision and not a time",
                flag);
    return moment.revision;
}

/* ---- conclave-archive ---- */

struct words {
    char *list[WORDS_MAX];
    size_t count;
};

static void add_word(struct words *w, char *taken)
{
    if (w->count == WORDS_MAX - 1)
        ctl_die(CTL_EXIT_BAD_ARGS, "--identity or --credentials-file is given too often");
    w->list[w->count++] = taken;
}

static void pass_flag(struct words *w, const struct ctl_args *a, const char *flag)
{
    for (const char *text = given(a, flag); text != NULL && *text != '\0';) {
        size_t len =
            strcspn(text, ctl_args_flag(a, flag)->flag->type == CTL_FLAG_LINES ? "\n" : "");

        add_word(w, xasprintf("--%s=%.*s", flag, (int)len, text));
        text += len + (text[len] != '\0');
    }
}

static bool redirect_output(void *fd)
{
    return *(int *)fd < 0 || dup2(*(int *)fd, STDOUT_FILENO) >= 0;
}

static pid_t spawn(const struct ctl_args *a, const char *const *command, bool with_moments, int fd)
{
    static const char *const of_access[] = {"identity", "settings", "credentials-file"};
    static const char *const of_moments[] = {"to", "since", "timeline"};
    struct words w = {{ctl_libexec_path("conclave-archive")}, 1};
    CLEANUP(freep) char *why = NULL;
    pid_t pid;

    while (*command != NULL)
        add_word(&w, xstrdup(*command++));
    for (size_t i = 0; i < ARRAY_LEN(of_access); i++)
        pass_flag(&w, a, of_access[i]);
    for (size_t i = 0; i < ARRAY_LEN(of_moments) && with_moments; i++)
        pass_flag(&w, a, of_moments[i]);
    if (with_moments && given_rev(a) != 0)
        add_word(&w, xasprintf("--to=%" PRId64, given_rev(a)));
    pid =
        ctl_spawn_hooked((const char *const *)w.list, NULL, 0, CTL_SPAWN_TIED | CTL_SPAWN_NO_OUTPUT,
                         (struct ctl_spawn_hook){redirect_output, &fd}, &why);
    if (pid < 0)
        ctl_die(CTL_EXIT_ERROR,
                "conclave-archive cannot be run: %s; it comes with the package conclave", why);
    while (w.count > 0)
        free(w.list[--w.count]);
    return pid;
}

pid_t backup_source_spawn_changes(const struct ctl_args *a, int fd)
{
    return spawn(a, (const char *[]){"changes", given(a, "from"), NULL}, true, fd);
}

bool backup_source_wait(pid_t pid)
{
    int status;

    if (waitpid(pid, &status, 0) != pid || !WIFEXITED(status))
        ctl_die(CTL_EXIT_ERROR, "conclave-archive was killed");
    return WEXITSTATUS(status) == 0;
}

/* ---- snapshots ---- */

static void verify(const struct ctl_args *a, const char *name, struct snapshot_file *file)
{
    char *why;

    if ((!ctl_args_bool(a, "skip-hash-check") && snapshot_file_verify_hash(file, &why) != 0) ||
        bbolt_check(&file->db, &why) != 0)
        ctl_die(CTL_EXIT_ERROR, "%s: %s", name, why);
}

static void fetch(const struct ctl_args *a, const char *from, bool with_moments,
                  struct snapshot_file *ret)
{
    CLEANUP(freep) char *output = NULL;
    struct scratch_dir scratch = {0};
    char *why = scratch_dir_open(&scratch);
    bool is_fetched;
    int r;

    if (why != NULL)
        ctl_die(CTL_EXIT_ERROR, "%s", why);
    output = xasprintf("%s/snapshot.db", scratch.dir);
    is_fetched = backup_source_wait(
        spawn(a, (const char *[]){"fetch", from, "--output", output, "--keys-only", NULL},
              with_moments, -1));
    r = is_fetched ? snapshot_file_open(output, ret, &why) : 0;
    scratch_dir_close(&scratch);
    if (!is_fetched)
        ctl_exit(CTL_EXIT_ERROR);
    if (r != 0)
        ctl_die(CTL_EXIT_ERROR, "the fetched snapshot: %s", why);
    verify(a, "the fetched snapshot", ret);
}

bool backup_source_is_location(const struct ctl_args *a, const struct daily_backups *daily)
{
    const char *from = ctl_args_string(a, "from");
    CLEANUP(freep) char *manifest = xasprintf("%s.json", from);
    struct stat st;

    if (strcmp(from, "-") == 0 || owner_stat(AT_FDCWD, from, &st) != 0)
        return strstr(from, "://") != NULL;
    if (!S_ISREG(st.st_mode))
        return S_ISDIR(st.st_mode) && daily->count == 0;
    /* One backup of an archive leads to the moments after it. */
    return (ctl_args_given(a, "to") || ctl_args_given(a, "timeline") || given_rev(a) != 0) &&
           owner_stat(AT_FDCWD, manifest, &st) == 0 && strstr(from, "/backups/0") != NULL;
}

static bool is_encrypted_file(const char *path)
{
    CLEANUP(source_freep) struct source *file = NULL;
    enum format format;
    struct io_error e;
    struct stat st;

    if (strcmp(path, "-") != 0 && owner_stat(AT_FDCWD, path, &st) == 0 && S_ISREG(st.st_mode))
        file = source_open(path, &e);
    return file != NULL && source_format(file, &format, &e) == 0 && format == FORMAT_AGE;
}

void backup_source_open_file(const struct ctl_args *a, const char *path, struct snapshot_file *ret)
{
    char *why;

    if (ctl_args_given(a, "timeline"))
        ctl_die(CTL_EXIT_BAD_ARGS, "--timeline needs an off-host location, which %s is not",
                ctl_args_string(a, "from"));
    if (is_encrypted_file(path))
        fetch(a, path, false, ret);
    else if (backup_file_open_input(path, ret, &why) == 0)
        verify(a, path, ret);
    else
        ctl_die(CTL_EXIT_ERROR, "%s: %s", path, why);
}

static int64_t open_daily(const struct ctl_args *a, struct daily_backups *d,
                          struct snapshot_file *ret)
{
    struct moment to = backup_source_moment(a, "to");
    const struct daily_backup *b = &d->list[daily_backups_choose(d, to)];

    fprintf(stderr, "Reading %s, made at %s.\n", b->path, moment_format(b->time_ms).text);
    if (to.time_ms > b->time_ms)
        fprintf(stderr,
                "Warning: it lacks the changes from then until %s. For a state between two "
                "backups, give a revision, which \"conclavectl history --from\" helps to find.\n",
                moment_format(to.time_ms).text);
    backup_source_open_file(a, b->path, ret);
    return to.revision;
}

int64_t backup_source_open(const struct ctl_args *a, struct snapshot_file *ret)
{
    const char *from = ctl_args_string(a, "from");
    CLEANUP(daily_backups_fini) struct daily_backups daily = daily_backups_list(from);
    int64_t revision = 0;

    if (backup_source_is_location(a, &daily)) {
        fetch(a, from, true, ret);
    } else if (daily.count > 0) {
        revision = open_daily(a, &daily, ret);
    } else {
        revision = backup_source_revision(a, "to");
        backup_source_open_file(a, from, ret);
    }
    return revision;
}

void backup_source_warn_of_v2(const struct snapshot_file *file)
{
    struct bbolt_bucket root = bbolt_root(&file->db), v2;

    if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_CONCLAVE_V2]), &v2) == 0)
        fputs(
            "Warning: the backup also has data of the v2 API, which this command does not cover.\n",
            stderr);
}

static bool has_member(const struct bbolt_bucket *members, uint64_t id)
{
    struct bytes value;
    char name[17];

    (void)snprintf(name, sizeof(name), "%" PRIx64, id);
    return bbolt_get(members, bytes_str(name), &value) == 0;
}

/* A snapshot has no cluster ID. A proxy may list itself, without an ID, instead of the members. */
bool backup_source_is_foreign(struct ctl *c, const struct snapshot_file *file)
{
    const Etcdserverpb__MemberListRequest request = ETCDSERVERPB__MEMBER_LIST_REQUEST__INIT;
    struct bbolt_bucket root = bbolt_root(&file->db), members;
    Etcdserverpb__MemberListResponse *r;
    bool has_ids = false, is_shared = false;
    struct bbolt_cursor cursor;
    struct bbolt_item item;

    if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_MEMBERS]), &members) != 0)
        return false;
    bbolt_cursor_init(&cursor, &members);
    if (bbolt_cursor_next(&cursor, &item) != 1)
        return false;
    r = ctl_ask(c, &etcd_method_member_list, &request);
    for (size_t i = 0; i < r->n_members; i++) {
        has_ids = has_ids || r->members[i]->id != 0;
        is_shared = is_shared || has_member(&members, r->members[i]->id);
    }
    ctl_answer_free(r);
    return has_ids && !is_shared;
}
