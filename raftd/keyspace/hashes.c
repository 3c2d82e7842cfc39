/*
 * Compares chain hashes. Members report at different indexes, so the newest own hashes are kept in
 * a ring, and a hash from ahead waits until this member has come as far.
 */
#include "raftd/keyspace/hashes.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/clock.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/differences.h"
#include "raftd/keyspace/fingerprints.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"

enum { HASH_EVERY_TICKS = 10, HASH_RING = 4096 };

struct peer_hashes {
    uint64_t id, index, hash;
    bool pending, differs, is_copy;
    bool is_outvoted; /* That verdict stands even if the majority's members become copies later. */
    /* The newest index with equal hashes, or if `differs` the first with different ones. */
    uint64_t compared_index;
    uint64_t received_ms, compared_ms; /* when the newest hash came, and the newest compared one */
    struct proto_contents contents;
    struct proto_fingerprint fingerprint;
};

struct hashes {
    struct hashes_args args;
    uint64_t applied_index, chain_hash; /* as stored last reported them */
    bool is_withheld;
    struct proto_contents contents; /* likewise */
    struct proto_fingerprint fingerprint;
    bool fingerprint_is_final;
    uint64_t reference; /* as of the last fingerprints that could be judged */
    bool counts_agree, fingerprint_is_confirmed; /* likewise */
    uint64_t disputed_index;                     /* likewise */
    bool is_copy;
    struct {
        uint64_t index, hash;
    } hashes[HASH_RING];
    uint64_t hash_count; /* ever written to the ring */
    struct peer_hashes peer_hashes[RAFT_MEMBERS_MAX];
    size_t peer_hash_count;
    bool diverged;
    bool hash_agreed; /* with some member, since the start */
    uint64_t hash_tick, hash_mismatches;
};

struct hashes *hashes_new(const struct hashes_args *args)
{
    struct hashes *h = xcalloc(1, sizeof(*h));

    h->args = *args;
    return h;
}

void hashes_free(struct hashes *h)
{
    free(h);
}

/* ---- comparing ---- */

static bool find_hash(const struct hashes *h, uint64_t index, uint64_t *ret_hash)
{
    uint64_t count = MIN(h->hash_count, (uint64_t)HASH_RING);

    for (uint64_t i = 1; i <= count; i++) {
        size_t at = (h->hash_count - i) % HASH_RING;

        if (h->hashes[at].index == index) {
            *ret_hash = h->hashes[at].hash;
            return true;
        }
        if (h->hashes[at].index < index)
            return false;
    }
    return false;
}

/* Returns NULL if that member has reported nothing. */
static const struct peer_hashes *find_peer(const struct hashes *h, uint64_t id)
{
    for (size_t i = 0; i < h->peer_hash_count; i++)
        if (h->peer_hashes[i].id == id)
            return &h->peer_hashes[i];
    return NULL;
}

static bool is_member(const struct hashes *h, uint64_t id)
{
    const struct raftd_member *m = raftd_members_find(h->args.members, id);

    return m != NULL && !m->removed;
}

/* A removed member's hash no longer counts. */
static bool is_different(const struct hashes *h, const struct peer_hashes *p)
{
    return p->differs && is_member(h, p->id);
}

/* A member has diverged if it differs from more than half of the other voters. Of two, both
 * have, because neither can be shown to be right. */
static void judge(struct hashes *h)
{
    size_t differing = 0, others = 0;
    uint64_t since = 0;
    bool diverged;

    for (size_t i = 0; i < h->args.members->count; i++) {
        const struct raftd_member *m = &h->args.members->list[i];

        if (!raftd_member_is_voter(m) || m->id == h->args.self->member_id)
            continue;
        others++;
        differing += hashes_differs_since(h, m->id) != 0;
        since = MAX(since, hashes_differs_since(h, m->id));
    }
    diverged = differing * 2 > others;
    if (diverged) {
        differences_note(h->args.differences, DIFFERENCE_CHAIN, since);
        differences_refuse(h->args.differences, DIFFERENCE_CHAIN);
    }
    if (diverged == h->diverged)
        return;
    h->diverged = diverged;
    if (!diverged) {
        log_info("this member's keyspace equals that of the others again");
        return;
    }
    /* As in etcd, only a member that differs from its start on is ended. */
    if (h->args.self->conf->initial_corrupt_check && !h->hash_agreed)
        daemon_fatal(h->args.self->daemon,
                     "checkInitialHashKV failed: found data inconsistency with peers");
    log_error("this member's keyspace differs from %zu of %zu others: it serves no reads",
              differing, others);
}

/* Copies are in none of the groups. */
struct votes {
    size_t voters, same, different, same_copies;
    uint64_t undecided[RAFT_MEMBERS_MAX]; /* These have come that far, but were not compared yet. */
    size_t undecided_count;
};

