/*
 * Follows the chain of records from the oldest segment to the end of the pass. A segment's length
 * is recorded nowhere, so a lost tail shows when the head of the next segment does not continue the
 * chain. No file stays open between steps: a trimmed segment must be able to free its space.
 */
#include "raftd/wal/wal_verify.h"

#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <stdlib.h>
#include "lib/util/xmalloc.h"
#include "raftd/wal/wal_internal.h"

struct wal_verify {
    const struct wal_io *io;
    char *wal_dir;
    uint64_t salt;
    struct wal_segment *segments;
    size_t segment_count;
    uint64_t end_offset; /* in the last segment */

    size_t segment; /* the next record is in this one, at `offset` */
    uint64_t offset;
    uint32_t chain;
    bool has_chain; /* false: the record before is not in the log any more */
    uint64_t bytes;
};

struct wal_verify *wal_verify_new(const struct wal *w, const struct wal_io *io)
{
    struct wal_verify *v = xcalloc(1, sizeof(*v));

    v->io = io;
    v->wal_dir = xstrdup(w->options.wal_dir);
    v->salt = w->salt;
    v->segments = xmemdup(w->segments, w->segment_count * sizeof(*w->segments));
    while (v->segment_count < w->segment_count &&
           w->segments[v->segment_count].sequence <= w->written_sequence)
        v->segment_count++;
    v->end_offset = w->written_offset;
    return v;
}

void wal_verify_free(struct wal_verify *v)
{
    if (v == NULL)
        return;
    free(v->wal_dir);
    free(v->segments);
    free(v);
}

bool wal_verify_skip_trimmed(struct wal_verify *v, const struct wal *w)
{
    size_t before = v->segment;

    while (v->segment < v->segment_count &&
           v->segments[v->segment].sequence < w->segments[0].sequence)
        v->segment++;
    /* A head that does not continue the chain is a finding about the segment before it. */
    if (v->segment == before && !(v->offset == 0 && v->has_chain && v->segment < v->segment_count &&
                                  v->segments[v->segment].sequence == w->segments[0].sequence))
        return false;
    v->offset = 0;
    v->has_chain = false;
    return true;
}

uint64_t wal_verify_index_after(const struct wal_verify *v, const struct wal *w)
{
    for (size_t i = 0; i < w->segment_count; i++)
        if (w->segments[i].sequence > v->segments[v->segment].sequence)
            return w->segments[i].first_index;
    return 0;
}

uint64_t wal_verify_bytes(const struct wal_verify *v)
{
    return v->bytes;
}

/* Moves past one record, or to the next segment. -EBADMSG sets *ret_why. */
static int verify_record(struct wal_verify *v, struct wal_cursor *cursor, const char **ret_why)
{
    bool is_head = v->offset == 0, is_last = v->segment + 1 == v->segment_count;
    uint32_t seed = wal_crc_seed(is_head ? 0 : v->salt, v->segments[v->segment].sequence);
    struct wal_record rec;
    int found = wal_cursor_record(cursor, seed, v->offset, &rec);

    if (found < 0)
        return found;
    if (found == WAL_FOUND_NOTHING && !is_head && !is_last) {
        v->segment++;
        v->offset = 0;
        return 0;
    }
    if (found != WAL_FOUND_RECORD) {
        *ret_why = found == WAL_FOUND_NOTHING ? "a record is missing" : "checksum mismatch";
        return -EBADMSG;
    }
    if (v->has_chain && rec.header.prev != v->chain) {
        *ret_why = is_head ? "records are missing between this segment and the one before"
                           : "the record does not continue the chain";
        return -EBADMSG;
    }
    v->bytes += rec.end - v->offset;
    v->offset = rec.end;
    v->chain = rec.header.crc;
    v->has_chain = true;
    if (is_last && v->offset >= v->end_offset)
        v->segment++;
    return 0;
}

int wal_verify_step(struct wal_verify *v, uint64_t bytes, struct wal_error *err)
{
    struct wal_cursor cursor = {.file = -1};
    char path[PATH_MAX], name[WAL_NAME_MAX];
    size_t segment = v->segment;
    uint64_t goal = v->bytes + bytes;
    const char *why = NULL;
    int r;

    if (segment == v->segment_count)
        return 0;
    wal_segment_name(name, v->segments[segment].sequence, v->segments[segment].first_index);
    r = wal_path(path, v->wal_dir, name);
    if (r == 0)
        r = wal_cursor_open(&cursor, v->io, path);
    while (r == 0 && v->segment == segment && v->bytes < goal)
        r = verify_record(v, &cursor, &why);
    wal_cursor_close(&cursor);
    if (r == 0)
        return v->segment < v->segment_count;
    wal_error_set(err, "%s/%s: offset %" PRIu64 ": %s", v->wal_dir, name, v->offset,
                  why != NULL ? why : strerror(-r));
    /* File systems report a bad sector or checksum as EIO, and bad metadata as EUCLEAN. */
    return r == -ENOENT || r == -EIO || r == -EUCLEAN ? -EBADMSG : r;
}
