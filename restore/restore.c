#include "restore/restore.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/bbolt/snapshot_file.h"
#include "lib/datadir/names.h"
#include "lib/loop/loop.h"
#include "lib/stream/plain_file.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/cluster/member_id.h"
#include "lib/util/xmalloc.h"
#include "raftd/members/boot_cluster.h"
#include "restore/former.h"
#include "restore/member_build.h"
#include "restore/member_export.h"
#include "restore/scratch.h"
#include "lib/util/fs/tree.h"
#include "restore/report.h"
#include "stored/kv/apply/kv_auth.h"

enum { FIRST_TERM = 1 /* as etcd's restore */ };

struct restore {
    const struct restore_args *args;
    char **error; /* where it goes */
    struct boot_cluster cluster;
    uint64_t cluster_id, member_id;
    struct buf members; /* proto_member list */
    struct snapshot_file file;
    char *building; /* the data directory until it is complete */
    bool inside;    /* that is in the data directory, which exists: it may be a mount point */
    char *wal_dir;  /* "": none given */
    bool is_in_place;
    struct loop *loop;
    uint64_t member_key_count; /* of the member that is copied */
    struct former former;
    struct member_build_result built;
};

static int fail(struct restore *r, int err, const char *what)
{
    *r->error = xasprintf("%s: %s", what, strerror(-err));
    return err;
}

/* ---- who ---- */

static int take_ids(struct restore *r)
{
    CLEANUP(freep) char *copy = xstrdup(r->args->member_ids);
    uint64_t ids[RAFT_MEMBERS_MAX];
    char *rest = copy;

    for (size_t i = 0; i < r->cluster.count; i++) {
        const char *name = strsep(&rest, "="), *id = strsep(&rest, ",");

        ids[i] = r->cluster.list[i].id = id != NULL ? strtoull(id, NULL, 16) : 0;
        if (ids[i] == 0 || strcmp(name, r->cluster.list[i].name) != 0 ||
            (rest == NULL) != (i + 1 == r->cluster.count)) {
            *r->error = xstrdup("--member-ids does not match --initial-cluster");
            return -EINVAL;
        }
    }
    r->cluster_id = cluster_id_derive(ids, r->cluster.count);
    return 0;
}

static int plan_cluster(struct restore *r)
{
    const struct restore_args *a = r->args;
    struct url_list advertised = {0};
    int e = boot_cluster_parse(a->initial_cluster, &r->cluster, r->error);

    if (e == 0)
        e = url_list_parse(bytes_str(a->advertise_peer_urls), &advertised, r->error);
    if (e == 0)
        e = boot_cluster_check(&r->cluster, a->name, &advertised, r->error);
    url_list_fini(&advertised);
    if (e != 0)
        return e;
    r->cluster_id = boot_cluster_derive(&r->cluster, a->initial_cluster_token);
    if (a->member_ids != NULL && (e = take_ids(r)) != 0)
        return e;
    r->member_id = boot_cluster_find(&r->cluster, a->name)->id;
    boot_cluster_members(&r->cluster, &r->members);
    return 0;
}

/* ---- where ---- */

static bool is_empty_or_absent(const char *path)
{
    /* a new file system, and what a run that was cut off left, are empty too */
    static const char *const nothing[] = {".", "..", DATA_LOST_FOUND, DATA_RESTORING};
    const struct dirent *entry;
    DIR *dir = opendir(path);
    bool empty = true;

    if (dir == NULL)
        return errno == ENOENT;
    while (empty && (entry = readdir(dir)) != NULL) {
        empty = false;
        for (size_t i = 0; i < ARRAY_LEN(nothing); i++)
            empty = empty || strcmp(entry->d_name, nothing[i]) == 0;
    }
    closedir(dir);
    return empty;
}

static int check_places(struct restore *r)
{
    const struct restore_args *a = r->args;

    if ((a->bump_revision > 0) != a->mark_compacted) {
        *r->error = xstrdup("--mark-compacted required if --revision-bump > 0");
        return -EINVAL;
    }
    if (!is_empty_or_absent(a->data_dir)) {
        *r->error = xasprintf("data-dir \"%s\" not empty or could not be read", a->data_dir);
        return -EEXIST;
    }
    if (*r->wal_dir != '\0' && access(r->wal_dir, F_OK) == 0) {
        *r->error = xasprintf("wal-dir \"%s\" exists", r->wal_dir);
        return -EEXIST;
    }
    return 0;
}

/* ---- what ---- */

