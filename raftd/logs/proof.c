/* Keeps, compares and passes on the checksums of the entries at which another member's log may end. */
#include "raftd/logs/proof.h"

#include "lib/util/macros.h"

enum { CHECKSUM_BYTES = sizeof(uint32_t) };
#define NEEDED_IS_UNKNOWN UINT64_MAX /* A claim can come before the core has started. */

void proof_fini(struct proof *p)
{
    buf_fini(&p->checksums);
}

/* ---- records ---- */

void proof_record_encode(struct buf *b, const struct proof_record *m)
{
    wire_put_u64(b, m->id);
    wire_put_u64(b, m->through);
    wire_put_u64(b, m->first);
    wire_put_bytes(b, m->checksums);
}

bool proof_record_read(struct wire_reader *r, struct proof_record *ret)
{
    ret->id = wire_get_u64(r);
    ret->through = wire_get_u64(r);
    ret->first = wire_get_u64(r);
    ret->checksums = wire_get_bytes(r);
    return !r->bad;
}

struct proof_record proof_record_find(struct bytes records, raft_id id)
{
    struct wire_reader r = wire_reader(records);
    struct proof_record m;

    while (proof_record_read(&r, &m))
        if (m.id == id)
            return m;
    return (struct proof_record){0};
}

static struct proof_record whole_record(const struct proof *p)
{
    return (struct proof_record){
        .through = p->through, .first = p->first, .checksums = buf_bytes(&p->checksums)};
}

/* The index after the last checksum. */
static raft_index end_of(struct proof_record m)
{
    return m.first + m.checksums.len / CHECKSUM_BYTES;
}

/* Returns the checksums that the record has of the entries from `first` to just before `end`. */
static struct bytes slice(struct proof_record m, raft_index first, raft_index end)
{
    first = MAX(first, m.first);
    end = MIN(end, end_of(m));
    if (first >= end)
        return BYTES_EMPTY;
    return bytes_of(m.checksums.data + (first - m.first) * CHECKSUM_BYTES,
                    (end - first) * CHECKSUM_BYTES);
}

struct proof_record proof_record_of(const struct proof *p, raft_id id, bool with_checksums)
{
    struct proof_record m = whole_record(p);

    m.id = id;
    m.checksums = slice(m, m.first, m.first + (with_checksums ? PROOF_PASSED_ON_MAX : 0));
    return m;
}

/* ---- proving ---- */

void proof_note_entry(struct proof *p, raft_index index, uint32_t checksum)
{
    if (index <= p->through || p->checksums.len >= (size_t)PROOF_CHECKSUMS_MAX * CHECKSUM_BYTES)
        return;
    if (p->checksums.len == 0)
        p->first = index;
    if (index == end_of(whole_record(p)))
        wire_put_u32(&p->checksums, checksum);
}

void proof_note_gap(struct proof *p)
{
    p->is_current = false;
    p->needed = NEEDED_IS_UNKNOWN;
}

static void advance(struct proof *p, raft_index through)
{
    size_t proven_bytes = slice(whole_record(p), 0, through + 1).len;

    p->through = through;
    if (proven_bytes != 0)
        buf_consume(&p->checksums, proven_bytes);
    p->first += proven_bytes / CHECKSUM_BYTES;
}

/* Several entries are compared, because the last one alone may be empty, or a request that is repeated. */
static bool has_entries(const struct proof *p, const struct proof_record *asked)
{
    struct bytes theirs = slice(*asked, p->first, p->claimed + 1);

    return end_of(*asked) == p->claimed + 1 && theirs.len != 0 &&
           bytes_eq(theirs, slice(whole_record(p), asked->first, p->claimed + 1));
}

void proof_check(struct proof *p, bool is_continued, const struct proof_record *asked,
                 raft_index own_commit)
{
    if (p->needed == NEEDED_IS_UNKNOWN)
        p->needed = own_commit;
    p->is_current |= is_continued || p->claimed <= p->through || has_entries(p, asked);
}

bool proof_follow(struct proof *p, raft_index own_commit)
{
    raft_index through = MIN(p->claimed, own_commit);

    if (!p->is_current || through <= p->through)
        return false;
    advance(p, through);
    return true;
}

void proof_inherit(struct proof *p, const struct proof_record *m, const struct proof *giver)
{
    raft_index through = MIN(m->through, giver->through);
    struct proof_record trusted = *m;

    if (!giver->is_current || through < p->through)
        return;
    trusted.checksums = slice(*m, 0, giver->through + 1);
    if (trusted.checksums.len != 0 && (p->checksums.len == 0 || trusted.first < p->first ||
                                       end_of(trusted) > end_of(whole_record(p)))) {
        p->first = trusted.first;
        buf_clear(&p->checksums);
        buf_append_bytes(&p->checksums, trusted.checksums);
    }
    advance(p, through);
}

void proof_withdraw(struct proof *p)
{
    p->through = 0;
    p->is_current = false;
    buf_clear(&p->checksums);
}
