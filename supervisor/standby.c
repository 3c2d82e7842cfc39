/* Moves a host's data directory and settings from one role to the next; standby.h has the roles. */
#include "supervisor/standby.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"
#include "supervisor/datadir.h"
#include "lib/settings/settings.h"

/* This file marks the directory of a replaced member and names the members of that time. */
#define NOTE "%s/" DATA_PROXY "/" DATA_SPARE
/* The member ids that this spare was called to, one a line. While the file exists, member/ holds the
 * data of a learner. */
#define CALLS "%s/" DATA_PROXY "/" DATA_CALLS

static void set_spare(struct settings *s, const char *cluster)
{
    settings_override(s, "standby", "true");
    if (*cluster != '\0')
        settings_override(s, "initial-cluster", cluster);
}

/* A spare never founds a cluster, whatever an earlier start as a member has left behind. */
static void forbid_founding(struct settings *s)
{
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER, settings_text(s, "data-dir"));

    (void)rmdir(member); /* a start that was refused leaves it empty */
    settings_override(s, "initial-cluster-state", "existing");
    if (datadir_use_of(settings_text(s, "data-dir")) == DATADIR_MEMBER)
        log_info("%s exists: this host starts as that member, not as a standby", member);
}

void standby_recall(struct settings *s)
{
    CLEANUP(freep) char *path = xasprintf(NOTE, settings_text(s, "data-dir"));
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);
    char cluster[4096] = "";
    bool has_note = fd >= 0 && read(fd, cluster, sizeof(cluster) - 1) >= 0;

    if (settings_bool(s, "standby"))
        forbid_founding(s);
    /* A crash while proxy/ is made or removed leaves both directories and no note. */
    if (!has_note && datadir_use_of(settings_text(s, "data-dir")) != DATADIR_BOTH)
        return;
    cluster[strcspn(cluster, "\n")] = '\0';
    /* A host whose settings say `proxy` has its own word on standby. */
    if (settings_bool(s, "standby") || (strcmp(settings_text(s, "proxy"), "off") == 0 &&
                                        settings_duration_ms(s, "replace-after") != 0))
        set_spare(s, cluster);
}

bool standby_call_is_new(const struct datadir *d, const char *call)
{
    CLEANUP(freep) char *path = xasprintf(CALLS, d->path);
    CLEANUP(freep) char *id = xasprintf("%.*s\n", (int)strcspn(call, " "), call);
    FILE *file = fopen(path, "re");
    bool is_new = true;
    char line[64];

    if (file == NULL)
        return errno == ENOENT;
    while (is_new && fgets(line, sizeof(line), file) != NULL)
        is_new = strcmp(line, id) != 0;
    fclose(file);
    return is_new;
}

static int note_call(const struct datadir *d, const char *call)
{
    CLEANUP(freep) char *proxy = xasprintf("%s/" DATA_PROXY, d->path);
    CLEANUP(freep) char *path = xasprintf(CALLS, d->path);
    CLEANUP(closep) int fd = -1;

    if (!standby_call_is_new(d, call))
        return 0;
    fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (fd < 0 || dprintf(fd, "%.*s\n", (int)strcspn(call, " "), call) < 0 || fsync(fd) < 0)
        return -errno;
    return tree_sync(proxy);
}

static int write_note(const struct datadir *d, const char *cluster)
{
    CLEANUP(freep) char *proxy = xasprintf("%s/" DATA_PROXY, d->path);
    CLEANUP(freep) char *path = xasprintf(NOTE, d->path);
    CLEANUP(freep) char *text = xasprintf("%s\n", cluster);
    int r;

    if (mkdir(proxy, 0700) < 0 && errno != EEXIST)
        return -errno;
    r = atomic_file_write(path, bytes_str(text), 0600, true);
    /* Without member/ and proxy/, the next start would be that of a new member. */
    return r == 0 ? tree_sync(d->path) : r;
}

/* The cluster has all that a former member had applied, but it may lack what a repair set aside. */
static void free_name(const struct datadir *d, const char *name)
{
    CLEANUP(freep) char *data = xasprintf("%s/%s", d->path, name);
    CLEANUP(freep) char *segments = xasprintf("%s/%s", d->wal_path, name);
    CLEANUP(freep) char *kept = tree_unused_path(data);

    if (!member_dir_has_old_data(data))
        tree_remove(data);
    else if (rename(data, kept) == 0)
        log_info("%s has files that a repair has left, and is kept as %s", data, kept);
    else
        log_warn("cannot rename %s to %s: %s", data, kept, strerror(errno));
    tree_remove(segments);
}

int standby_set_data_aside(struct datadir *d, char **ret_why)
{
    bool is_learner = datadir_has(d->path, DATA_PROXY "/" DATA_CALLS);
    enum datadir_mover mover = is_learner ? DATADIR_DISMISS : DATADIR_REPLACE;
    CLEANUP(freep) char *aside = NULL, *segments = NULL;
    int r;

    if (datadir_has(d->path, DATA_MEMBER))
        free_name(d, is_learner ? DATA_FORMER_LEARNER : DATA_REPLACED);
    r = datadir_move_aside(d->path, DATADIR_TOP, mover, &aside);
    if (r == 0 && aside != NULL)
        log_info("the data of the former member is kept in %s", aside);
    if (r < 0 || !datadir_has_log(d))
        return r;
    r = datadir_lock_wal(d, ret_why);
    return r == 0 ? datadir_move_aside(d->wal_path, DATADIR_WAL, mover, &segments) : r;
}

static int become_spare(struct settings *s, struct datadir *d, const char *cluster)
{
    CLEANUP(freep) char *why = NULL;
    int r = write_note(d, cluster);

    if (r == 0)
        r = standby_set_data_aside(d, &why);
    if (r < 0) {
        log_error("%s cannot become the directory of a standby: %s", d->path,
                  why != NULL ? why : strerror(-r));
        return r;
    }
    set_spare(s, cluster);
    log_warn("this host is no longer a member; continuing as a standby proxy");
    return 0;
}

static int become_learner(struct settings *s, struct datadir *d, const char *call)
{
    const char *cluster = strchr(call, ' ');
    CLEANUP(freep) char *why = NULL;
    int r = cluster != NULL ? standby_set_data_aside(d, &why) : -EBADMSG;

    if (r == 0)
        r = note_call(d, call);
    if (r == 0)
        r = tree_make_parents(d->wal_path, 0700);
    if (r == 0)
        r = datadir_lock_wal(d, &why);
    if (r == 0)
        r = tree_sync(d->path);
    if (r < 0) {
        log_error("%s cannot become the directory of a member: %s", d->path,
                  why != NULL ? why : strerror(-r));
        return r;
    }
    free_name(d, DATA_FORMER_LEARNER);
    settings_override(s, "initial-cluster", cluster + 1);
    settings_override(s, "initial-cluster-state", "existing");
    log_warn(
        "the cluster has added this standby: it catches up, and gatewayd starts once it votes");
    return 0;
}

static int become_member(const struct datadir *d)
{
    CLEANUP(freep) char *proxy = xasprintf("%s/" DATA_PROXY, d->path);

    tree_remove(proxy);
    (void)tree_sync(d->path); /* if proxy/ survives, the next start removes it */
    log_warn("this standby is a voting member now");
    return 0;
}

int standby_enter(struct settings *s, struct datadir *d, enum host_role role, const char *cluster)
{
    if (role == ROLE_PROXY)
        return become_spare(s, d, cluster);
    return role == ROLE_LEARNER ? become_learner(s, d, cluster) : become_member(d);
}
