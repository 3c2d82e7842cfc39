/*
 * defrag --data-dir and migrate: etcd's commands that rewrite the files of a stopped member.
 * LevelDB frees space while it runs and there is one storage format, so they only check the
 * directory.
 */
#include <fcntl.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/stat.h>
#include "ctl/cmd.h"
#include "ctl/ctl.h"
#include "lib/datadir/names.h"
#include "lib/util/xmalloc.h"

#define MIGRATE_ADVICE                                                                             \
    "Nothing was changed: Conclave's storage does not depend on an etcd version.\n"                \
    "To migrate from etcd, stop all members and start conclave on their data directories.\n"       \
    "To move to etcd, run \"conclavectl snapshot save\" against a running member and restore the " \
    "file with etcd's own etcdutl.\n"                                                              \
    "v2 keys are not converted to v3 keys; the v2 API keeps serving them."

/* Returns why this is not the directory of a stopped member, or NULL. */
static const char *check_directory(const char *dir)
{
    CLEANUP(freep) char *db = xasprintf("%s/" DATA_MEMBER_DB, dir);
    CLEANUP(freep) char *lock = xasprintf("%s/" DATA_LOCK, dir);
    CLEANUP(closep) int fd = open(lock, O_RDONLY | O_CLOEXEC);
    struct stat st;

    if (stat(db, &st) != 0 || !S_ISDIR(st.st_mode))
        return "no member's data there";
    return fd >= 0 && flock(fd, LOCK_EX | LOCK_NB) != 0 ? "it is in use" : NULL;
}

int cmd_defrag_directory(const char *dir)
{
    const char *why = check_directory(dir);

    if (why != NULL)
        ctl_die(CTL_EXIT_ERROR, "Failed to defragment etcd data[%s] (%s)", dir, why);
    return CTL_EXIT_SUCCESS;
}

static int run_migrate(struct ctl *c, struct ctl_args *a)
{
    const char *dir = ctl_args_string(a, "data-dir");
    const char *wanted = ctl_args_string(a, "target-version");
    const char *why;
    unsigned int major, minor;
    int end = 0;

    /* Without a version it is etcdctl 3.4's conversion of v2 keys, which must not seem to work. */
    if (*dir == '\0' || *wanted == '\0')
        ctl_die(CTL_EXIT_ERROR, "required flag(s) %s%s%s not set\n" MIGRATE_ADVICE,
                *dir == '\0' ? "\"data-dir\"" : "", *dir == '\0' && *wanted == '\0' ? ", " : "",
                *wanted == '\0' ? "\"target-version\"" : "");
    if (sscanf(wanted, "%u.%u%n", &major, &minor, &end) != 2 || wanted[end] != '\0')
        ctl_die(CTL_EXIT_BAD_ARGS, "wrong target version format, expected \"X.Y\", got \"%s\"",
                wanted);
    if (major < 3 || (major == 3 && minor < 5))
        ctl_die(CTL_EXIT_BAD_ARGS, "target version \"%u.%u\" not supported. Minimal \"3.5\"", major,
                minor);
    why = check_directory(dir);
    if (why != NULL)
        ctl_die(CTL_EXIT_ERROR, "Failed to migrate etcd data[%s] (%s)\n" MIGRATE_ADVICE, dir, why);
    fputs(MIGRATE_ADVICE "\n", stderr);
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag migrate_flags[] = {
    CTL_STRING("data-dir", "", "data directory of a stopped member"),
    CTL_BOOL("force", "no effect; accepted for etcd compatibility"),
    CTL_STRING("target-version", "",
               "etcd version as X.Y, at least 3.5; validated, but has no effect"),
    {.name = "no-ttl", .type = CTL_FLAG_BOOL, .initial = "false", .hidden = true},
    {.name = "transformer", .type = CTL_FLAG_STRING, .initial = "", .hidden = true},
    {.name = "wal-dir", .type = CTL_FLAG_STRING, .initial = "", .hidden = true},
    CTL_FLAGS_END};
const struct ctl_command cmd_migrate = {.use = "migrate",
                                        .summary =
                                            "Accepted for etcd compatibility; changes nothing",
                                        .description = MIGRATE_ADVICE,
                                        .flags = migrate_flags,
                                        .run = run_migrate};
