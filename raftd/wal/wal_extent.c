/* Where entries lie on the disk, to the distance of the index's points. */
#include "raftd/wal/wal_internal.h"

#include <errno.h>
#include <stdlib.h>
#include "lib/util/xmalloc.h"

uint64_t wal_bytes(const struct wal *w)
{
    return w->segment_count * w->options.segment_bytes;
}

uint64_t wal_bytes_from(const struct wal *w, uint64_t index)
{
    const struct wal_point *p;
    uint64_t end;

    if (index < w->index.first || index > w->index.last)
        return 0;
    p = &w->index.points[wal_index_find(&w->index, index)];
    end = (w->segments[w->segment_count - 1].sequence - p->sequence) * w->options.segment_bytes +
          MIN(w->offset, w->options.segment_bytes);
    return end - MIN(p->offset, w->options.segment_bytes);
}

uint64_t wal_tail_room(const struct wal *w, uint64_t bytes, uint64_t index)
{
    uint64_t segment = w->options.segment_bytes, room = MAX(bytes / segment, (uint64_t)1) * segment;

    if (index < w->index.first || index > w->index.last)
        return room;
    return room - MIN(w->index.points[wal_index_find(&w->index, index)].offset, segment);
}

int wal_find_extent(const struct wal *w, uint64_t index, uint64_t bytes, struct wal_extent *ret)
{
    const struct wal_point *p, *next, *end = w->index.points + w->index.point_count;
    const struct wal_segment *s;
    char name[WAL_NAME_MAX];

    if (index < w->index.first || index > w->index.last)
        return -ENOENT;
    p = &w->index.points[wal_index_find(&w->index, index)];
    for (next = p + 1; next != end && next->sequence == p->sequence; next++)
        if (next->offset - p->offset >= bytes)
            break;
    if (next == end)
        return -ERANGE;
    s = &w->segments[p->sequence - w->segments[0].sequence];
    wal_segment_name(name, s->sequence, s->first_index);
    ret->io = w->options.io;
    ret->offset = p->offset;
    /* A reader's window reaches beyond the entries that it wants. */
    ret->end_offset = next->sequence == p->sequence ? next->offset + WAL_WINDOW_BYTES : UINT64_MAX;
    ret->end_index = next->index;
    return wal_path(ret->path, w->options.wal_dir, name);
}

void wal_extent_load(const struct wal_extent *e)
{
    CLEANUP(freep) void *data = xmalloc(WAL_WINDOW_BYTES);
    int file = e->io->ops->open(e->io->user, e->path);
    size_t len = 0;

    if (file < 0)
        return;
    for (uint64_t at = e->offset; at < e->end_offset; at += len)
        if (e->io->ops->pread(e->io->user, file, data, WAL_WINDOW_BYTES, at, &len) != 0 || len == 0)
            break;
    e->io->ops->close(e->io->user, file);
}
