/* Makes, encodes and compares the claims that expose a fork. */
#include "raftd/logs/fork_rules.h"

#include <errno.h>
#include <stdlib.h>
#include "lib/proto/entry.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/members/table.h"
#include "raftd/wal/wal.h"

enum {
    SAMPLE_REACH = 8,   /* entries from the end of a term */
    SAMPLE_BYTES = 256, /* An entry begins with the ID of its request. */
};

/* ---- making a claim ---- */

void fork_log_get_status(const struct fork_log *log, struct raft_status *ret)
{
    const struct wal_info *info;

    if (log->raft != NULL) {
        raft_get_status(log->raft, ret);
        return;
    }
    info = wal_info(log->wal);
    *ret = (struct raft_status){.term = info->hard_state.term,
                                .first_index = info->first_index,
                                .last_index = info->last_index,
                                .commit_index = info->hard_state.commit};
}

int fork_log_term(const struct fork_log *log, raft_index index, raft_term *ret)
{
    return log->raft != NULL ? raft_log_term(log->raft, index, ret)
                             : wal_entry_term(log->wal, index, ret);
}

void fork_claim_fini(struct fork_claim *c)
{
    free(c->removed);
    *c = (struct fork_claim){0};
}

/* Each host converts etcd's entries by itself, with its own clock, salts and settings. */
static bool is_from_etcd(struct bytes data)
{
    struct proto_payload payload;

    return proto_payload_decode(data, &payload) == 0 && payload.origin_member == PROTO_ORIGIN_ETCD;
}

uint32_t fork_entry_checksum(raft_term term, struct bytes data)
{
    return crc32c((uint32_t)term, data.data, MIN(data.len, (size_t)SAMPLE_BYTES));
}

/* The data is valid until `chunk` or the core changes. */
static bool read_entry(const struct fork_log *log, raft_index index, struct wal_entries *chunk,
                       raft_term *ret_term, struct bytes *ret_data)
{
    const struct raft_entry *entry = log->raft != NULL ? raft_log_entry(log->raft, index) : NULL;
    struct raft_status status;

    fork_log_get_status(log, &status);
    if (index < status.first_index || fork_log_term(log, index, ret_term) != 0)
        return false;
    if (entry != NULL)
        *ret_data = raft_entry_bytes(entry);
    else if (log->wal != NULL && wal_read_entries(log->wal, index, index, 1, chunk) == 0 &&
             chunk->count != 0 && chunk->entries[0].term == *ret_term)
        *ret_data = chunk->entries[0].data;
    else
        return false;
    return true;
}

/* Returns false for an entry that is empty or cannot be read, and for those that no leader wrote:
 * the entries of term 1, and etcd's. */
static bool take_sample(const struct fork_log *log, raft_index index, struct fork_sample *ret)
{
    CLEANUP(wal_entries_fini) struct wal_entries chunk = WAL_ENTRIES_INIT;
    struct bytes data;
    raft_term term;

    if (!read_entry(log, index, &chunk, &term, &data) || term <= 1 || data.len == 0 ||
        is_from_etcd(data))
        return false;
    *ret = (struct fork_sample){index, fork_entry_checksum(term, data)};
    return true;
}

raft_index fork_log_put_checksums(const struct fork_log *log, raft_index last, struct buf *out)
{
    CLEANUP(wal_entries_fini) struct wal_entries chunk = WAL_ENTRIES_INIT;
    uint32_t checksums[SAMPLE_REACH];
    size_t count = 0;
    struct bytes data;
    raft_term term;

    while (count < SAMPLE_REACH && read_entry(log, last - count, &chunk, &term, &data))
        checksums[count++] = fork_entry_checksum(term, data);
    for (size_t i = count; i > 0; i--)
        wire_put_u32(out, checksums[i - 1]);
    return last + 1 - count;
}