/* Chains that differ once differ for ever, so an agreement from before `since` proves nothing. */
static struct votes count_votes(const struct hashes *h, uint64_t since)
{
    struct votes v = {0};

    assert(since != 0);
    for (size_t i = 0; i < h->args.members->count; i++) {
        const struct raftd_member *m = &h->args.members->list[i];
        const struct peer_hashes *p = find_peer(h, m->id);
        bool is_same = m->id == h->args.self->member_id || hashes_chain_agrees(h, m->id, since - 1);

        if (!raftd_member_is_voter(m))
            continue;
        v.voters++;
        if (hashes_is_copy(h, m->id))
            v.same_copies += is_same;
        else if (is_same)
            v.same++;
        else if (p != NULL && p->differs)
            v.different++;
        else if (p != NULL && p->index >= since)
            v.undecided[v.undecided_count++] = m->id;
    }
    return v;
}

/* Notes that this voter differs from another one, or settles that. Learners have no part, so that they
 * cannot stop voters that agree. The agreement of all voters leaves nothing to decide, even with copies. */
static void judge_votes(struct hashes *h)
{
    const struct raftd_members *members = h->args.members;
    uint64_t since = differences_index(h->args.differences, DIFFERENCE_CHAIN);
    bool is_voter = raftd_member_is_voter(raftd_members_find(members, h->args.self->member_id));
    struct votes v;

    for (size_t i = 0; is_voter && i < members->count; i++)
        if (raftd_member_is_voter(&members->list[i]) && !hashes_is_outvoted(h, members->list[i].id))
            since = MAX(since, hashes_differs_since(h, members->list[i].id));
    if (since == 0)
        return;
    v = count_votes(h, since);
    if (v.same * 2 <= v.voters && v.same + v.same_copies != v.voters) {
        differences_note(h->args.differences, DIFFERENCE_CHAIN, since);
        return;
    }
    differences_settle(h->args.differences, DIFFERENCE_CHAIN, h->applied_index);
    for (struct peer_hashes *p = h->peer_hashes; p != h->peer_hashes + h->peer_hash_count; p++)
        p->is_outvoted |= p->differs && p->compared_index <= since;
}

static void compare_hashes(struct hashes *h)
{
    for (size_t i = 0; i < h->peer_hash_count; i++) {
        uint64_t hash;
        bool differs;

        if (!h->peer_hashes[i].pending || h->peer_hashes[i].index > h->applied_index)
            continue;
        h->peer_hashes[i].pending = false;
        if (!find_hash(h, h->peer_hashes[i].index, &hash))
            continue;
        differs = hash != h->peer_hashes[i].hash;
        h->hash_agreed = h->hash_agreed || !differs;
        h->peer_hashes[i].compared_ms = h->peer_hashes[i].received_ms;
        if (!differs || !h->peer_hashes[i].differs)
            h->peer_hashes[i].compared_index = h->peer_hashes[i].index;
        if (differs == h->peer_hashes[i].differs)
            continue;
        h->peer_hashes[i].differs = differs;
        h->peer_hashes[i].is_outvoted = false;
        h->hash_mismatches += differs;
        if (differs)
            log_error("the keyspace at index %" PRIu64 " has chain hash %016" PRIx64
                      ", at member %016" PRIx64 " it has %016" PRIx64,
                      h->peer_hashes[i].index, hash, h->peer_hashes[i].id, h->peer_hashes[i].hash);
        judge(h);
    }
    judge_votes(h);
}

static struct proto_fingerprint fingerprint_of(const struct hashes *h, uint64_t id)
{
    const struct peer_hashes *p = find_peer(h, id);

    if (id == h->args.self->member_id)
        return h->fingerprint;
    return p != NULL ? p->fingerprint : (struct proto_fingerprint){0};
}

/* Returns whether this member is the next to be repaired. */
static bool judge_fingerprints(struct hashes *h)
{
    struct fingerprint_report voters[RAFT_MEMBERS_MAX],
        own = {h->args.self->member_id, h->is_copy, h->fingerprint};
    struct fingerprint_verdict verdict;
    size_t count = 0;

    for (size_t i = 0; i < h->args.members->count && count < ARRAY_LEN(voters); i++) {
        const struct raftd_member *m = &h->args.members->list[i];

        if (raftd_member_is_voter(m))
            voters[count++] = (struct fingerprint_report){m->id, hashes_is_copy(h, m->id),
                                                          fingerprint_of(h, m->id)};
    }
    if (!fingerprints_judge(voters, count, &own, &verdict))
        return false;
    h->reference = verdict.reference;
    h->counts_agree = !verdict.counts_differ;
    h->fingerprint_is_confirmed = verdict.is_confirmed;
    h->disputed_index = verdict.is_disputed ? own.told.index : 0;
    if (verdict.is_confirmed)
        differences_settle(h->args.differences, DIFFERENCE_FINGERPRINT, own.told.index);
    return verdict.is_next;
}

