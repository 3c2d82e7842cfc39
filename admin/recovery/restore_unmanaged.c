/*
 * `conclave restore FILE` reads the member's identity and directories from the configuration, so the
 * line is the same on every host. conclave-restore builds the new files beside the old ones, which
 * move only after that has succeeded.
 *
 * Root becomes the directory's owner before it writes there: the files then have the right owner,
 * and root follows no link that the service's user could have made.
 */
#include "admin/recovery/restore_unmanaged.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <inttypes.h>
#include <pwd.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/datadir/member_files.h"
#include "lib/util/tree.h"
#include "lib/util/url.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "supervisor/children/daemons.h"
#include "supervisor/datadir.h"
#include "supervisor/children/helper.h"
#include "admin/recovery/restore_swap.h"
#include "lib/settings/settings.h"

/* The places of conclave.service. */
#define UNIT_CONFIG "/etc/conclave/conclave.yml"
#define UNIT_STATE "/var/lib/conclave"

static const char usage[] =
    "Usage: conclave restore FILE [--bump-revision=N] [--config-file=PATH] [flags of the member]\n\n"
    "Replaces this host's data with the backup FILE and keeps the old data aside. Stop all members,\n"
    "run this with the same file on every host, and start them again.\n\n"
    "  --bump-revision=N   raise the revision by N and compact, for clients that cache by revision\n"
    "  --config-file=PATH  the member's configuration (" UNIT_CONFIG ")\n"
    "  --yes               restore with the configured members even if the cluster had others\n";

struct restore {
    struct settings settings;
    const char *libexec_dir, *data_dir, *wal_dir, *bump;
    char *backup; /* absolute */
    bool is_confirmed;
    int backup_fd, lock_fd, wal_fd, etcd_fd;
    uint64_t fingerprint; /* the end of the SHA-256 that closes the backup */
};

PRINTF_LIKE(1, 2) static int refuse(const char *fmt, ...)
{
    va_list args;

    fputs("conclave restore: ", stderr);
    va_start(args, fmt);
    vfprintf(stderr, fmt, args);
    va_end(args);
    fputc('\n', stderr);
    return -EINVAL;
}

static int refuse_path(const char *path)
{
    return refuse("%s: %s", path, strerror(errno));
}

static int open_backup(struct restore *r, const char *path)
{
    uint8_t tail[sizeof(r->fingerprint)];

    r->backup = realpath(path, NULL);
    if (r->backup == NULL || (r->backup_fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC)) < 0)
        return refuse_path(path);
    if (lseek(r->backup_fd, -(off_t)sizeof(tail), SEEK_END) < 0 ||
        read(r->backup_fd, tail, sizeof(tail)) != (ssize_t)sizeof(tail))
        return refuse("%s is not a snapshot file", path);
    r->fingerprint = wire_load_be64(tail);
    return 0;
}

/* `argv` starts at the backup's name, which takes the place of the program's. */
static int load_settings(struct restore *r, int argc, char **argv)
{
    static const char bump[] = "--bump-revision=";
    CLEANUP(settings_error_fini) struct settings_error error = {0};
    enum settings_action action = SETTINGS_START;
    bool has_data_dir = false;
    bool has_config = getenv("CONCLAVE_CONFIG_FILE") != NULL || getenv("ETCD_CONFIG_FILE") != NULL;
    int count = 1;

    for (int i = 1; i < argc; i++) {
        has_config = has_config || (argv[i][0] == '-' && strstr(argv[i], "-config-file") != NULL);
        has_data_dir = has_data_dir || (argv[i][0] == '-' && strstr(argv[i], "-data-dir") != NULL);
        if (strncmp(argv[i], bump, strlen(bump)) == 0)
            r->bump = argv[i] + strlen(bump);
        else if (strcmp(argv[i], "--bump-revision") == 0 && i + 1 < argc)
            r->bump = argv[++i];
        else if (strcmp(argv[i], "--yes") == 0)
            r->is_confirmed = true;
        else
            argv[count++] = argv[i];
    }
    /* A member that runs from flags alone is restored with the same flags. */
    if (!has_config && !(has_data_dir && access(UNIT_CONFIG, F_OK) != 0 && errno == ENOENT)) {
        setenv("CONCLAVE_CONFIG_FILE", UNIT_CONFIG, 0);
        setenv("STATE_DIRECTORY", UNIT_STATE, 0);
        if (chdir(UNIT_STATE) < 0 && errno != ENOENT)
            return refuse_path(UNIT_STATE);
    }
    if (settings_load_listed(&r->settings, count, argv, environ, &action, &error) < 0)
        return refuse("%s", error.text);
    if (action != SETTINGS_START)
        return refuse("only settings may follow the file; see conclave restore --help");
    r->data_dir = settings_text(&r->settings, "data-dir");
    r->wal_dir = settings_text(&r->settings, "wal-dir");
    return 0;
}

