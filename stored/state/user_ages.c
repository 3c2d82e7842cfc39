/*
 * The file is a sequence of records: the auth revision, a name, a digest of that user's password hash,
 * and its added_revision, which is 0 if there is no such user. It begins with a record for each user,
 * and each later revision appends one. The last record of a name counts, so a file that was cut
 * anywhere is merely outdated.
 */
#include "stored/state/user_ages.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/daemon/run_files.h"
#include "lib/log/log.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/macros.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/auth_store/auth_store.h"

enum {
    APPENDED_BYTES_MIN =
        4096,                 /* A small file may grow by this much, and a larger one may double. */
    FILE_BYTES_MAX = 1 << 30, /* millions of users */
};

struct record {
    uint64_t digest, added_revision;
};

static uint64_t digest_of(const struct auth_user *user)
{
    return XXH3_64bits(user->password.data, user->password.len);
}

/* `user` is NULL if nobody has that name. */
static void put_record(struct buf *b, const struct auth_store *a, struct bytes name,
                       const struct auth_user *user)
{
    wire_put_u64(b, a->revision);
    wire_put_bytes(b, name);
    wire_put_u64(b, user != NULL ? digest_of(user) : 0);
    wire_put_u64(b, user != NULL ? user->added_revision : 0);
}

/* Returns false if the file has to be rewritten. */
static bool append(struct user_ages *ages, const struct auth_store *a, const char *path,
                   struct bytes name)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    CLEANUP(closep) int fd = -1;

    put_record(&b, a, name, auth_store_user(a, name));
    if (b.len > ages->room_bytes)
        return false;
    ages->room_bytes -= b.len;
    fd = open(path, O_WRONLY | O_APPEND | O_CLOEXEC);
    return fd >= 0 && file_write_all(fd, buf_bytes(&b)) == 0;
}

static int rewrite(struct user_ages *ages, const struct auth_store *a, const char *path)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    for (size_t i = 0; i < a->user_count; i++)
        put_record(&b, a, buf_bytes(&a->users[i].name), &a->users[i]);
    ages->room_bytes = MAX(b.len, (size_t)APPENDED_BYTES_MIN);
    return atomic_file_write(path, buf_bytes(&b), 0600, false);
}

void user_ages_save(struct user_ages *ages, const struct auth_store *a, const char *run_dir,
                    struct bytes name)
{
    CLEANUP(freep) char *path = xasprintf("%s/" RUN_USER_AGES, run_dir);
    bool is_next = ages->revision != 0 && a->revision == ages->revision + 1 && name.len > 0;
    int r;

    if (ages->revision == a->revision)
        return;
    ages->revision = 0;
    if (a->user_count == 0) /* A keyspace that awaits its repair must not erase the file. */
        return;
    r = is_next && append(ages, a, path, name) ? 0 : rewrite(ages, a, path);
    if (r == 0)
        ages->revision = a->revision;
    else
        log_warn("cannot write %s: %s; a restart of stored or a snapshot may cancel watches", path,
                 strerror(-r));
}

/* Stores the last record of each user at the user's position. Returns the file's auth revision. */
static uint64_t read_records(const struct auth_store *a, struct bytes file, struct record *records)
{
    struct wire_reader r = wire_reader(file);
    uint64_t last = 0;

    while (r.pos < r.end) {
        uint64_t revision = wire_get_u64(&r);
        const struct auth_user *user = auth_store_user(a, wire_get_bytes(&r));
        uint64_t digest = wire_get_u64(&r), added_revision = wire_get_u64(&r);

        if (r.bad)
            break;
        last = revision;
        if (user != NULL)
            records[user - a->users] = (struct record){digest, added_revision};
    }
    return last;
}

/* Hashes are salted, so an equal one is the same user's. Another one may also be a new password, which
 * is certain only if the table has changed too little for a deletion and an addition. */
void user_ages_load(const struct auth_store *a, const char *run_dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/" RUN_USER_AGES, run_dir);
    CLEANUP(freep) struct record *records = xcalloc(a->user_count + 1, sizeof(*records));
    CLEANUP(buf_fini) struct buf file = BUF_INIT;
    uint64_t revision = 0;

    if (small_file_read_up_to(path, FILE_BYTES_MAX, &file) == 0 && file.len > 0)
        revision = read_records(a, buf_bytes(&file), records);
    for (size_t i = 0; i < a->user_count; i++) {
        struct auth_user *user = &a->users[i];
        bool is_same = records[i].added_revision != 0 &&
                       (records[i].digest == digest_of(user) || a->revision == revision + 1);

        if (user->added_revision == 0) /* One whose addition was replayed has it already. */
            user->added_revision =
                is_same ? MIN(records[i].added_revision, a->revision) : a->revision;
    }
}
