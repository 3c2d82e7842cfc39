/* Each reader has one loaded range of entries, and at most one piece in flight that continues it. */
#include "raftd/consensus/read_ahead.h"

#include <stdlib.h>
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/core/raft.h"
#include "raftd/wal/wal.h"

enum {
    RECENT_BYTES = 8 << 20, /* A follower that is a little behind does not wait for a worker. */
    PIECE_BYTES = 2 << 20,
};

struct reader {
    uint64_t id;
    uint64_t from, end; /* the loaded entries */
    struct piece *piece;
    bool waits;
};

struct piece {
    struct read_ahead *owner; /* NULL: nobody needs it any more */
    struct reader *reader;
    uint64_t from;
    struct wal_extent extent; /* The worker uses only this. */
};

struct read_ahead {
    struct read_ahead_args args;
    struct reader readers[RAFT_MEMBERS_MAX];
    size_t next_reader;
};

struct read_ahead *read_ahead_new(const struct read_ahead_args *args)
{
    struct read_ahead *a = xcalloc(1, sizeof(*a));

    a->args = *args;
    return a;
}

void read_ahead_free(struct read_ahead *a)
{
    if (a == NULL)
        return;
    for (size_t i = 0; i < ARRAY_LEN(a->readers); i++)
        if (a->readers[i].piece != NULL)
            a->readers[i].piece->owner = NULL;
    free(a);
}

static void load_run(void *arg)
{
    const struct piece *piece = arg;

    wal_extent_load(&piece->extent);
}

static void load_done(void *arg)
{
    CLEANUP(freep) struct piece *piece = arg;
    struct reader *r = piece->reader;

    if (piece->owner == NULL)
        return;
    r->piece = NULL;
    if (r->end == piece->from)
        r->end = piece->extent.end_index;
    if (r->waits)
        piece->owner->args.on_loaded(piece->owner->args.user, r->id);
}

static void load(struct read_ahead *a, const struct wal *wal, struct reader *r)
{
    CLEANUP(freep) struct piece *piece = xmalloc(sizeof(*piece));

    *piece = (struct piece){.owner = a, .reader = r, .from = r->end};
    if (wal_find_extent(wal, r->end, PIECE_BYTES, &piece->extent) != 0)
        return;
    r->piece = TAKE(piece);
    loop_submit(a->args.loop,
                &(struct loop_job){.run = load_run, .done = load_done, .arg = r->piece});
}

/* The places of former members are reused. NULL: the next one has a piece in flight. */
static struct reader *reader_of(struct read_ahead *a, uint64_t id)
{
    struct reader *r;

    for (r = a->readers; r != a->readers + ARRAY_LEN(a->readers); r++)
        if (r->id == id && r->end != 0)
            return r;
    r = &a->readers[a->next_reader++ % ARRAY_LEN(a->readers)];
    if (r->piece != NULL)
        return NULL;
    *r = (struct reader){.id = id};
    return r;
}

uint64_t read_ahead_end(struct read_ahead *a, const struct wal *wal, uint64_t reader,
                        uint64_t index)
{
    uint64_t bytes = wal_bytes_from(wal, index);
    struct reader *r = bytes > RECENT_BYTES ? reader_of(a, reader) : NULL;

    if (r == NULL)
        return UINT64_MAX;
    if (index < r->from || index > r->end)
        r->end = index;
    r->from = index;
    if (r->piece == NULL && bytes - wal_bytes_from(wal, r->end) <= PIECE_BYTES)
        load(a, wal, r);
    r->waits = r->end == index && r->piece != NULL;
    return r->end != index || r->waits ? r->end : UINT64_MAX;
}
