/* The file is the list as it is in memory. A damaged random number names no process. */
#include "lib/datadir/predecessors.h"

#include <stdlib.h>
#include <string.h>
#include "lib/util/atomic_file.h"
#include "lib/util/macros.h"
#include "lib/util/small_file.h"
#include "lib/util/xmalloc.h"

void predecessors_read(const char *member_dir, struct predecessors *ret)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_PREDECESSORS, member_dir);
    CLEANUP(buf_fini) struct buf file = BUF_INIT;

    *ret = (struct predecessors){0};
    if (small_file_read(path, &file) != 0 || file.len == 0)
        return;
    ret->count = MIN(file.len / sizeof(ret->list[0]), ARRAY_LEN(ret->list));
    memcpy(ret->list, file.data, ret->count * sizeof(ret->list[0]));
}

int predecessors_write(const char *member_dir, const struct predecessors *earlier,
                       struct predecessor newest)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_PREDECESSORS, member_dir);
    struct predecessor list[ARRAY_LEN(earlier->list)] = {newest};
    size_t kept = MIN(earlier->count, ARRAY_LEN(list) - 1);

    memcpy(&list[1], earlier->list, kept * sizeof(newest));
    return atomic_file_write(path, bytes_of(list, (1 + kept) * sizeof(newest)), 0600, false);
}
