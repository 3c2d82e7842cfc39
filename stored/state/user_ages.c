/* The file has the auth revision, and for each user the name, a digest of the password hash, and
 * added_revision. */
#include "stored/state/user_ages.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/daemon/run_files.h"
#include "lib/log/log.h"
#include "lib/util/atomic_file.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/auth_store/auth_store.h"

static uint64_t digest_of(const struct auth_user *user)
{
    return XXH3_64bits(user->password.data, user->password.len);
}

void user_ages_save(const struct auth_store *a, const char *run_dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/" RUN_USER_AGES, run_dir);
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    int r;

    if (a->user_count == 0) /* A keyspace that awaits its repair must not erase the file. */
        return;
    wire_put_u64(&b, a->revision);
    for (size_t i = 0; i < a->user_count; i++) {
        wire_put_bytes(&b, buf_bytes(&a->users[i].name));
        wire_put_u64(&b, digest_of(&a->users[i]));
        wire_put_u64(&b, a->users[i].added_revision);
    }
    r = atomic_file_write(path, buf_bytes(&b), 0600, false);
    if (r < 0)
        log_warn("cannot write %s: %s; a restart of stored or a snapshot may cancel watches", path,
                 strerror(-r));
}

/* Leaves `out` empty after an error. */
static void read_file(const char *path, struct buf *out)
{
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);
    struct stat st;

    if (fd >= 0 && fstat(fd, &st) == 0 && st.st_size > 0 &&
        read(fd, buf_reserve(out, (size_t)st.st_size), (size_t)st.st_size) == st.st_size)
        out->len = (size_t)st.st_size;
}

/* Hashes are salted, so an equal one is the same user's. Another one may also be a new password, which
 * is certain only if the table has changed too little for a deletion and an addition. */
static void recall(const struct auth_store *a, struct bytes file)
{
    struct wire_reader r = wire_reader(file);
    uint64_t revision = wire_get_u64(&r);

    while (!r.bad && r.pos < r.end) {
        struct auth_user *user = auth_store_user(a, wire_get_bytes(&r));
        uint64_t digest = wire_get_u64(&r), added = wire_get_u64(&r);

        if (!r.bad && user != NULL && user->added_revision == 0 &&
            (digest == digest_of(user) || a->revision == revision + 1))
            user->added_revision = MIN(added, a->revision);
    }
}

/* A user whose addition was replayed has its revision already. */
void user_ages_load(const struct auth_store *a, const char *run_dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/" RUN_USER_AGES, run_dir);
    CLEANUP(buf_fini) struct buf file = BUF_INIT;

    read_file(path, &file);
    if (file.len > 0)
        recall(a, buf_bytes(&file));
    for (size_t i = 0; i < a->user_count; i++)
        if (a->users[i].added_revision == 0)
            a->users[i].added_revision = a->revision;
}