static int check_settings(struct restore *r)
{
    const struct settings *s = &r->settings;
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER "/", r->data_dir);

    if (s->is_outside)
        return refuse(
            "this host has none of the members' addresses; a host with only a proxy needs no restore");
    if (!settings_is_given(s, "data-dir") && getenv("STATE_DIRECTORY") == NULL)
        return refuse("the configuration names no data directory: add --data-dir");
    if (settings_bool(s, "force-new-cluster"))
        return refuse("force-new-cluster would split the restored cluster: remove that setting");
    if (settings_want_discovery(s) && !settings_are_proxy(s))
        return refuse("discovery cannot name the members of a restored cluster: list them in "
                      "initial-cluster instead");
    if (strncmp(r->wal_dir, member, strlen(member)) == 0)
        return refuse("wal-dir is inside %s, which moves aside: remove that setting", member);
    return 0;
}

/* A new directory belongs to the user who is named like the configuration's group, because
 * `conclave setup` gives the file to root:conclave. */
static void find_owner(const struct restore *r, struct stat *ret)
{
    const struct group *group = NULL;
    const struct passwd *user;

    if (stat(r->data_dir, ret) == 0 &&
        (ret->st_uid != 0 || datadir_use_of(r->data_dir) != DATADIR_UNUSED))
        return;
    if (r->settings.file != NULL && stat(r->settings.file, ret) == 0)
        group = getgrgid(ret->st_gid);
    user = group != NULL ? getpwnam(group->gr_name) : NULL;
    ret->st_uid = user != NULL ? user->pw_uid : 0;
    ret->st_gid = user != NULL ? user->pw_gid : 0;
}

/* An empty directory, such as a new mount point, is given to the owner like a missing one. */
static int make_dir(const char *path, const struct stat *owner)
{
    CLEANUP(freep) char *copy = xstrdup(path);

    (void)tree_make_parents(copy, 0755); /* mkdir reports what matters */
    if (mkdir(path, 0700) < 0 && errno != EEXIST)
        return refuse_path(path);
    if (geteuid() == 0 && datadir_use_of(path) == DATADIR_UNUSED && !datadir_is_foreign(path) &&
        lchown(path, owner->st_uid, owner->st_gid) < 0)
        return refuse_path(path);
    return 0;
}

static int become_owner(const struct restore *r)
{
    struct stat owner;

    find_owner(r, &owner);
    umask(022);
    if (make_dir(r->data_dir, &owner) < 0 ||
        (*r->wal_dir != '\0' && make_dir(r->wal_dir, &owner) < 0))
        return -EINVAL;
    umask(077);
    if (geteuid() == 0 && owner.st_uid != 0 &&
        (setgroups(0, NULL) < 0 || setgid(owner.st_gid) < 0 || setuid(owner.st_uid) < 0))
        return refuse("cannot become the owner of %s: %s", r->data_dir, strerror(errno));
    return 0;
}

static int lock_path(const char *path, int flags, int *fd)
{
    *fd = open(path, flags | O_CLOEXEC, 0600);
    if (*fd >= 0 && flock(*fd, LOCK_EX | LOCK_NB) == 0)
        return 0;
    if (errno != EWOULDBLOCK)
        return refuse_path(path);
    return refuse("%s is in use: stop the member on every host first (systemctl stop conclave)",
                  path);
}