/* The first index in low..high with the term of `high`. */
static raft_index find_first(const struct fork_log *log, raft_index low, raft_index high,
                             raft_term term)
{
    while (low < high) {
        raft_index middle = low + (high - low) / 2;
        raft_term there;

        if (fork_log_term(log, middle, &there) == 0 && there == term)
            high = middle;
        else
            low = middle + 1;
    }
    return high;
}

static const struct fork_term *find_term(const struct fork_claim *c, raft_term term)
{
    for (const struct fork_term *t = c->terms; t != c->terms + c->term_count; t++)
        if (t->term == term)
            return t;
    return NULL;
}

static raft_index end_of_term(const struct fork_claim *c, const struct fork_term *t)
{
    return t == c->terms ? c->last : t[-1].first - 1;
}

static void sample_term(struct fork_term *t, raft_index end, const struct fork_log *log,
                        const struct fork_claim *earlier)
{
    const struct fork_term *known = find_term(earlier, t->term);

    if (known != NULL && end_of_term(earlier, known) == end) {
        t->sample = known->sample;
        return;
    }
    for (raft_index index = end; index >= t->first && end - index < SAMPLE_REACH; index--)
        if (take_sample(log, index, &t->sample))
            return;
}

void fork_claim_set_log(struct fork_claim *c, const struct fork_log *log, raft_term committed_by,
                        const struct fork_claim *earlier)
{
    struct raft_status status;
    raft_index oldest, end;
    raft_term term;

    fork_log_get_status(log, &status);
    c->last = end = status.last_index;
    c->commit = status.commit_index;
    c->committed_by = committed_by;
    oldest = MAX(status.first_index - 1, (raft_index)1);
    while (c->term_count < FORK_TERMS_MAX && end >= oldest && fork_log_term(log, end, &term) == 0) {
        struct fork_term *t = &c->terms[c->term_count++];

        *t = (struct fork_term){.first = find_first(log, oldest, end, term), .term = term};
        sample_term(t, end, log, earlier);
        end = t->first - 1;
    }
}

void fork_claim_set_applied(struct fork_claim *c, raft_index index, raft_term term)
{
    c->last = c->commit = index;
    c->committed_by = UINT64_MAX; /* Only the log knew. */
    if (index != 0)
        c->terms[c->term_count++] = (struct fork_term){.first = index, .term = term};
}

static int compare_ids(const void *a, const void *b)
{
    const raft_id *x = a, *y = b;

    return (*x > *y) - (*x < *y);
}

void fork_claim_set_table(struct fork_claim *c, const struct raftd_members *members,
                          raft_index from, raft_index to)
{
    c->table_from = from;
    c->table_to = to;
    c->removed = xcalloc(members->count + 1, sizeof(*c->removed));
    for (size_t i = 0; i < members->count; i++)
        if (members->list[i].removed)
            c->removed[c->removed_count++] = members->list[i].id;
    qsort(c->removed, c->removed_count, sizeof(*c->removed), compare_ids);
}

/* ---- as bytes ---- */

void fork_claim_encode(struct buf *b, const struct fork_claim *c)
{
    wire_put_u64(b, c->last);
    wire_put_u64(b, c->commit);
    wire_put_u64(b, c->committed_by);
    wire_put_u64(b, c->table_from);
    wire_put_u64(b, c->table_to);
    wire_put_u8(b, (uint8_t)c->term_count);
    for (size_t i = 0; i < c->term_count; i++) {
        wire_put_u64(b, c->terms[i].first);
        wire_put_u64(b, c->terms[i].term);
        wire_put_u64(b, c->terms[i].sample.index);
        wire_put_u32(b, c->terms[i].sample.checksum);
    }
    for (size_t i = 0; i < c->removed_count; i++)
        wire_put_u64(b, c->removed[i]);
}

