/* The shell commands that move a member's files; layout.h declares them. */
#include <stdlib.h>
#include "lib/datadir/layout.h"
#include "lib/util/cluster/advice.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

/* Returns "" or a command that ends in " && ". Either directory may be a mount point, so only
 * entries move, and they stay on their disk. mktemp keeps a second use from overwriting the first. */
static char *segments_aside(const char *wal_dir)
{
    CLEANUP(freep) char *wal = advice_path(wal_dir);

    if (!wal_dir_has_segments(wal_dir))
        return xstrdup("");
    return xasprintf("mv %s/" DATA_SEGMENTS " \"$(mktemp -d %s/" DATA_SET_ASIDE "XXXXXX)\" && ",
                     wal, wal);
}

char *advice_set_aside(const char *data_dir, const char *wal_dir)
{
    CLEANUP(freep) char *data = advice_path(data_dir);
    CLEANUP(freep) char *wal = *wal_dir != '\0' ? advice_path(wal_dir) : xstrdup("");

    return xasprintf("conclave reset --data-dir=%s%s%s", data, *wal != '\0' ? " --wal-dir=" : "",
                     wal);
}

char *advice_move_wal(const char *from, const char *wal_dir)
{
    CLEANUP(freep) char *source = advice_path(from);
    CLEANUP(freep) char *target = advice_path(wal_dir);
    CLEANUP(freep) char *segments = segments_aside(wal_dir);

    return xasprintf("%smv %s/" DATA_SEGMENTS " %s", segments, source, target);
}
