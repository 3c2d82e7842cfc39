/*
 * The checks of a restore: SHA-256, bbolt's structure, and the contents. A file may be larger than
 * the memory, so the check of the structure leads one walk, and the others follow it. Failures are
 * reported in the order above, because each explains the later ones.
 */
#include "ctl/backup/backup_file.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>

#include "ctl/backup/file_sweep.h"
#include "lib/stream/plain_file.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/snapshot/etcd_buckets.h"
#include "stored/kv/snapshot/kv_import.h"
#include "stored/kv/snapshot/kv_rehearsal.h"

enum { IMPORT_BYTES = 1 << 20 }; /* far less than the sweep leaves in memory behind the walk */

struct walk {
    struct backup_file *f;
    struct file_sweep sweep;
    struct bytes key_bucket;
    size_t pending_bytes; /* of the versions that the import has yet to take */
};

static void on_item(void *user, struct bytes bucket, const struct bbolt_item *item)
{
    struct walk *w = user;
    size_t len = item->key.len + item->value.len;

    file_sweep_reach(&w->sweep, bytes_of(item->key.data, len));
    if (!bytes_eq(bucket, w->key_bucket))
        return;
    if (w->f->wants_hash)
        file_hash_add(&w->f->hash, item);
    w->pending_bytes += len;
    if (w->pending_bytes >= IMPORT_BYTES) {
        kv_rehearsal_advance(w->f->restored, w->pending_bytes);
        w->pending_bytes = 0;
    }
}

/* `fd` and `name` are for file_sweep_init. */
static int check(struct backup_file *f, int fd, const char *name, char **ret_why)
{
    struct walk w = {.f = f, .key_bucket = bytes_str(etcd_bucket_names[ETCD_KEY])};
    const struct kv_import_result *result;
    CLEANUP(freep) char *why = NULL;
    uint8_t digest[SHA256_BYTES];
    int r;

    f->restored = kv_rehearsal_new(&f->file);
    file_sweep_init(&w.sweep, f->file.image, fd, name);
    r = snapshot_file_status_each(&f->file, on_item, &w, &f->status, &why);
    file_sweep_end(&w.sweep, digest);
    if (f->file.has_hash && snapshot_file_compare_hash(&f->file, digest, ret_why) != 0)
        return -EBADMSG;
    if (r != 0 || kv_rehearsal_finish(f->restored, &why) != 0) {
        *ret_why = TAKE(why);
        return -EBADMSG;
    }
    result = kv_rehearsal_result(f->restored);
    f->revision = result->revision;
    f->compact_revision = result->compact_revision;
    f->key_count = result->key_count;
    return 0;
}

int backup_file_open_input(const char *input, struct snapshot_file *ret, char **ret_why)
{
    CLEANUP(plain_file_close) struct plain_file plain = {0};
    struct io_error e;

    if (plain_file_open(input, NULL, &plain, &e) == 0)
        return snapshot_file_open(plain.path, ret, ret_why);
    *ret_why = xstrdup(e.text);
    return e.code == IO_CORRUPT ? -EBADMSG : -EIO;
}

int backup_file_open(struct backup_file *f, const char *path, char **ret_why)
{
    CLEANUP(freep) char *why = NULL;
    CLEANUP(closep) int fd = -1;
    int r = snapshot_file_map(path, &f->file, ret_why);

    if (r < 0)
        return r;
    if (!f->file.has_hash || snapshot_file_find_db(&f->file, &why) != 0) {
        if (snapshot_file_verify_hash(&f->file, ret_why) == 0)
            *ret_why = TAKE(why);
        return -EBADMSG;
    }
    fd = open(path, O_RDONLY | O_CLOEXEC);
    return check(f, fd, f->wants_hash ? "the snapshot" : basename(path), ret_why);
}

int backup_file_check(struct backup_file *f, char **ret_why)
{
    return check(f, -1, "the snapshot", ret_why);
}

void backup_file_close(struct backup_file *f)
{
    file_hash_fini(&f->hash);
    kv_rehearsal_free(f->restored);
    snapshot_file_close(&f->file);
    *f = (struct backup_file){0};
}
