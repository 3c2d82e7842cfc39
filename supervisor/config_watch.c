/* See config_watch.h. */
#include "supervisor/config_watch.h"

#include "lib/util/macros.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/fs/small_file.h"

enum { FILE_BYTES_MAX = 2 << 20 }; /* more than the settings accept */

bool config_watch_poll(struct config_watch *w, const char *path)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    uint64_t before = w->seen;

    /* The reload reports a file that cannot be read. */
    w->seen =
        small_file_read_up_to(path, FILE_BYTES_MAX, &text) == 0 ? sha256_u64(buf_bytes(&text)) : 1;
    if (w->seen != before || w->seen == w->loaded)
        return false;
    w->loaded = w->seen;
    return true;
}
