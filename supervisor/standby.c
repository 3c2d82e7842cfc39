/* Moves a host's data directory and settings from one role to the next; standby.h has the roles. */
#include "supervisor/standby.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/util/tree.h"
#include "lib/util/xmalloc.h"
#include "supervisor/datadir.h"
#include "supervisor/settings.h"

/* This file marks the directory of a replaced member and names the members of that time. */
#define NOTE "%s/proxy/spare"

static void set_spare(struct settings *s, const char *cluster)
{
    settings_override(s, "standby", "true");
    if (*cluster != '\0')
        settings_override(s, "initial-cluster", cluster);
}

void standby_recall(struct settings *s)
{
    CLEANUP(freep) char *path = xasprintf(NOTE, settings_text(s, "data-dir"));
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);
    char cluster[4096] = "";

    if (fd < 0 || read(fd, cluster, sizeof(cluster) - 1) < 0)
        return;
    cluster[strcspn(cluster, "\n")] = '\0';
    /* A host whose settings say `proxy` has its own word on standby. */
    if (settings_bool(s, "standby") || (strcmp(settings_text(s, "proxy"), "off") == 0 &&
                                        settings_duration_ms(s, "replace-after") != 0))
        set_spare(s, cluster);
}

static int write_note(const struct datadir *d, const char *cluster)
{
    CLEANUP(freep) char *proxy = xasprintf("%s/proxy", d->path);
    CLEANUP(freep) char *path = xasprintf(NOTE, d->path);
    CLEANUP(closep) int fd = -1;

    if (mkdir(proxy, 0700) < 0 && errno != EEXIST)
        return -errno;
    fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0 || dprintf(fd, "%s\n", cluster) < 0 || fsync(fd) < 0)
        return -errno;
    return tree_sync(proxy);
}

static int set_member_aside(const struct datadir *d)
{
    CLEANUP(freep) char *member = xasprintf("%s/member", d->path);
    CLEANUP(freep) char *aside = xasprintf("%s/" DATADIR_REPLACED, d->path);

    if (access(member, F_OK) < 0)
        return 0;
    tree_remove(aside);
    if (rename(member, aside) < 0)
        return -errno;
    log_info("the data of the former member is kept in %s", aside);
    return tree_sync(d->path);
}

/* A wal-dir may be a mount point, so its segments move one by one. The directory is locked. */
static int set_segments_aside(const struct datadir *d)
{
    CLEANUP(freep) char *aside = xasprintf("%s/" DATADIR_REPLACED, d->wal_path);
    DIR *dir = opendir(d->wal_path);
    const struct dirent *e;
    bool made = false;
    int r = 0;

    if (dir == NULL)
        return -errno;
    while (r == 0 && (e = readdir(dir)) != NULL) {
        CLEANUP(freep) char *to = xasprintf("%s/%s", aside, e->d_name);

        if (fnmatch("*.wal", e->d_name, 0) != 0)
            continue;
        if (!made)
            tree_remove(aside);
        if ((!made && mkdir(aside, 0700) < 0) || renameat(dirfd(dir), e->d_name, AT_FDCWD, to) < 0)
            r = -errno;
        made = true;
    }
    closedir(dir);
    return r == 0 ? tree_sync(d->wal_path) : r;
}

static int become_spare(struct settings *s, struct datadir *d, const char *cluster)
{
    int r = write_note(d, cluster);

    if (r == 0)
        r = set_member_aside(d);
    if (r < 0) {
        log_error("%s cannot become the directory of a spare: %s", d->path, strerror(-r));
        return r;
    }
    set_spare(s, cluster);
    log_warn("this host is no member any more: it goes on as a proxy and stands by as a spare");
    return 0;
}

static int become_learner(struct settings *s, struct datadir *d, const char *cluster)
{
    CLEANUP(freep) char *why = NULL;
    int r = set_member_aside(d);

    if (r == 0)
        r = tree_make_parents(d->wal_path, 0700);
    if (r == 0)
        r = datadir_lock_wal(d, &why);
    if (r == 0)
        r = set_segments_aside(d);
    if (r == 0)
        r = tree_sync(d->path);
    if (r < 0) {
        log_error("%s cannot become the directory of a member: %s", d->path,
                  why != NULL ? why : strerror(-r));
        return r;
    }
    settings_override(s, "initial-cluster", cluster);
    settings_override(s, "initial-cluster-state", "existing");
    settings_override(s, "force-new-cluster", "false");
    log_warn("the cluster has added this spare: it catches up, and gatewayd starts once it votes");
    return 0;
}

static int become_member(const struct datadir *d)
{
    CLEANUP(freep) char *proxy = xasprintf("%s/proxy", d->path);

    tree_remove(proxy);
    log_warn("this spare is a voting member now");
    return 0;
}

int standby_enter(struct settings *s, struct datadir *d, enum host_role role, const char *cluster)
{
    if (role == ROLE_PROXY)
        return become_spare(s, d, cluster);
    return role == ROLE_LEARNER ? become_learner(s, d, cluster) : become_member(d);
}
