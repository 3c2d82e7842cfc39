/* The file is the list as it is in memory. A damaged random number names no process. */
#include "lib/datadir/predecessors.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>
#include "lib/util/fs/atomic_file.h"
#include "lib/util/macros.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/xmalloc.h"

enum { BRIEF_S = 600 }; /* twice the longest pause of a kubelet between two starts */

static bool limit(struct predecessors *p, uint64_t index)
{
    bool has_changed = false;

    for (struct predecessor *it = p->list; it < p->list + p->count; it++) {
        if ((p->supervisor != 0 && it->supervisor == p->supervisor) ||
            (p->leader != 0 && it->process == p->leader))
            continue;
        has_changed = has_changed || it->index > index;
        it->index = MIN(it->index, index);
    }
    return has_changed;
}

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
    limit(ret, last_index);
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

/* The next process attributes the whole log to it. */
static void add(struct predecessors *p, uint64_t process, uint64_t supervisor, uint64_t after)
{
    size_t at = 0;

    while (at < p->count && p->list[at].process != process)
        at++;
    if (at == ARRAY_LEN(p->list))
        at = find_least_needed(p);
    p->count += at == p->count;
    memmove(p->list + 1, p->list, at * sizeof(p->list[0]));
    p->list[0] = (struct predecessor){process, supervisor, UINT64_MAX, after, time(NULL)};
}

bool predecessors_follow(struct predecessors *p, uint64_t leader, uint64_t index)
{
    bool is_new = leader != 0 && leader != p->leader;

    p->leader = leader;
    if (is_new)
        add(p, leader, 0, 0);
    return limit(p, index) || is_new;
}

void predecessors_replace(struct predecessors *p, uint64_t leader, uint64_t index)
{
    *p = (struct predecessors){.supervisor = p->supervisor, .after = index};
    predecessors_follow(p, leader, index);
}

int predecessors_write(const char *member_dir, const struct predecessors *earlier, uint64_t process,
                       bool sync)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_PREDECESSORS, member_dir);
    struct predecessors all = *earlier;

    add(&all, process, all.supervisor, all.after);
    return atomic_file_write(path, bytes_of(all.list, all.count * sizeof(all.list[0])), 0600, sync);
}