/* ---- exchanging ---- */

/* This runs without stored too, or the leader would wait for a contents hash that never comes. */
static void tell_hashes(struct hashes *h)
{
    struct peer_hash m = {.index = h->applied_index,
                          .chain_hash = h->chain_hash,
                          .contents_index = h->contents.index};

    if (h->applied_index == 0 || h->is_withheld)
        return;
    for (size_t i = 0; i < h->args.members->count; i++) {
        struct buf *b;

        if (h->args.members->list[i].removed ||
            h->args.members->list[i].id == h->args.self->member_id)
            continue;
        b = peers_begin(h->args.peers, h->args.members->list[i].id, PEER_LANE_MAIN, PEER_HASH);
        if (b == NULL)
            continue;
        m.contents_hash = h->contents.hash;
        m.is_copy = h->is_copy;
        m.fingerprint = h->fingerprint;
        peer_hash_encode(b, &m);
        peers_end(h->args.peers);
    }
}

void hashes_withhold(struct hashes *h, bool is_withheld)
{
    h->is_withheld = is_withheld;
}

void hashes_note_chain(struct hashes *h, uint64_t index, uint64_t chain_hash)
{
    size_t at = h->hash_count % HASH_RING;

    h->applied_index = index;
    h->chain_hash = chain_hash;
    if (index == 0)
        return;
    h->hashes[at].index = index;
    h->hashes[at].hash = chain_hash;
    h->hash_count++;
}

void hashes_note_contents(struct hashes *h, const struct proto_contents *m)
{
    h->contents = *m;
    tell_hashes(h);
}

void hashes_note_fingerprint(struct hashes *h, const struct proto_fingerprint *m)
{
    if (h->fingerprint_is_final && m->index != 0)
        return;
    h->fingerprint = *m;
    h->fingerprint_is_final = false;
    judge_fingerprints(h);
    tell_hashes(h);
}

void hashes_note_copy(struct hashes *h, bool is_copy)
{
    h->is_copy = is_copy;
    h->fingerprint_is_confirmed = false;
}

void hashes_announce(struct hashes *h)
{
    tell_hashes(h);
}

/* Returns the position of a member's row, which it adds if necessary. Former members make room for it. */
static size_t place_of(struct hashes *h, uint64_t id)
{
    const struct peer_hashes *p = find_peer(h, id);

    if (p != NULL)
        return (size_t)(p - h->peer_hashes);
    for (size_t i = h->peer_hash_count; i > 0; i--)
        if (!is_member(h, h->peer_hashes[i - 1].id))
            h->peer_hashes[i - 1] = h->peer_hashes[--h->peer_hash_count];
    assert(h->peer_hash_count < ARRAY_LEN(h->peer_hashes));
    h->peer_hashes[h->peer_hash_count] = (struct peer_hashes){.id = id};
    return h->peer_hash_count++;
}

void hashes_on_peer(struct hashes *h, uint64_t from, const struct peer_hash *m)
{
    size_t i;

    if (!is_member(h, from))
        return;
    i = place_of(h, from);
    h->peer_hashes[i].index = m->index;
    h->peer_hashes[i].hash = m->chain_hash;
    h->peer_hashes[i].contents =
        (struct proto_contents){.index = m->contents_index, .hash = m->contents_hash};
    h->peer_hashes[i].fingerprint = m->fingerprint;
    h->peer_hashes[i].is_copy = m->is_copy;
    h->peer_hashes[i].pending = true;
    h->peer_hashes[i].received_ms = clock_monotonic_ms();
    compare_hashes(h);
    judge_fingerprints(h);
}

void hashes_tick(struct hashes *h)
{
    uint64_t different[RAFT_MEMBERS_MAX];

    /* The index keeps a table from counting that is older than the difference, as during a replay. */
    if (raftd_members_is_sole_voter(h->args.members, h->args.self->member_id))
        differences_settle_all(h->args.differences, h->applied_index);
    /* The voters may have changed, or those that differed may have given up their keyspaces. */
    if (h->diverged && (differences_index(h->args.differences, DIFFERENCE_CHAIN) == 0 ||
                        hashes_list_different(h, different) == 0))
        judge(h);
    if (++h->hash_tick % HASH_EVERY_TICKS != 0)
        return;
    differences_retry(h->args.differences);
    compare_hashes(h);
    tell_hashes(h);
}

void hashes_forget(struct hashes *h, uint64_t id)
{
    const struct peer_hashes *p = find_peer(h, id);

    if (p != NULL)
        h->peer_hashes[p - h->peer_hashes] = h->peer_hashes[--h->peer_hash_count];
}