/* These are the locks of a running member (datadir.h), and that of a running etcd. */
static int lock_dirs(struct restore *r)
{
    CLEANUP(freep) char *lock = xasprintf("%s/" DATA_LOCK, r->data_dir);
    CLEANUP(freep) char *etcd_db = xasprintf("%s/" DATA_ETCD_DB, r->data_dir);
    int e = access(etcd_db, F_OK) == 0 ? lock_path(etcd_db, O_RDONLY, &r->etcd_fd) : 0;

    if (e == 0)
        e = lock_path(lock, O_RDWR | O_CREAT, &r->lock_fd);
    return e == 0 && *r->wal_dir != '\0' ? lock_path(r->wal_dir, O_RDONLY, &r->wal_fd) : e;
}

/* Both lists have URLs, each perhaps behind "NAME=". A restore may change the scheme. */
static bool covers(const char *list, const char *wanted_list)
{
    CLEANUP(url_list_fini) struct url_list urls = {0}, wanted = {0};
    bool found = true;

    url_list_split(bytes_str(list), &urls);
    url_list_split(bytes_str(wanted_list), &wanted);
    for (size_t i = 0; i < wanted.count && found; i++) {
        found = false;
        for (size_t k = 0; k < urls.count && !found; k++)
            found = strcasecmp(strchrnul(urls.items[k], '/'), strchrnul(wanted.items[i], '/')) == 0;
    }
    return found;
}

/* The list of a cluster block need not follow the cluster's changes, and hosts that restore
 * different lists become different clusters. */
static int check_members(const struct restore *r)
{
    const struct settings *s = &r->settings;
    const char *listed = settings_text(s, "initial-cluster");
    CLEANUP(freep) char *dir = xasprintf("%s/" DATA_MEMBER, r->data_dir);
    CLEANUP(freep) char *known = member_peers_read(dir);

    if (known == NULL || r->is_confirmed || settings_are_proxy(s) ||
        s->values[settings_find("initial-cluster")].source != SOURCE_CLUSTER ||
        (covers(listed, known) && covers(known, listed)))
        return 0;
    return refuse(
        "the configuration lists %s, but the cluster last had members at %s. Hosts that restore "
        "different lists become separate clusters: correct the list, or add --yes if every host "
        "has this one. Nothing was changed",
        listed, known);
}

/* A file that only root can read is copied through the descriptor that root opened. */
static int make_readable(struct restore *r)
{
    CLEANUP(closep) int fd = -1;
    off_t offset = 0;
    ssize_t n;

    if (access(r->backup, R_OK) == 0)
        return 0;
    free(r->backup);
    r->backup = xasprintf("%s/" DATA_RESTORE_COPY, r->data_dir);
    fd = open(r->backup, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0)
        return refuse_path(r->backup);
    do
        n = sendfile(fd, r->backup_fd, &offset, 1 << 30);
    while (n > 0);
    return n < 0 ? refuse_path(r->backup) : 0;
}

static void print_line(void *user, const char *line)
{
    fprintf(stderr, "%s\n", line);
}

/* The token, and so the cluster's ID, depends on the backup. Otherwise a member that was forgotten
 * or got another file would be accepted, with other keys under the same log indexes. */
static int build_member(const struct restore *r)
{
    const struct settings *s = &r->settings;
    char *argv[] = {
        xasprintf("%s/conclave-restore", r->libexec_dir),
        xasprintf("--name=%s", settings_text(s, "name")),
        xasprintf("--data-dir=%s/" DATA_RESTORE_STAGE, r->data_dir),
        xasprintf("--wal-dir=%s%s", r->wal_dir, *r->wal_dir != '\0' ? "/" DATA_RESTORE_STAGE : ""),
        xasprintf("--initial-cluster=%s", settings_text(s, "initial-cluster")),
        xasprintf("--initial-advertise-peer-urls=%s",
                  settings_text(s, "initial-advertise-peer-urls")),
        xasprintf("--initial-cluster-token=%s-%" PRIx64 "-%s",
                  settings_text(s, "initial-cluster-token"), r->fingerprint, r->bump),
        xasprintf("--bump-revision=%s", r->bump),
        xasprintf("--mark-compacted=%d", strcmp(r->bump, "0") != 0),
        xstrdup(r->backup),
        NULL,
    };
    int e = helper_run(&(struct helper_args){.argv = (const char *const *)argv,
                                             .stdin_fd = -1,
                                             .out_fd = STDERR_FILENO,
                                             .on_line = print_line});

    for (size_t i = 0; i < ARRAY_LEN(argv); i++)
        free(argv[i]);
    return e;
}

