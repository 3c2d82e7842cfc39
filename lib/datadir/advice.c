/* The shell command that sets a member's files aside; layout.h declares it. */
#include <stdlib.h>
#include "lib/datadir/layout.h"
#include "lib/util/cluster/advice.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

char *advice_set_aside(const char *data_dir, const char *wal_dir)
{
    CLEANUP(freep) char *data = advice_path(data_dir);
    CLEANUP(freep) char *wal = *wal_dir != '\0' ? advice_path(wal_dir) : xstrdup("");

    return xasprintf("conclave reset --data-dir=%s%s%s", data, *wal != '\0' ? " --wal-dir=" : "",
                     wal);
}
