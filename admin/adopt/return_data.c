#include "admin/adopt/return_data.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "admin/adopt/files.h"
#include "admin/adopt/record.h"
#include "admin/adopt/return_digest.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/json/etcd_messages.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/util/cluster/advice.h"
#include "lib/datadir/member_files.h"
#include "lib/util/cluster/member_id.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

#define STAGING "returning.tmp"

enum {
    /* The pages of a snapshot are full, so etcd's first writes enlarge its database. */
    QUOTA_PERCENT_MAX = 95,
    MEMBER_URLS_MAX = 64,
};

/* Whether the WAL directory cannot be renamed along with `snap`. */
static bool has_own_wal_dir(const struct adoption *a)
{
    CLEANUP(freep) char *usual = path_in(a->old_data_dir, DATA_MEMBER_WAL);
    struct statx st;

    return strcmp(usual, a->old_wal_dir) != 0 ||
           (statx(AT_FDCWD, usual, AT_SYMLINK_NOFOLLOW, STATX_TYPE, &st) == 0 &&
            (S_ISLNK(st.stx_mode) || (st.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0));
}

static bool has_etcd_files(const char *member, const char *wal_dir)
{
    CLEANUP(freep) char *db = path_in(member, DATA_SNAP "/" DATA_DB);

    return access(db, F_OK) == 0 && wal_dir_has_segments(wal_dir);
}

static char *staged_member(const struct adoption *a)
{
    return path_in(a->old_data_dir, DATA_MEMBER "/" STAGING "/" DATA_MEMBER);
}

static char *staged_wal(const struct adoption *a)
{
    return has_own_wal_dir(a)
               ? path_in(a->old_wal_dir, STAGING "/" DATA_WAL)
               : path_in(a->old_data_dir, DATA_MEMBER "/" STAGING "/" DATA_MEMBER_WAL);
}

/* ---- checks ---- */

static int check_space(const char *dir, uint64_t bytes)
{
    return files_check_space(dir, bytes, 0, "the way back");
}

static int check_dir(const char *dir)
{
    struct stat st;

    if (stat(dir, &st) < 0 || !S_ISDIR(st.st_mode))
        return admin_fail(
            "etcd's directory %s is gone: mount its disk, or create it for etcd's user", dir);
    return access(dir, W_OK) < 0 ? admin_fail_path(dir, errno) : 0;
}

int return_data_check(const struct adoption *a, uint64_t keyspace_bytes)
{
    CLEANUP(freep) char *member = path_in(a->old_data_dir, DATA_MEMBER);
    CLEANUP(freep) char *snap = path_in(member, DATA_SNAP);
    struct statx st;

    if (check_dir(member) < 0 || (has_own_wal_dir(a) && check_dir(a->old_wal_dir) < 0))
        return -1;
    if (statx(AT_FDCWD, snap, AT_SYMLINK_NOFOLLOW, STATX_TYPE, &st) == 0 &&
        (!S_ISDIR(st.stx_mode) || (st.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0))
        return admin_fail("%s is a link or a mount point, which cannot be set aside", snap);
    /* A value of just over half a page takes a whole one. */
    return check_space(a->data_dir, 2 * keyspace_bytes);
}

int return_data_check_room(const struct adoption *a)
{
    CLEANUP(freep) char *member = path_in(a->old_data_dir, DATA_MEMBER);

    if (check_space(a->data_dir, 0) < 0 || check_space(member, 0) < 0)
        return -1;
    return has_own_wal_dir(a) ? check_space(a->old_wal_dir, 0) : 0;
}

static int find_bucket(const struct snapshot_file *file, const char *name, struct bbolt_bucket *ret)
{
    struct bbolt_bucket root = bbolt_root(&file->db);

    return bbolt_bucket_find(&root, bytes_str(name), ret) == 0
               ? 0
               : admin_fail("the snapshot has no bucket \"%s\"", name);
}

static int check_fit(const struct adoption *a, const struct snapshot_file *file)
{
    CLEANUP(freep) char *member = path_in(a->old_data_dir, DATA_MEMBER);
    uint64_t quota = a->way_back.quota;

    if (quota > 0 && file->image.len > quota / 100 * QUOTA_PERCENT_MAX)
        return admin_fail("etcd's database would have %zu bytes, over %d%% of its quota of %" PRIu64
                          ": compact the history, or raise etcd's quota-backend-bytes",
                          file->image.len, QUOTA_PERCENT_MAX, quota);
    if (has_own_wal_dir(a) && check_space(a->old_wal_dir, 0) < 0)
        return -1;
    return check_space(member, file->image.len);
}

/* ---- the new cluster ---- */

/* The tool's arguments. A member is named by its old ID until it starts, because names need not be
 * unique or fit into a flag. */
struct cluster {
    char *token, *own_name, *own_urls;
    struct buf initial; /* --initial-cluster */
    struct buf ids;     /* uint64_t */
};

static void cluster_fini(struct cluster *c)
{
    free(c->token);
    free(c->own_name);
    free(c->own_urls);
    buf_fini(&c->initial);
    buf_fini(&c->ids);
}

static int add_member(struct cluster *c, const struct bbolt_item *item)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct texts list = etcd_member_parse(&pool, item->value).peer_urls;
    CLEANUP(freep) char *name = xstrndup((const char *)item->key.data, item->key.len);
    CLEANUP(buf_fini) struct buf joined = BUF_INIT;
    const char **urls = list.items;
    size_t count = 0;
    uint64_t id;

    while (count < MIN(list.count, (size_t)MEMBER_URLS_MAX) && *urls[count] != '\0') {
        buf_appendf(&c->initial, "%s%s=%s", c->initial.len > 0 ? "," : "", name, urls[count]);
        buf_appendf(&joined, "%s%s", count > 0 ? "," : "", urls[count]);
        count++;
    }
    if (count == 0 || count != list.count)
        return admin_fail("cannot read the peer URLs of the member %s in the snapshot", name);
    id = member_id_derive(urls, count, c->token, NULL);
    buf_append(&c->ids, &id, sizeof(id));
    if (strcmp(name, c->own_name) == 0)
        c->own_urls = xstrndup((const char *)joined.data, joined.len);
    return 0;
}

static int read_cluster(const struct adoption *a, const struct snapshot_file *file,
                        struct cluster *c)
{
    CLEANUP(freep) char *member_dir = path_in(a->data_dir, DATA_MEMBER);
    struct bbolt_bucket members;
    struct bbolt_cursor cursor;
    struct bbolt_item item;
    struct db_id self;
    uint8_t digest[SHA256_BYTES];
    int r = db_id_read(member_dir, &self);

    if (r < 0)
        return admin_fail("cannot read the member's ID in %s: %s", member_dir, strerror(-r));
    if (find_bucket(file, "members", &members) < 0)
        return -1;
    if (return_digest(file, digest) < 0)
        return admin_fail("a bucket of the snapshot is missing or corrupt");
    /* Under the old cluster ID, clients such as Patroni would reject etcd's lower term. */
    c->token = xasprintf("conclave-%016" PRIx64 "%016" PRIx64, wire_load_be64(digest),
                         wire_load_be64(digest + sizeof(uint64_t)));
    c->own_name = xasprintf("%" PRIx64, self.member_id);
    bbolt_cursor_init(&cursor, &members);
    while (bbolt_cursor_next(&cursor, &item) == 1)
        if (add_member(c, &item) < 0)
            return -1;
    buf_append_u8(&c->initial, '\0');
    return c->own_urls != NULL ? 0 : admin_fail("the snapshot is of a cluster without this member");
}

/* ---- building ---- */

static int save_snapshot(const char *socket, const char *path)
{
    CLEANUP(freep) char *endpoint = xasprintf("--endpoints=unix://%s", socket);
    const char *argv[] = {admin_program("conclavectl"), endpoint, "snapshot", "save", path, NULL};
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    CLEANUP(buf_fini) struct buf err = BUF_INIT;
    int status = admin_run(
        &(struct admin_run){.argv = argv, .env = (const char *[]){NULL}, .out = &out, .err = &err});

    if (status != 0)
        return admin_fail("cannot save a snapshot: %s", admin_ctl_reason(status, &err));
    return 0;
}

/* Gives a directory to the owner of the one above it, durably. */
static int finish_staging(const char *dir)
{
    CLEANUP(freep) char *staging = path_in(dir, STAGING);
    struct stat st;

    if (stat(dir, &st) < 0)
        return admin_fail_path(dir, errno);
    return files_give(staging, st.st_uid, st.st_gid, "etcd's user") < 0 ? -1 : files_sync(staging);
}

static int restore(const struct adoption *a, const char *path, const struct cluster *c)
{
    bool has_wal_dir = has_own_wal_dir(a);
    CLEANUP(freep) char *member = path_in(a->old_data_dir, DATA_MEMBER);
    CLEANUP(freep) char *staging = path_in(member, STAGING);
    CLEANUP(freep) char *staged = staged_member(a);
    CLEANUP(freep) char *wal = staged_wal(a);
    const char *argv[] = {a->way_back.tool,
                          "snapshot",
                          "restore",
                          "--name",
                          c->own_name,
                          "--initial-advertise-peer-urls",
                          c->own_urls,
                          "--initial-cluster",
                          (const char *)c->initial.data,
                          "--initial-cluster-token",
                          c->token,
                          "--data-dir",
                          staging,
                          "--wal-dir",
                          has_wal_dir ? wal : "",
                          "--",
                          path,
                          NULL};
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    CLEANUP(buf_fini) struct buf err = BUF_INIT;

    if (admin_run(&(struct admin_run){.argv = argv,
                                      .env = (const char *[]){"ETCDCTL_API=3", NULL},
                                      .out = &out,
                                      .err = &err}) != 0)
        return admin_fail("%s cannot restore the snapshot: %s", argv[0], (const char *)err.data);
    /* After the state is final, it would be too late to find out. */
    if (!has_etcd_files(staged, wal))
        return admin_fail("%s has not written a database and a WAL for etcd: install etcd's own "
                          "tool in its place",
                          argv[0]);
    return has_wal_dir && finish_staging(a->old_wal_dir) < 0 ? -1 : finish_staging(member);
}

void return_data_discard_restored(const struct adoption *a)
{
    CLEANUP(freep) char *staging = path_in(a->old_data_dir, DATA_MEMBER "/" STAGING);
    CLEANUP(freep) char *wal = path_in(a->old_wal_dir, STAGING);

    tree_remove(staging);
    tree_remove(wal);
}

void return_data_discard(const struct adoption *a)
{
    CLEANUP(freep) char *snapshot = path_in(a->data_dir, DATA_RETURN_SNAPSHOT);
    CLEANUP(freep) char *part = path_in(a->data_dir, DATA_RETURN_SNAPSHOT ".part");

    return_data_discard_restored(a);
    (void)unlink(snapshot);
    (void)unlink(part);
}

int return_data_build(const struct adoption *a, const char *socket, const char *from,
                      struct return_data *ret)
{
    CLEANUP(freep) char *path =
        *from != '\0' ? xstrdup(from) : path_in(a->data_dir, DATA_RETURN_SNAPSHOT);
    CLEANUP(snapshot_file_close) struct snapshot_file file = {0};
    CLEANUP(cluster_fini) struct cluster cluster = {0};
    CLEANUP(freep) char *why = NULL;
    struct bbolt_bucket meta;
    struct bytes index;

    if (*from != '\0') {
        return_data_discard_restored(a);
    } else {
        return_data_discard(a);
        if (save_snapshot(socket, path) < 0)
            return -1;
    }
    if (snapshot_file_open(path, &file, &why) != 0)
        return admin_fail("cannot read %s as an uncompressed snapshot: %s", path, why);
    if (find_bucket(&file, "meta", &meta) < 0)
        return -1;
    /* The tool verifies the hash. */
    if (!file.has_hash || bbolt_get(&meta, BYTES_LIT("consistent_index"), &index) != 0 ||
        index.len != sizeof(uint64_t))
        return admin_fail("%s is not a complete snapshot", path);
    if (check_fit(a, &file) < 0 || read_cluster(a, &file, &cluster) < 0 ||
        restore(a, path, &cluster) < 0)
        return -1;
    *ret = (struct return_data){
        .index = wire_load_be64(index.data),
        .cluster_id = cluster_id_derive((const uint64_t *)(const void *)cluster.ids.data,
                                        cluster.ids.len / sizeof(uint64_t))};
    return 0;
}

/* ---- renaming ---- */

static int is_wal_file(const struct dirent *entry)
{
    const char *name = entry->d_name;

    return *name != '.' && strcmp(name, DATA_LOST_FOUND) != 0 && strcmp(name, STAGING) != 0 &&
           strncmp(name, DATA_SET_ASIDE, strlen(DATA_SET_ASIDE)) != 0;
}

static int is_snap(const struct dirent *entry)
{
    return strcmp(entry->d_name, DATA_SNAP) == 0;
}

static int is_snap_or_wal(const struct dirent *entry)
{
    return is_snap(entry) || strcmp(entry->d_name, DATA_WAL) == 0;
}

static int set_aside(const char *dir, const char *name, int (*filter)(const struct dirent *))
{
    CLEANUP(freep) char *aside = path_in(dir, name);

    if (mkdir(aside, 0700) < 0 && errno != EEXIST)
        return admin_fail_path(aside, errno);
    admin_progress("etcd's old files are kept in %s.", aside);
    return files_move(dir, aside, filter);
}

static int check_mounted(const char *member, const char *wal_dir)
{
    if (!has_etcd_files(member, wal_dir))
        return admin_fail("the restored data is not in %s and %s; is a disk not mounted?", member,
                          wal_dir);
    return 0;
}

int return_data_check_restored(const struct adoption *a)
{
    CLEANUP(freep) char *staged = staged_member(a);
    CLEANUP(freep) char *wal = staged_wal(a);

    return check_mounted(staged, wal);
}

int return_data_set_old_aside(const struct adoption *a, const char *name)
{
    CLEANUP(freep) char *member = path_in(a->old_data_dir, DATA_MEMBER);

    /* An empty mount point would look done, and the new files would later join the old ones. */
    if (return_data_check_restored(a) < 0)
        return -1;
    if (!has_own_wal_dir(a))
        return set_aside(member, name, is_snap_or_wal);
    return set_aside(a->old_wal_dir, name, is_wal_file) < 0 ? -1 : set_aside(member, name, is_snap);
}

int return_data_install(const struct adoption *a)
{
    CLEANUP(freep) char *member = path_in(a->old_data_dir, DATA_MEMBER);
    CLEANUP(freep) char *staged = staged_member(a);
    CLEANUP(freep) char *wal = staged_wal(a);

    if ((has_own_wal_dir(a) && files_move(wal, a->old_wal_dir, is_wal_file) < 0) ||
        files_move(staged, member, is_snap_or_wal) < 0 || check_mounted(member, a->old_wal_dir) < 0)
        return -1;
    return_data_discard_restored(a);
    return 0;
}
