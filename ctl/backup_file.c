/* The checks, in the order of a restore: SHA-256, bbolt's structure, then the contents. */
#include "ctl/backup_file.h"

#include <errno.h>

#include "lib/stream/plain_file.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv_import.h"
#include "stored/kv/kv_rehearsal.h"

static int check_contents(struct backup_file *f, char **ret_why)
{
    const struct kv_import_result *result;

    if (snapshot_file_status(&f->file, &f->status, ret_why) != 0 ||
        kv_rehearsal_new(&f->file, &f->restored, ret_why) != 0)
        return -EBADMSG;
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
    int r = snapshot_file_map(path, &f->file, ret_why);

    if (r < 0)
        return r;
    if (snapshot_file_verify_hash(&f->file, ret_why) != 0 ||
        snapshot_file_find_db(&f->file, ret_why) != 0)
        return -EBADMSG;
    return check_contents(f, ret_why);
}

int backup_file_check(struct backup_file *f, char **ret_why)
{
    if (f->file.has_hash && snapshot_file_verify_hash(&f->file, ret_why) != 0)
        return -EBADMSG;
    return check_contents(f, ret_why);
}

void backup_file_close(struct backup_file *f)
{
    kv_rehearsal_free(f->restored);
    snapshot_file_close(&f->file);
    *f = (struct backup_file){0};
}