/* Into a file that lasts until it is read: the directory is emptied before it is filled. */
static int open_member(struct restore *r)
{
    CLEANUP(freep) char *path = xasprintf("%s/snapshot", r->building);
    CLEANUP(freep) char *why = NULL;
    int e;

    tree_remove(r->building); /* of a run that was cut off */
    e = tree_make_parents(path, 0700);
    if (e != 0)
        return fail(r, e, r->building);
    e = member_export(&(struct member_export_args){.loop = r->loop,
                                                   .data_dir = r->args->member_dir,
                                                   .wal_dir = r->args->member_wal_dir,
                                                   .scratch = r->building,
                                                   .path = path},
                      &r->member_key_count, r->error);
    if (e == 0 && snapshot_file_map(path, &r->file, &why) != 0) {
        *r->error = xasprintf("open %s: %s", path, why);
        e = -EIO;
    }
    tree_remove(r->building);
    return e;
}

/* A copy of a pipe or a compressed file goes to the disk that will hold the data. */
static int open_snapshot(struct restore *r)
{
    CLEANUP(plain_file_close) struct plain_file plain = {0};
    CLEANUP(freep) char *why = NULL;
    struct io_error error = {0};
    int e = plain_file_open(r->args->snapshot, r->args->data_dir, &plain, &error) == 0
                ? snapshot_file_map(plain.path, &r->file, &why)
                : -EIO;

    if (e != 0)
        *r->error = xasprintf("open %s: %s", r->args->snapshot, why != NULL ? why : error.text);
    return e;
}

static int open_file(struct restore *r)
{
    CLEANUP(freep) char *why = NULL;
    int e = r->args->member_dir != NULL ? open_member(r) : open_snapshot(r);

    if (e != 0)
        return e;
    if (!r->args->skip_hash_check)
        e = snapshot_file_verify_hash(&r->file, r->error);
    if (e != 0)
        return e;
    e = snapshot_file_find_db(&r->file, r->error);
    if (e != 0)
        return e;
    e = bbolt_check(&r->file.db, &why);
    if (e != 0)
        *r->error = xasprintf("snapshot file integrity check failed. 1 errors found.\n%s",
                              why != NULL ? why : strerror(-e));
    return e;
}

static int put_in_place(struct restore *r)
{
    const char *data_dir = r->args->data_dir;
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER, r->building);
    CLEANUP(freep) char *place = xasprintf(r->inside ? "%s/" DATA_MEMBER : "%s", data_dir);
    CLEANUP(freep) char *parent = xasprintf(r->inside ? "%s" : "%s/..", data_dir);
    int e = rename(r->inside ? member : r->building, place) == 0 ? 0 : -errno;

    r->is_in_place = e == 0;
    if (e == 0 && r->inside && rmdir(r->building) != 0)
        e = -errno;
    if (e == 0)
        e = tree_sync(parent);
    return e != 0 ? fail(r, e, data_dir) : 0;
}

/* Sees the restored state before anything is in place. */
static int compare_with_former(void *user, struct kv *kv)
{
    struct restore *r = user;
    struct proto_recovery *known = &r->former.known;
    CLEANUP(freep) char *revoked = former_find_revoked(&r->former, kv);

    known->revision = MAX(known->revision, r->built.imported.revision);
    known->revision = MAX(known->revision, (int64_t)r->args->known_revision);
    known->had_logins = (known->had_logins || r->args->had_logins) && !kv_auth_store(kv)->enabled;
    if (revoked == NULL || r->args->allows_older_users)
        return 0;
    *r->error =
        xasprintf("the backup would bring back %s. To accept that, add --allow-older-users, "
                  "and repeat the later changes of users before clients connect",
                  revoked);
    return -EPERM;
}