void hashes_reset(struct hashes *h)
{
    h->applied_index = h->hash_count = 0;
    h->peer_hash_count = 0;
    h->contents = (struct proto_contents){0};
    h->fingerprint = (struct proto_fingerprint){0};
    h->reference = h->disputed_index = 0;
    h->diverged = h->counts_agree = h->fingerprint_is_confirmed = false;
}

/* ---- results ---- */

static bool is_confirmed_at(const struct hashes *h, uint64_t index)
{
    struct votes v = count_votes(h, index);

    return (v.same + v.same_copies) * 2 > v.voters;
}

uint64_t hashes_confirmed_index(const struct hashes *h)
{
    uint64_t best = 0;

    if (h->applied_index != 0 && is_confirmed_at(h, h->applied_index))
        return h->applied_index;
    for (size_t i = 0; i < h->peer_hash_count; i++) {
        uint64_t index = h->peer_hashes[i].compared_index;

        if (index > best && is_confirmed_at(h, index))
            best = index;
    }
    return best;
}

bool hashes_is_confirmed_since(const struct hashes *h, uint64_t index, uint64_t since_ms)
{
    size_t voters = 0, same = 0;

    for (size_t i = 0; i < h->args.members->count; i++) {
        const struct raftd_member *m = &h->args.members->list[i];

        if (!raftd_member_is_voter(m))
            continue;
        voters++;
        same += m->id == h->args.self->member_id || (hashes_chain_agrees(h, m->id, index - 1) &&
                                                     find_peer(h, m->id)->compared_ms >= since_ms);
    }
    return h->applied_index >= index && same * 2 > voters;
}

bool hashes_is_copy(const struct hashes *h, uint64_t id)
{
    const struct peer_hashes *p = find_peer(h, id);

    return p != NULL ? p->is_copy : id == h->args.self->member_id && h->is_copy;
}

bool hashes_is_outvoted(const struct hashes *h, uint64_t id)
{
    const struct peer_hashes *p = find_peer(h, id);

    return p != NULL && p->is_outvoted;
}

bool hashes_may_be_source(const struct hashes *h, uint64_t id)
{
    const struct peer_hashes *p = find_peer(h, id);

    return !differences_exist(h->args.differences) ||
           (p != NULL && !p->is_copy &&
            raftd_member_is_voter(raftd_members_find(h->args.members, id)));
}

bool hashes_may_find_majority(const struct hashes *h)
{
    uint64_t since = differences_index(h->args.differences, DIFFERENCE_CHAIN);
    struct votes v = count_votes(h, since);
    size_t undecided = 0;

    for (size_t i = 0; i < v.undecided_count; i++)
        undecided += peers_is_up(h->args.peers, v.undecided[i]);
    return (MAX(v.same, v.different) + undecided) * 2 > v.voters;
}

bool hashes_chain_agrees(const struct hashes *h, uint64_t id, uint64_t after_index)
{
    const struct peer_hashes *p = find_peer(h, id);

    return p != NULL && p->compared_index > after_index && !p->differs;
}

uint64_t hashes_differs_since(const struct hashes *h, uint64_t id)
{
    const struct peer_hashes *p = find_peer(h, id);

    return p != NULL && is_different(h, p) ? p->compared_index : 0;
}

bool hashes_diverged(const struct hashes *h)
{
    return h->diverged;
}

bool hashes_forbid_reads(const struct hashes *h)
{
    return h->diverged || differences_forbid_reads(h->args.differences);
}

size_t hashes_list_different(const struct hashes *h, uint64_t *ret_ids)
{
    size_t count = 0;

    for (size_t i = 0; i < h->peer_hash_count; i++)
        if (is_different(h, &h->peer_hashes[i]))
            ret_ids[count++] = h->peer_hashes[i].id;
    return count;
}

struct proto_contents hashes_contents_of(const struct hashes *h, uint64_t id)
{
    const struct peer_hashes *p = find_peer(h, id);

    if (p != NULL)
        return p->contents;
    return id == h->args.self->member_id ? h->contents : (struct proto_contents){0};
}

bool hashes_counts_agree(const struct hashes *h)
{
    return h->counts_agree;
}

bool hashes_fingerprint_is_confirmed(const struct hashes *h)
{
    return h->fingerprint_is_confirmed;
}

uint64_t hashes_disputed_index(const struct hashes *h)
{
    return h->disputed_index;
}

uint64_t hashes_reference(const struct hashes *h)
{
    return h->reference;
}

bool hashes_yield_to_reference(struct hashes *h)
{
    if (!judge_fingerprints(h))
        return false;
    h->fingerprint_is_final = true;
    return true;
}

uint64_t hashes_mismatch_count(const struct hashes *h)
{
    return h->hash_mismatches;
}
