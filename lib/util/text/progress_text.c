/* See progress_text.h. */
#include "lib/util/text/progress_text.h"

#include <inttypes.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { MIB = 1 << 20, GIB = 1 << 30 };

char *size_text(int64_t bytes)
{
    if (bytes < MIB)
        return xasprintf("%.1f KiB", (double)bytes / 1024);
    return bytes >= GIB ? xasprintf("%.1f GiB", (double)bytes / GIB)
                        : xasprintf("%.1f MiB", (double)bytes / MIB);
}

char *progress_text(uint64_t bytes, uint64_t total, uint64_t remaining_s)
{
    CLEANUP(freep) char *done = size_text((int64_t)bytes), *all = size_text((int64_t)total);
    uint64_t unit = remaining_s < 120 ? 1 : remaining_s < 7200 ? 60 : 3600;

    if (total == 0)
        return xasprintf("%s so far", done);
    if (remaining_s == 0)
        return xasprintf("%s of %s", done, all);
    return xasprintf("%s of %s, about %" PRIu64 " %s left", done, all,
                     (remaining_s + unit / 2) / unit,
                     unit == 1    ? "s"
                     : unit == 60 ? "min"
                                  : "h");
}