static int build(struct restore *r)
{
    int e = member_build(
        &(struct member_build_args){.loop = r->loop,
                                    .file = &r->file,
                                    .dir = r->building,
                                    .wal_dir = r->wal_dir,
                                    .who = {r->cluster_id, r->member_id},
                                    .index = r->cluster.count,
                                    .term = FIRST_TERM,
                                    .hard_state = {.term = FIRST_TERM, .commit = r->cluster.count},
                                    .members = buf_bytes(&r->members),
                                    .is_restore = true,
                                    .has_peers = r->cluster.count > 1,
                                    .are_peers_empty = r->args->member_ids != NULL,
                                    .bump_revision = r->args->bump_revision,
                                    .recovery = r->args->recovers ? &r->former.known : NULL,
                                    .try_state = compare_with_former,
                                    .user = r,
                                    .without_v3 = r->args->without_v3,
                                    .expects_offsite = r->args->expects_offsite,
                                    .accepts_inconsistency = r->args->skip_hash_check},
        &r->built, r->error);

    if (e != 0 && r->built.imported.inconsistent_count > 0 && r->args->member_dir == NULL &&
        !r->args->skip_hash_check) {
        CLEANUP(freep) char *cause = *r->error;

        *r->error = xasprintf(
            "%s; use another backup, or --skip-hash-check to restore what is left", cause);
    }
    if (e == 0 && r->args->member_dir != NULL && !r->args->without_v3 &&
        r->built.imported.key_count != r->member_key_count) {
        *r->error =
            xasprintf("the copy has %" PRIu64 " keys, but the index of %s has %" PRIu64,
                      r->built.imported.key_count, r->args->member_dir, r->member_key_count);
        e = -EBADMSG;
    }
    if (e == 0)
        e = put_in_place(r);
    /* It would make the next run refuse to start. */
    if (e != 0 && r->built.has_made_wal_dir && !r->is_in_place)
        tree_remove(r->wal_dir);
    return e;
}

static char *describe(const struct restore *r)
{
    static const char locked_out[] =
        "\nWarning: authentication is on and no user has the role root, so nobody can manage users or "
        "switch it off: restore a snapshot from before that";
    static const char older[] =
        "\nWarning: the keys of API 2 in it are left out: an etcd has gone on from this database, and they are "
        "from before that";
    static const char incomplete[] =
        "\nWarning: the history is incomplete, so keys may be missing or outdated";
    const char *forced =
        r->cluster.count > 1
            ? "\nLogins stay on, although the backup has them off. Start this member before the others"
            : "\nLogins stay on, although the backup has them off";
    const struct kv_import_result *i = &r->built.imported;
    CLEANUP(freep) char *v2 =
        i->v2_count > 0 ? xasprintf(", %" PRIu64 " keys of API 2", i->v2_count) : xstrdup("");

    return xasprintf("restored %s into %s: member %" PRIx64 " of cluster %" PRIx64
                     ", revision %" PRId64 ", %" PRIu64 " keys in %" PRIu64 " versions, %" PRIu64
                     " leases, %" PRIu64 " alarms, %" PRIu64 " users, %" PRIu64 " roles%s%s%s%s%s",
                     r->args->member_dir != NULL ? r->args->member_dir : r->args->snapshot,
                     r->args->data_dir, r->member_id, r->cluster_id, i->revision, i->key_count,
                     i->version_count, i->lease_count, i->alarm_count, i->user_count, i->role_count,
                     v2, i->v2_is_older ? older : "", i->locked_out ? locked_out : "",
                     i->inconsistent_count > 0 ? incomplete : "",
                     r->former.known.had_logins ? forced : "");
}

static void trim_slashes(char *path)
{
    size_t len = strlen(path);

    while (len > 1 && path[len - 1] == '/')
        path[--len] = '\0';
}

int restore_member(const struct restore_args *args, char **ret_summary, char **ret_error)
{
    struct restore_args own = *args;
    struct restore r = {.args = &own, .error = ret_error};
    CLEANUP(freep) char *data_dir = xstrdup(args->data_dir);
    int e;

    trim_slashes(data_dir);
    own.data_dir = data_dir;
    r.wal_dir = xstrdup(args->wal_dir != NULL ? args->wal_dir : "");
    r.inside = access(data_dir, F_OK) == 0;
    r.building = xasprintf(r.inside ? "%s/" DATA_RESTORING : "%s." DATA_RESTORING, data_dir);
    e = check_places(&r);
    if (e == 0)
        e = plan_cluster(&r);
    if (e == 0 && (e = scratch_guard(r.building)) != 0)
        fail(&r, e, "fork");
    if (e == 0 && !former_read(args->former_dir != NULL ? args->former_dir : "",
                               args->former_wal_dir, r.building, &r.former))
        report(
            REPORT_PROGRESS,
            "Warning: the present data cannot be read, so its users are not compared with the backup's");
    if (e == 0 && (r.loop = loop_new()) == NULL)
        e = fail(&r, -EMFILE, "event loop");
    if (e == 0)
        e = open_file(&r);
    if (e == 0)
        e = build(&r);
    if (e == 0)
        *ret_summary = describe(&r);
    snapshot_file_close(&r.file);
    former_fini(&r.former);
    boot_cluster_fini(&r.cluster);
    buf_fini(&r.members);
    loop_free(r.loop);
    free(r.wal_dir);
    free(r.building);
    return e;
}
