/* The file holds the index, the end of the log, the host's boot time or 0, and their CRC-32C. */
#include "raftd/state/served.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

enum { CHECKED_BYTES = 24, BOOT_TOLERANCE_MS = 1000 };

/* The units hide the boot ID. A step of the clock changes this too, which only voids the file. */
static uint64_t boot_time_ms(void)
{
    struct timespec real, up;

    clock_gettime(CLOCK_REALTIME, &real);
    clock_gettime(CLOCK_BOOTTIME, &up);
    return (uint64_t)((real.tv_sec - up.tv_sec) * 1000 + (real.tv_nsec - up.tv_nsec) / 1000000);
}

/* The file counts only for the log that it was written with. */
static uint64_t decode(struct bytes file, uint64_t last_index)
{
    struct wire_reader r = wire_reader(file);
    uint64_t index = wire_get_u64(&r), log_end = wire_get_u64(&r), boot_ms = wire_get_u64(&r);
    uint32_t crc = wire_get_u32(&r);

    if (wire_reader_done(&r) != 0 || crc != crc32c(0, file.data, CHECKED_BYTES) ||
        log_end != last_index ||
        (boot_ms != 0 && llabs((long long)(boot_ms - boot_time_ms())) > BOOT_TOLERANCE_MS))
        return last_index;
    return MIN(index, last_index);
}

int served_open(struct served *s, const char *member_dir, uint64_t last_index, bool sync)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT;

    *s = (struct served){.path = xasprintf("%s/" DATA_SERVED, member_dir), .index = last_index};
    if (small_file_read(s->path, &file) == 0)
        s->index = decode(buf_bytes(&file), last_index);
    if (unlink(s->path) != 0)
        return errno == ENOENT ? 0 : -errno;
    return sync ? tree_sync(member_dir) : 0;
}

void served_fini(struct served *s)
{
    free(s->path);
}

void served_note(struct served *s, uint64_t index)
{
    s->index = MAX(s->index, index);
}

void served_write(struct served *s, uint64_t last_index, bool is_final)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    int e;

    if (s->index >= last_index || (s->is_written && !is_final))
        return;
    wire_put_u64(&b, s->index);
    wire_put_u64(&b, last_index);
    wire_put_u64(&b, is_final ? 0 : boot_time_ms());
    wire_put_u32(&b, crc32c(0, b.data, CHECKED_BYTES));
    s->is_written = true;
    e = atomic_file_write(s->path, buf_bytes(&b), 0600, is_final);
    if (e != 0)
        log_warn("cannot write %s: %s; after a restart this member will need a quorum to serve",
                 s->path, strerror(-e));
}

int served_withdraw(struct served *s)
{
    if (!s->is_written)
        return 0;
    s->is_written = false;
    return unlink(s->path) == 0 || errno == ENOENT ? 0 : -errno;
}
