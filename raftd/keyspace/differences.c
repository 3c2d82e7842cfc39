/* Reads and writes member/differs: a version, the index of each kind of difference, and a CRC-32C. */
#include "raftd/keyspace/differences.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/datadir/uncompared.h"
#include "lib/log/log.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/buf.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/advice.h"

enum { FILE_VERSION = 1 };

struct differences {
    char *path;
    bool sync, has_failed;
    uint64_t indexes[DIFFERENCE_KINDS];
    unsigned int refused_kinds; /* 1 << kind, for each that makes the member refuse requests */
};

static int decode(struct differences *d, struct bytes in)
{
    struct wire_reader r = wire_reader(in);
    uint32_t version = wire_get_u32(&r), crc;

    for (size_t i = 0; i < DIFFERENCE_KINDS; i++)
        d->indexes[i] = wire_get_u64(&r);
    crc = wire_get_u32(&r);
    if (wire_reader_done(&r) != 0 || version != FILE_VERSION ||
        crc != crc32c(0, in.data, in.len - sizeof(crc)))
        return -EBADMSG;
    return 0;
}

static void save(struct differences *d)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    int e;

    wire_put_u32(&b, FILE_VERSION);
    for (size_t i = 0; i < DIFFERENCE_KINDS; i++)
        wire_put_u64(&b, d->indexes[i]);
    wire_put_u32(&b, crc32c(0, b.data, b.len));
    if (differences_exist(d))
        e = atomic_file_write(d->path, buf_bytes(&b), 0600, d->sync);
    else /* If a crash of the host brings the file back, the members only compare again. */
        e = unlink(d->path) == 0 || errno == ENOENT ? 0 : -errno;
    /* A full disk still takes an empty file, which the next start reads as every kind. */
    if (e != 0 && differences_exist(d))
        (void)atomic_file_write(d->path, BYTES_EMPTY, 0600, d->sync && !d->has_failed);
    if (e != 0 && !d->has_failed)
        log_error("cannot update %s, and will try again: %s", d->path, strerror(-e));
    d->has_failed = e != 0;
}

struct differences *differences_new(const char *member_dir, bool sync)
{
    struct differences *d = xmalloc(sizeof(*d));
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    int e;

    *d = (struct differences){.path = xasprintf("%s/" DATA_DIFFERS, member_dir), .sync = sync};
    e = small_file_read(d->path, &b);
    if (e == 0)
        e = decode(d, buf_bytes(&b));
    if (e != 0 && e != -ENOENT) {
        log_warn("all hashes are compared again, because %s cannot be read: %s", d->path,
                 e == -EBADMSG ? "it is empty or corrupt" : strerror(-e));
        for (size_t i = 0; i < DIFFERENCE_KINDS; i++)
            d->indexes[i] = 1;
    }
    for (enum difference_kind kind = 0; kind < DIFFERENCE_KINDS; kind++)
        if (d->indexes[kind] != 0)
            differences_refuse(d, kind);
    return d;
}

void differences_free(struct differences *d)
{
    if (d != NULL)
        free(d->path);
    free(d);
}

void differences_note(struct differences *d, enum difference_kind kind, uint64_t index)
{
    if (index <= d->indexes[kind])
        return;
    d->indexes[kind] = index;
    save(d);
}

void differences_refuse(struct differences *d, enum difference_kind kind)
{
    assert(d->indexes[kind] != 0);
    if (d->refused_kinds == 0)
        log_error(
            "this member's keyspace was found to differ from another's, so it refuses linearizable reads and writes until a majority of the voters agrees with it or its keyspace is replaced. Start any missing members. If that decides nothing, stop all members, start the member whose data is right with force-new-cluster, disarm the alarm, and replace the others%s",
            RAFTD_ADVICE_POD_CHOOSE);
    d->refused_kinds |= 1U << kind;
}

void differences_settle(struct differences *d, enum difference_kind kind, uint64_t index)
{
    if (d->indexes[kind] == 0 || index < d->indexes[kind])
        return;
    d->indexes[kind] = 0;
    save(d);
    if (d->refused_kinds == 1U << kind)
        log_info("the difference between the keyspaces is settled for this member");
    d->refused_kinds &= ~(1U << kind);
}

void differences_settle_all(struct differences *d, uint64_t index)
{
    for (enum difference_kind kind = 0; kind < DIFFERENCE_KINDS; kind++)
        differences_settle(d, kind, index);
}

void differences_retry(struct differences *d)
{
    if (d->has_failed)
        save(d);
}

uint64_t differences_index(const struct differences *d, enum difference_kind kind)
{
    return d->indexes[kind];
}

bool differences_forbid_reads(const struct differences *d)
{
    return d->refused_kinds != 0;
}

bool differences_exist(const struct differences *d)
{
    for (size_t i = 0; i < DIFFERENCE_KINDS; i++)
        if (d->indexes[i] != 0)
            return true;
    return false;
}
