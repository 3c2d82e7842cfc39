/* See revocation_count.h. */
#include "stored/state/revocation_count.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/daemon/run_files.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

struct revocation_count revocation_count_load(const char *run_dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/" RUN_REVOCATIONS, run_dir);
    CLEANUP(buf_fini) struct buf file = BUF_INIT;
    struct revocation_count count = {.count = loop_clock_ns()};

    if (small_file_read(path, &file) == 0 && file.len == sizeof(count))
        memcpy(&count, file.data, sizeof(count));
    else
        revocation_count_save(run_dir, count);
    return count;
}

void revocation_count_save(const char *run_dir, struct revocation_count count)
{
    CLEANUP(freep) char *path = xasprintf("%s/" RUN_REVOCATIONS, run_dir);
    int r = atomic_file_write(path, bytes_of(&count, sizeof(count)), 0600, false);

    if (r == 0)
        return;
    unlink(path); /* An outdated count could hide a revocation. */
    log_warn("cannot write %s: %s; a restart of stored may end watches", path, strerror(-r));
}