int fork_claim_decode(struct bytes in, struct fork_claim *ret)
{
    struct wire_reader r = wire_reader(in);

    *ret = (struct fork_claim){0};
    ret->last = wire_get_u64(&r);
    ret->commit = wire_get_u64(&r);
    ret->committed_by = wire_get_u64(&r);
    ret->table_from = wire_get_u64(&r);
    ret->table_to = wire_get_u64(&r);
    ret->term_count = wire_get_u8(&r);
    if (ret->term_count > FORK_TERMS_MAX)
        return -EBADMSG;
    for (size_t i = 0; i < ret->term_count; i++) {
        ret->terms[i].first = wire_get_u64(&r);
        ret->terms[i].term = wire_get_u64(&r);
        ret->terms[i].sample.index = wire_get_u64(&r);
        ret->terms[i].sample.checksum = wire_get_u32(&r);
    }
    if (r.bad)
        return -EBADMSG;
    ret->removed_count = (size_t)(r.end - r.pos) / sizeof(raft_id);
    ret->removed = xcalloc(ret->removed_count + 1, sizeof(*ret->removed));
    for (size_t i = 0; i < ret->removed_count; i++) {
        ret->removed[i] = wire_get_u64(&r);
        if (i != 0 && ret->removed[i] <= ret->removed[i - 1])
            return -EBADMSG;
    }
    return wire_reader_done(&r);
}

/* ---- comparing ---- */

bool fork_claim_has_removed(const struct fork_claim *c, raft_id id)
{
    return c->removed_count != 0 &&
           bsearch(&id, c->removed, c->removed_count, sizeof(id), compare_ids) != NULL;
}

bool fork_lacks_a_removal(const struct fork_claim *c, const struct fork_claim *of)
{
    for (size_t i = 0; i < of->removed_count; i++)
        if (!fork_claim_has_removed(c, of->removed[i]))
            return true;
    return false;
}

/* Terms only grow along the committed log. Its term at `index` is at most the result. */
static raft_term committed_term_bound(const struct fork_claim *c, raft_index index)
{
    raft_term bound = c->committed_by;

    for (const struct fork_term *t = c->terms; t != c->terms + c->term_count; t++)
        if (t->first <= c->commit && index <= end_of_term(c, t))
            bound = t->term;
    return bound;
}

/* An uncommitted entry may be of a later term than the committed one at its index, but only if that
 * one was committed later still: every leader has what earlier terms have committed. */
static bool contradicts_committed(const struct fork_claim *c, const struct fork_claim *of)
{
    if (c->table_to >= of->table_from && fork_lacks_a_removal(c, of))
        return true;
    for (const struct fork_term *t = c->terms; t != c->terms + c->term_count; t++) {
        if (t->first <= of->commit &&
            t->term >
                (t->first <= c->commit ? committed_term_bound(of, t->first) : of->committed_by))
            return true;
    }
    return false;
}

bool fork_contradicts_a_commit(const struct fork_claim *own, const struct fork_claim *theirs)
{
    return contradicts_committed(own, theirs) || contradicts_committed(theirs, own);
}

/* A leader has all entries of its term. */
static bool is_ahead_of_leader(const struct fork_log *log, const struct fork_claim *theirs)
{
    const struct fork_term *t;
    struct raft_status status;

    fork_log_get_status(log, &status);
    t = find_term(theirs, status.term);
    return status.state == RAFT_LEADER && t != NULL && end_of_term(theirs, t) > status.last_index;
}

/* Of two samples of a term, the earlier one is in both logs, so the other's owner compares it. */
static bool samples_differ(const struct fork_log *log, const struct fork_term *own,
                           const struct fork_sample *theirs)
{
    struct fork_sample here = own->sample;

    if (theirs->index < here.index)
        (void)take_sample(log, theirs->index, &here);
    return here.index == theirs->index && here.checksum != theirs->checksum;
}

/* Whether Raft would take both logs for one, at an entry of this term. Otherwise the terms of their
 * committed entries differ. */
static bool can_join(const struct fork_claim *a, const struct fork_term *of_a,
                     const struct fork_claim *b, const struct fork_term *of_b)
{
    raft_index a_end = end_of_term(a, of_a), b_end = end_of_term(b, of_b), end = MIN(a_end, b_end);

    return end >= MAX(of_a->first, of_b->first) && end >= MIN(a->commit, b->commit);
}

