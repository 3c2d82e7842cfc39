/*
 * Starts the programs of the image, which has no shell. It is the entry point, and also each command
 * in /usr/local/bin, because Kubernetes and `docker exec` bypass the entry point.
 *
 * Older images of etcd take flags after the image's name, and newer ones a whole command such as
 * "/usr/local/bin/etcd --name a". Both forms work.
 *
 * etcd's images work in /var/lib/etcd and this one in /data. Default and relative paths must lead to
 * the volume, so the working directory follows it. supervisor/volumes.h checks the result.
 */
#include <errno.h>
#include <glob.h>
#include <mntent.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/datadir/names.h"

#define OWN_DIR "/data"
#define ETCD_DIR "/var/lib/etcd"
#define MEMBER_FILES "{,/*}/" DATA_MEMBER "/*/*"

static bool exists(const char *pattern)
{
    glob_t found = {0};
    bool is_found = glob(pattern, GLOB_BRACE | GLOB_NOSORT, NULL, &found) == 0;

    globfree(&found);
    return is_found;
}

static bool is_mount_point(const char *dir)
{
    FILE *mounts = setmntent("/proc/self/mounts", "r");
    const struct mntent *m;
    bool found = false;

    if (mounts == NULL)
        return false;
    while (!found && (m = getmntent(mounts)) != NULL)
        found = strcmp(dir, m->mnt_dir) == 0;
    endmntent(mounts);
    return found;
}

/* Existing data decides first, then an empty volume. Returns NULL if neither place has anything. */
static const char *find_volume(void)
{
    if (exists(OWN_DIR MEMBER_FILES))
        return OWN_DIR;
    if (exists(ETCD_DIR MEMBER_FILES) || is_mount_point(ETCD_DIR))
        return ETCD_DIR;
    /* A mount further up may be a tmpfs for a read-only root, so it must not win over this one. */
    if (is_mount_point(OWN_DIR))
        return OWN_DIR;
    if (is_mount_point("/var/lib") || is_mount_point("/var") || exists(ETCD_DIR "/*"))
        return ETCD_DIR;
    return NULL;
}

static bool is_own_dir(const char *path)
{
    return path != NULL && strcmp(path, OWN_DIR) == 0;
}

/* A working directory or STATE_DIRECTORY that the user has chosen stays. */
static void follow_volume(void)
{
    const char *volume = find_volume();
    char buffer[sizeof(OWN_DIR)];
    bool has_default_cwd = is_own_dir(getcwd(buffer, sizeof(buffer)));

    if (is_own_dir(volume) || (volume == NULL && has_default_cwd))
        return;
    if (is_own_dir(getenv("STATE_DIRECTORY")))
        unsetenv("STATE_DIRECTORY"); /* The default is then etcd's, <name>.etcd. */
    if (!has_default_cwd)
        return;
    /* A volume at /var or /var/lib hides the image's directories. */
    (void)mkdir("/var/lib", 0755);
    (void)mkdir(ETCD_DIR, 0755);
    if (chdir(ETCD_DIR) < 0) {
        fprintf(stderr, "cannot enter the volume " ETCD_DIR " as user %u: %s\n", geteuid(),
                strerror(errno));
        exit(EXIT_FAILURE);
    }
}

/* Returns NULL for a command that is not ours. */
static const char *program_of(const char *command)
{
    const char *slash = strrchr(command, '/'), *name = slash != NULL ? slash + 1 : command;

    if (strcmp(name, "etcd") == 0 || strcmp(name, "conclave") == 0)
        return "/usr/bin/conclave";
    if (strcmp(name, "etcdctl") == 0 || strcmp(name, "etcdutl") == 0 ||
        strcmp(name, "conclavectl") == 0)
        return "/usr/bin/conclavectl";
    return NULL;
}

int main(int argc, char **argv)
{
    const char *program = program_of(argv[0]);

    if (program == NULL && (argc < 2 || argv[1][0] == '-' || strcmp(argv[1], "gateway") == 0 ||
                            strcmp(argv[1], "grpc-proxy") == 0)) {
        argv[0] = "conclave";
        program = program_of(argv[0]);
    } else if (program == NULL) {
        program = *++argv;
    }
    follow_volume();
    execvp(program, argv);
    perror(program);
    return 127;
}
