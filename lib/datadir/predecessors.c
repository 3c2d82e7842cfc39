/* The file is the list as it is in memory. A damaged random number names no process. */
#include "lib/datadir/predecessors.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>
#include "lib/util/atomic_file.h"
#include "lib/util/macros.h"
#include "lib/util/small_file.h"
#include "lib/util/xmalloc.h"

enum { BRIEF_S = 600 }; /* twice the longest pause of a kubelet between two starts */

void predecessors_read(const char *member_dir, uint64_t last_index, uint64_t supervisor,
                       struct predecessors *ret)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_PREDECESSORS, member_dir);
    CLEANUP(buf_fini) struct buf file = BUF_INIT;

    *ret = (struct predecessors){.supervisor = supervisor};
    if (small_file_read(path, &file) != 0 || file.len == 0)
        return;
    ret->count = MIN(file.len / sizeof(ret->list[0]), ARRAY_LEN(ret->list));
    memcpy(ret->list, file.data, ret->count * sizeof(ret->list[0]));
    predecessors_limit(ret, last_index);
}

bool predecessors_limit(struct predecessors *p, uint64_t index)
{
    bool has_changed = false;

    for (struct predecessor *it = p->list; it < p->list + p->count; it++) {
        if (p->supervisor != 0 && it->supervisor == p->supervisor)
            continue;
        has_changed = has_changed || it->index > index;
        it->index = MIN(it->index, index);
    }
    return has_changed;
}

/* A crash loop must not displace the process before it, which may be the last that was archived. */
static size_t find_least_needed(const struct predecessors *p)
{
    uint64_t shortest_s = BRIEF_S;
    size_t found = p->count - 1;

    for (size_t i = ARRAY_LEN(p->list) / 2; i < p->count; i++) {
        uint64_t lasted_s = (uint64_t)p->list[i - 1].started_s - (uint64_t)p->list[i].started_s;

        if (lasted_s < shortest_s) {
            shortest_s = lasted_s;
            found = i;
        }
    }
    return found;
}

int predecessors_write(const char *member_dir, const struct predecessors *earlier, uint64_t process,
                       bool sync)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_PREDECESSORS, member_dir);
    struct predecessor list[ARRAY_LEN(earlier->list)] = {
        {process, earlier->supervisor, UINT64_MAX, time(NULL)}};
    size_t dropped = earlier->count == ARRAY_LEN(list) ? find_least_needed(earlier) : SIZE_MAX;
    size_t count = 1;

    for (size_t i = 0; i < earlier->count; i++)
        if (i != dropped)
            list[count++] = earlier->list[i];
    return atomic_file_write(path, bytes_of(list, count * sizeof(list[0])), 0600, sync);
}