/* The oldest term of a claim may have lost entries to a compaction. */
static bool begins_later(const struct fork_claim *c, const struct fork_term *t, raft_index than)
{
    return t + 1 != c->terms + c->term_count && t->first > than;
}

bool fork_has_two_leaders_in_a_term(const struct fork_log *log, const struct fork_claim *own,
                                    const struct fork_claim *theirs)
{
    bool joins = false;

    if (is_ahead_of_leader(log, theirs))
        return true;
    for (const struct fork_term *t = own->terms; t != own->terms + own->term_count; t++) {
        const struct fork_term *same = find_term(theirs, t->term);

        if (same == NULL || (!joins && !can_join(own, t, theirs, same)))
            continue;
        joins = true;
        if (begins_later(own, t, same->first) || begins_later(theirs, same, t->first))
            return true;
        if (same->sample.index >= t->first && t->sample.index >= same->first)
            return samples_differ(log, t, &same->sample);
    }
    return false;
}

/* A claim begins with the last compacted entry, of which only the term is known. */
static raft_index oldest_index(const struct fork_claim *c)
{
    return c->terms[c->term_count - 1].first;
}

bool fork_log_continues(const struct fork_log *log, const struct fork_claim *theirs)
{
    struct raft_status status;
    raft_term term;

    if (theirs->term_count == 0 || theirs->terms[0].term <= 1)
        return true; /* No leader has written to that log. */
    fork_log_get_status(log, &status);
    return theirs->last >= status.first_index && theirs->last > oldest_index(theirs) &&
           fork_log_term(log, theirs->last, &term) == 0 && term == theirs->terms[0].term;
}

raft_index fork_find_blind_join(const struct fork_claim *own, const struct fork_claim *theirs)
{
    for (const struct fork_term *t = own->terms; t != own->terms + own->term_count; t++) {
        const struct fork_term *same = find_term(theirs, t->term);
        raft_index end;

        if (same == NULL || t->term <= 1)
            continue;
        end = MIN(end_of_term(own, t), end_of_term(theirs, same));
        return end == MAX(oldest_index(own), oldest_index(theirs)) ? end : 0;
    }
    return 0;
}

bool fork_is_possible(raft_id self, const struct raftd_members *own,
                      const struct raftd_members *theirs)
{
    const struct raftd_members none = {0};
    struct raft_conf conf, their_conf;
    bool differs;

    raftd_members_conf(own, &conf);
    raftd_members_conf(theirs, &their_conf);
    differs = conf.voter_count != their_conf.voter_count;
    for (uint32_t i = 0; i < conf.voter_count; i++)
        differs |= !raft_conf_has_voter(&their_conf, conf.voters[i]);
    return differs && raft_conf_has_voter(&conf, self) &&
           raftd_members_has_further_removal(theirs, &none);
}

static bool outranks(const struct fork_claim *c, raft_id self, const struct fork_claim *own)
{
    return fork_lacks_a_removal(own, c) && !fork_lacks_a_removal(c, own) &&
           !fork_claim_has_removed(c, self);
}

/* A fork can remove members too. So one forked peer is not enough: those that outrank this member must be a
 * majority of its own voters that they have not removed. */
bool fork_must_stop(raft_id self, const struct raft_conf *conf, const struct fork_claim *own,
                    const struct fork_peer *forked, size_t count)
{
    for (const struct fork_peer *r = forked; r != forked + count; r++) {
        size_t left = 0, against = 0;

        if (!outranks(r->claim, self, own))
            continue;
        for (uint32_t i = 0; i < conf->voter_count; i++)
            left += !fork_claim_has_removed(r->claim, conf->voters[i]);
        for (const struct fork_peer *s = forked; s != forked + count; s++)
            against += raft_conf_has_voter(conf, s->id) &&
                       !fork_claim_has_removed(r->claim, s->id) && outranks(s->claim, self, own);
        if (2 * against > left)
            return true;
    }
    return false;
}