static void remove_entry(const char *dir, const char *name)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);

    if (*dir != '\0')
        tree_remove(path);
}

static void remove_scratch(const struct restore *r)
{
    remove_entry(r->data_dir, DATA_RESTORE_COPY);
    remove_entry(r->data_dir, DATA_RESTORE_STAGE);
    remove_entry(r->wal_dir, DATA_RESTORE_STAGE);
}

static int replace_data(struct restore *r)
{
    bool is_member = !settings_are_proxy(&r->settings);
    int e;

    if (is_member && (make_readable(r) < 0 || build_member(r) < 0))
        return refuse("the data in %s is unchanged", r->data_dir);
    e = restore_swap(r->data_dir, r->wal_dir);
    if (e < 0)
        return refuse("cannot put the files in place: %s; correct that and restore again",
                      strerror(-e));
    if (is_member)
        fprintf(stderr, "The members, which must be the same on every host: %s\n",
                settings_text(&r->settings, "initial-cluster"));
    printf("%s is %s. When all hosts are done: systemctl start conclave\n",
           settings_text(&r->settings, "name"),
           is_member ? "restored" : "no member and starts without data");
    return 0;
}

static bool has_flag(int argc, char **argv, const char *name)
{
    for (int i = 1; i < argc; i++) {
        const char *word = argv[i] + strspn(argv[i], "-");

        if (word != argv[i] && strcspn(word, "=") == strlen(name) &&
            strncmp(word, name, strlen(name)) == 0)
            return true;
    }
    return false;
}

static bool is_managed(const char *path)
{
    CLEANUP(settings_error_fini) struct settings_error error = {0};
    CLEANUP(setting_layer_fini) struct setting_layer layer = {0};

    setting_layer_init(&layer);
    return settings_read_file(&layer, path, &error) == 0 &&
           layer.values[settings_find("cluster-trust-dir")].text != NULL;
}

bool restore_command_is_for_admin(int argc, char **argv)
{
    const char *root = getenv("CONCLAVE_ROOT");
    CLEANUP(freep) char *path = xasprintf("%s" UNIT_CONFIG, root != NULL ? root : "");

    if (has_flag(argc, argv, "config-file") || getenv("CONCLAVE_CONFIG_FILE") != NULL ||
        getenv("ETCD_CONFIG_FILE") != NULL)
        return false;
    if (access(path, F_OK) == 0 || errno != ENOENT)
        return is_managed(path);
    return !has_flag(argc, argv, "data-dir") || has_flag(argc, argv, "address");
}

int restore_command_main(int argc, char **argv, const char *libexec_dir)
{
    struct restore r = {.libexec_dir = libexec_dir,
                        .bump = "0",
                        .backup_fd = -1,
                        .lock_fd = -1,
                        .wal_fd = -1,
                        .etcd_fd = -1};
    bool names_config = has_flag(argc, argv, "config-file");
    int e = -EINVAL;

    if (argc < 2 || argv[1][0] == '-') {
        bool asked = has_flag(argc, argv, "help") || has_flag(argc, argv, "h");

        fputs(usage, asked ? stdout : stderr);
        return asked ? 0 : 2;
    }
    if (open_backup(&r, argv[1]) == 0 && load_settings(&r, argc - 1, argv + 1) == 0 &&
        check_settings(&r) == 0 && become_owner(&r) == 0 && lock_dirs(&r) == 0 &&
        check_members(&r) == 0) {
        remove_scratch(&r);
        e = replace_data(&r);
        remove_scratch(&r);
    }
    if (e == 0 && !names_config && r.settings.file == NULL)
        fputs(
            "Only the data directory was written. For a cluster with a CA, a configuration and running units, run `conclave restore FILE --address ADDRESS --data-dir NEW_DIR` instead.\n",
            stderr);
    if (r.settings.values != NULL)
        settings_fini(&r.settings);
    closep(&r.backup_fd);
    closep(&r.lock_fd);
    closep(&r.wal_fd);
    closep(&r.etcd_fd);
    free(r.backup);
    return e < 0;
}
