/*
 * Exchanges the claims of fork_rules.h. A member sends its claim once a second, and ahead of a Raft
 * message if a term, the table or the log's start has changed. Only one of two members may still have the entries that
 * prove a fork, so each also says whether it has found one, for whose logs it vouches, and whose entries it
 * has proven to be of its own history.
 */
#include "raftd/logs/forks.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/datadir/member_files.h"
#include "lib/log/log.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/clock.h"
#include "lib/util/macros.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/advice.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/identity/identity.h"
#include "raftd/logs/fork_rules.h"
#include "raftd/logs/proof.h"
#include "raftd/logs/vouches.h"
#include "raftd/members/notices.h"
#include "raftd/members/membership.h"
#include "raftd/members/table.h"
#include "raftd/self.h"

enum { TELL_MS = 1000 };

/* What a claim is made of. */
struct position {
    raft_term term, last_term;
    raft_index table_from, table_to, first, last, commit;
};

struct other {
    uint64_t id;
    uint64_t process, sequence; /* of `claim`; 0: there is none */
    struct fork_claim claim;
    bool is_proven_here, is_proven_there;
    raft_index blind_join;
    bool is_logged;
    uint64_t told_edition[PEER_LANE_COUNT];
    struct proof proof;
    struct buf records;            /* struct proof_record, of its last claim on the main lane */
    uint64_t connection, heard_ms; /* likewise */
    uint64_t gap_ended_ms;
};

struct forks {
    struct forks_args args;
    struct other others[PEERS_MAX];
    size_t count;
    struct vouches *vouches;
    uint64_t sequence;        /* The lanes overtake each other. */
    struct position seen;     /* by the last forks_refresh */
    uint64_t edition;         /* counts the changes of its terms, its table and its first index */
    raft_term commit_seen_in; /* the term in which its commit index was first seen */
    struct fork_claim own;
    struct position claimed; /* by `own` */
    bool is_in_repair; /* There is no log, and `own` describes what the repair would discard. */
    uint64_t tell_at_ms;
    bool must_stop; /* at the last tick, whose claims let the others log the fork too */
};

/* Without the mark, a restart would serve the fork until the other side is in reach again. */
static void check_mark(const struct forks *f)
{
    const char *dir = disk_member_dir(f->args.disk);
    CLEANUP(freep) char *text = finding_read(dir, DATA_FORKED);

    if (text != NULL && identity_is_forcing(disk_identity(f->args.disk)))
        finding_remove(dir, DATA_FORKED);
    else if (text != NULL)
        daemon_exit(f->args.self->daemon, DAEMON_EXIT_CORRUPT, "%s", text);
}

struct forks *forks_new(const struct forks_args *args)
{
    struct forks *f = xcalloc(1, sizeof(*f));

    f->args = *args;
    f->vouches = vouches_new(args->self, args->peers, args->membership);
    check_mark(f);
    return f;
}

static void other_fini(struct other *o)
{
    fork_claim_fini(&o->claim);
    proof_fini(&o->proof);
    buf_fini(&o->records);
}

void forks_free(struct forks *f)
{
    if (f == NULL)
        return;
    for (size_t i = 0; i < f->count; i++)
        other_fini(&f->others[i]);
    fork_claim_fini(&f->own);
    vouches_free(f->vouches);
    free(f);
}

static struct other *find_other(const struct forks *f, uint64_t id)
{
    for (size_t i = 0; i < f->count; i++)
        if (f->others[i].id == id)
            return (struct other *)&f->others[i];
    return NULL;
}

static struct other *get_other(struct forks *f, uint64_t id)
{
    struct other *o = find_other(f, id);

    if (o != NULL || f->count == ARRAY_LEN(f->others))
        return o;
    o = &f->others[f->count++];
    *o = (struct other){.id = id};
    return o;
}

static struct fork_log own_log(const struct forks *f)
{
    return (struct fork_log){consensus_raft(f->args.consensus), disk_wal(f->args.disk)};
}

/* A member that has restarted or was behind regains its proofs from the others. */
static void inherit_proofs(struct forks *f, const struct other *giver)
{
    struct wire_reader r = wire_reader(buf_bytes(&giver->records));
    struct proof_record record;

    while (proof_record_read(&r, &record)) {
        bool is_third = record.id != giver->id && peers_has(f->args.peers, record.id);
        struct other *third = is_third ? get_other(f, record.id) : NULL;

        if (third != NULL)
            proof_inherit(&third->proof, &record, &giver->proof);
    }
}

void forks_on_committed(struct forks *f, struct raft_entry *const *entries, size_t count)
{
    if (count == 0 || f->count == 0)
        return;
    for (size_t i = 0; i < count; i++) {
        uint32_t checksum = fork_entry_checksum(entries[i]->term, raft_entry_bytes(entries[i]));

        for (struct other *o = f->others; o != f->others + f->count; o++)
            proof_note_entry(&o->proof, entries[i]->index, checksum);
    }
    for (struct other *o = f->others; o != f->others + f->count; o++)
        if (proof_follow(&o->proof, f->seen.commit))
            inherit_proofs(f, o);
}

void forks_refresh(struct forks *f)
{
    const struct fork_log log = own_log(f);
    struct raft_status status;
    struct position now;

    fork_log_get_status(&log, &status);
    now = (struct position){.term = status.term,
                            .table_from = membership_index(f->args.membership),
                            .table_to = membership_applied(f->args.membership),
                            .first = status.first_index,
                            .last = status.last_index,
                            .commit = status.commit_index};
    (void)fork_log_term(&log, now.last, &now.last_term);
    if (now.commit != f->seen.commit)
        f->commit_seen_in = now.term;
    f->edition += now.term != f->seen.term || now.last_term != f->seen.last_term ||
                  now.table_from != f->seen.table_from || now.first != f->seen.first;
    f->seen = now;
}

/* Valid until the core or the table changes. */
static const struct fork_claim *own_claim(struct forks *f)
{
    const struct fork_log log = own_log(f);
    struct fork_claim fresh = {0};

    forks_refresh(f);
    if (memcmp(&f->seen, &f->claimed, sizeof(f->seen)) == 0)
        return &f->own;
    f->claimed = f->seen;
    fork_claim_set_log(&fresh, &log, f->commit_seen_in, &f->own);
    fork_claim_set_table(&fresh, membership_members(f->args.membership), f->seen.table_from,
                         f->seen.table_to);
    fork_claim_fini(&f->own);
    f->own = fresh;
    return &f->own;
}

/* ---- telling ---- */

static void encode_proofs(const struct forks *f, const struct other *to, struct buf *out)
{
    CLEANUP(buf_fini) struct buf checksums = BUF_INIT;
    const struct fork_log log = own_log(f);
    struct proof_record record;

    for (const struct other *o = f->others; o != f->others + f->count; o++) {
        record = proof_record_of(&o->proof, o->id, !peers_is_up(f->args.peers, o->id));
        proof_record_encode(out, &record);
    }
    if (f->is_in_repair || (to->sequence != 0 && !proof_is_owed(&to->proof)))
        return;
    record =
        (struct proof_record){.id = f->args.self->member_id,
                              .first = fork_log_put_checksums(&log, f->own.commit, &checksums)};
    record.checksums = buf_bytes(&checksums);
    proof_record_encode(out, &record);
}

static void tell(struct forks *f, struct other *o, enum peer_lane lane)
{
    CLEANUP(buf_fini) struct buf records = BUF_INIT;
    const struct fork_claim *own;
    struct buf *b;

    if (consensus_raft(f->args.consensus) == NULL && !f->is_in_repair)
        return;
    if (!peers_is_up(f->args.peers, o->id)) {
        o->told_edition[lane] = f->edition; /* until forks_on_up */
        return;
    }
    own = f->is_in_repair ? &f->own : own_claim(f);
    if (lane == PEER_LANE_MAIN)
        encode_proofs(f, o, &records);
    b = peers_begin(f->args.peers, o->id, lane, PEER_FORK_CLAIM);
    if (b == NULL)
        return;
    wire_put_u64(b, f->args.self->process);
    wire_put_u64(b, ++f->sequence);
    wire_put_u64(b, o->is_proven_here ? o->process : 0);
    vouches_encode(f->vouches, b);
    wire_put_bytes(b, buf_bytes(&records));
    fork_claim_encode(b, own);
    peers_end(f->args.peers);
    o->told_edition[lane] = f->edition;
}

void forks_on_up(struct forks *f, uint64_t id)
{
    struct other *o = get_other(f, id);

    if (o == NULL)
        return;
    vouches_on_up(f->vouches, id, f->seen.commit);
    memset(o->told_edition, 0, sizeof(o->told_edition));
    tell(f, o, PEER_LANE_MAIN);
}

void forks_on_snapshot(struct forks *f, uint64_t leader, bool may_be_other_history)
{
    for (struct other *o = f->others; o != f->others + f->count; o++) {
        if (may_be_other_history)
            proof_withdraw(&o->proof);
        if (o->id == leader)
            o->proof.needed = 0;
    }
    /* If this member crashes during the activation, its log has no entries left to prove its new end. */
    for (struct other *o = f->others; o != f->others + f->count; o++)
        tell(f, o, PEER_LANE_MAIN);
}

/* ---- hearing ---- */

static bool is_refused(const struct other *o)
{
    return o != NULL && (o->is_proven_here || o->is_proven_there);
}

static bool knows_a_removal(const struct forks *f, const struct other *o)
{
    return f->own.removed_count + o->claim.removed_count != 0;
}

/* Returns whether the member has asked for a proof, and there is news for it. */
static bool prove(struct forks *f, struct other *o, bool is_continued)
{
    const struct proof_record asked = proof_record_find(buf_bytes(&o->records), o->id);
    bool has_grown;

    proof_check(&o->proof, is_continued, &asked, f->seen.commit);
    o->proof.is_current &= !is_refused(o);
    has_grown = proof_follow(&o->proof, f->seen.commit);
    inherit_proofs(f, o);
    return has_grown && asked.id != 0;
}

/* Without a removal, only members that have lost their promises can contradict a commit, and own_log.c
 * has better advice for that. But a fork that a leader has found must outlast its leadership. */
static void judge(struct forks *f, struct other *o)
{
    const struct fork_log log = own_log(f);
    const struct fork_claim *own;
    bool was_vouched_for = vouches_is_given(f->vouches, o->id), is_continued;

    if (o->sequence == 0)
        return;
    own = own_claim(f);
    o->is_proven_here =
        fork_has_two_leaders_in_a_term(&log, own, &o->claim) ||
        ((o->is_proven_here || knows_a_removal(f, o)) && fork_contradicts_a_commit(own, &o->claim));
    o->blind_join = fork_find_blind_join(own, &o->claim);
    is_continued = fork_log_continues(&log, &o->claim);
    vouches_on_verdict(f->vouches, o->id, is_refused(o), is_continued, o->claim.last);
    if (prove(f, o, is_continued) || (!was_vouched_for && vouches_is_given(f->vouches, o->id)))
        tell(f, o, PEER_LANE_MAIN); /* A snapshot may follow. */
    if (is_refused(o) && !o->is_logged) {
        log_error(
            "the logs of member %016" PRIx64 " and of this member have forked, as when "
            "removed members return with old data, or disks are rolled back. They ignore each other. Keep the side "
            "that has the right data, and replace the members of the other side. Copy their data first",
            o->id);
        tell(f, o, PEER_LANE_MAIN); /* It may be about to believe a notice of its removal. */
    }
    o->is_logged = is_refused(o);
}

void forks_tell(struct forks *f, uint64_t id, enum peer_lane lane)
{
    const struct fork_log log = own_log(f);
    struct other *o = get_other(f, id);
    bool has_news, is_pending;

    if (o == NULL)
        return;
    has_news = f->is_in_repair || o->told_edition[lane] != f->edition;
    is_pending = vouches_is_pending(f->vouches, id) || (o->sequence != 0 && !o->proof.is_current);
    /* Since the other's claim, this member may have become the leader, or have caught up with it. */
    if (log.raft != NULL && !is_refused(o) &&
        (has_news || (is_pending && fork_log_continues(&log, &o->claim))))
        judge(f, o);
    if (has_news)
        tell(f, o, lane);
}

/* A reset with the memory leaves the process the same, but not its connection, unless a partition has kept
 * that idle meanwhile. Returns whether the contact has had a gap. */
static bool take_records(const struct forks *f, struct other *o, uint64_t connection,
                         struct bytes records, raft_index commit)
{
    uint64_t now = self_now_ms(f->args.self);
    bool has_gap = connection != o->connection || now - o->heard_ms >= VOUCHES_SILENCE_MS;

    if (has_gap) {
        proof_note_gap(&o->proof);
        o->gap_ended_ms = clock_monotonic_ms();
    }
    o->connection = connection;
    o->heard_ms = now;
    buf_clear(&o->records);
    buf_append_bytes(&o->records, records);
    o->proof.claimed = commit;
    o->proof.granted = proof_record_find(records, f->args.self->member_id).through;
    return has_gap;
}

int forks_on_claim(struct forks *f, const struct peer_header *h, const struct peer_frame *frame)
{
    CLEANUP(fork_claim_fini) struct fork_claim claim = {0};
    struct wire_reader r = wire_reader(frame->body);
    uint64_t process = wire_get_u64(&r);
    uint64_t sequence = wire_get_u64(&r);
    uint64_t refused = wire_get_u64(&r);
    struct vouched_list vouched;
    int e = vouched_list_decode(&r, &vouched);
    struct bytes records = wire_get_bytes(&r);
    bool has_gap = false;
    struct other *o;

    if (e != 0 || r.bad || sequence == 0 || fork_claim_decode(wire_rest(&r), &claim) != 0)
        return -EBADMSG;
    o = get_other(f, h->from);
    if (o == NULL)
        return 0;
    if (h->lane == PEER_LANE_MAIN && frame->connection >= o->connection)
        has_gap = take_records(f, o, frame->connection, records, claim.commit);
    /* A reset with the memory takes the sequence back too. */
    if (!has_gap && process == o->process && sequence < o->sequence)
        return 0;
    vouches_on_claim(f->vouches, o->id, process, &vouched, f->seen.commit);
    fork_claim_fini(&o->claim);
    o->claim = claim;
    claim.removed = NULL;
    o->is_logged &= process == o->process; /* A new process has to be told at once. */
    o->process = process;
    o->sequence = sequence;
    o->is_proven_there = refused == f->args.self->process;
    if (consensus_raft(f->args.consensus) == NULL)
        return 0;
    judge(f, o);
    if (has_gap && proof_is_owed(&o->proof))
        tell(f, o, PEER_LANE_MAIN); /* The proof should arrive before a snapshot does. */
    return 0;
}

void forks_start(struct forks *f)
{
    for (size_t i = 0; i < f->count; i++)
        judge(f, &f->others[i]);
}

bool forks_refuses(const struct forks *f, uint64_t id)
{
    return is_refused(find_other(f, id));
}

bool forks_may_lack_own_writes(const struct forks *f, uint64_t id)
{
    return vouches_is_withheld(f->vouches, id);
}

bool forks_owes_proof(const struct forks *f, uint64_t id)
{
    const struct other *o = find_other(f, id);

    return o != NULL && proof_is_owed(&o->proof);
}

uint64_t forks_in_contact_since_ms(const struct forks *f, uint64_t id)
{
    const struct other *o = find_other(f, id);

    return o != NULL ? o->gap_ended_ms : UINT64_MAX;
}

uint64_t forks_find_blind_join(const struct forks *f, uint64_t id)
{
    const struct other *o = find_other(f, id);

    if (o == NULL || o->blind_join == 0)
        return 0;
    return proof_is_owed(&o->proof) || forks_may_lack_own_writes(f, id) ? o->blind_join : 0;
}

/* ---- stopping ---- */

/* The advice must not send the operator to members that the other side has removed. */
static char *advise_replacement(const struct forks *f)
{
    CLEANUP(raftd_members_fini) struct raftd_members members = {0};
    CLEANUP(buf_fini) struct buf list = BUF_INIT;

    raftd_members_encode(membership_members(f->args.membership), &list);
    (void)raftd_members_load(&members, buf_bytes(&list));
    for (struct raftd_member *m = members.list; m != members.list + members.count; m++)
        for (const struct other *o = f->others; o != f->others + f->count; o++)
            m->removed |= is_refused(o) && fork_claim_has_removed(&o->claim, m->id);
    return raftd_advice_replace(f->args.self, &members);
}

/* Both sides may have acknowledged writes, and a fork can make the same removals as the cluster. So
 * nothing proves which side is right, and no file is given up. */
static char *advise_on_sides(const struct forks *f)
{
    CLEANUP(freep) char *replacement = advise_replacement(f);

    return xasprintf(
        "Each side may have the only copy of some writes. To keep this side, stop the members of the "
        "other. If this side then has no quorum, continue with its newest member alone (%s), and "
        "replace the others. %s",
        host_or_pod("conclave rescue, or one start with --force-new-cluster", POD_VOLUME_PAGE),
        replacement);
}

NORETURN static void stop_with(const struct forks *f, const char *text)
{
    const char *dir = disk_member_dir(f->args.disk);
    int e = finding_write(dir, DATA_FORKED, text, !f->args.self->conf->unsafe_no_fsync);

    if (e != 0)
        log_error("cannot write %s/" DATA_FORKED ": %s", dir, strerror(-e));
    daemon_exit(f->args.self->daemon, DAEMON_EXIT_CORRUPT, "%s", text);
}

NORETURN void forks_stop_for_rescue(const struct forks *f, uint64_t other)
{
    CLEANUP(freep) char *advice = advise_on_sides(f);
    CLEANUP(freep) char *text = xasprintf(
        "this member has stopped, because a rescue has divided the cluster, and the side of member %016" PRIx64
        " has continued without it. %s",
        other, advice);

    stop_with(f, text);
}

NORETURN static void stop(const struct forks *f, const struct other *peer)
{
    CLEANUP(freep) char *advice = advise_on_sides(f);
    CLEANUP(freep) char *side = peer != NULL ? xasprintf("member %016" PRIx64, peer->id)
                                             : xstrdup("members with removals that it lacks");
    CLEANUP(freep) char *text = xasprintf(
        "this member has stopped, because its log has forked from that of %s. %s", side, advice);

    stop_with(f, text);
}

void forks_check_accusers(const struct forks *f, const struct notices *notices)
{
    for (const struct other *o = f->others; o != f->others + f->count; o++)
        if (is_refused(o) && notices_have_sender(notices, o->id))
            stop(f, NULL);
}

static bool must_stop(struct forks *f)
{
    struct fork_peer forked[PEERS_MAX];
    struct raft_conf conf;
    size_t count = 0;

    for (const struct other *o = f->others; o != f->others + f->count; o++)
        if (is_refused(o) && peers_process(f->args.peers, o->id) == o->process)
            forked[count++] = (struct fork_peer){o->id, &o->claim};
    raftd_members_conf(membership_members(f->args.membership), &conf);
    return fork_must_stop(f->args.self->member_id, &conf, own_claim(f), forked, count);
}

void forks_tick(struct forks *f)
{
    uint64_t now = self_now_ms(f->args.self);
    bool had_to_stop = f->must_stop;

    if (now < f->tell_at_ms)
        return;
    f->tell_at_ms = now + TELL_MS;
    for (size_t i = f->count; i > 0; i--) {
        struct other *o = &f->others[i - 1];

        if (peers_has(f->args.peers, o->id)) {
            tell(f, o, PEER_LANE_MAIN);
        } else if (!is_refused(o) || f->count > PEERS_MAX / 2) {
            other_fini(o);
            *o = f->others[--f->count];
        }
    }
    f->must_stop = must_stop(f);
    if (f->must_stop && had_to_stop)
        stop(f, NULL);
}

/* ---- a repair of the WAL ---- */

static char *saved_claim_path(const struct forks *f)
{
    return xasprintf("%s/" FINDING_WAL_CLAIM, daemon_common(f->args.self->daemon)->run_dir);
}

void forks_save_claim(struct forks *f)
{
    CLEANUP(freep) char *path = saved_claim_path(f);
    CLEANUP(buf_fini) struct buf claim = BUF_INIT;
    int e;

    forks_start(f);
    fork_claim_encode(&claim, own_claim(f));
    f->is_in_repair = true;
    forks_check_before_repair(f);
    e = atomic_file_write(path, buf_bytes(&claim), 0600, false);
    if (e != 0)
        daemon_fatal(f->args.self->daemon, "no repair can begin: cannot write %s: %s", path,
                     strerror(-e));
}

void forks_begin_repair(struct forks *f, uint64_t applied, uint64_t applied_term)
{
    CLEANUP(freep) char *path = saved_claim_path(f);
    CLEANUP(buf_fini) struct buf saved = BUF_INIT;
    int e = small_file_read_up_to(path, SIZE_MAX, &saved);

    f->is_in_repair = true;
    fork_claim_fini(&f->own);
    if (e == -ENOENT) {
        fork_claim_set_applied(&f->own, applied, applied_term);
        fork_claim_set_table(&f->own, membership_members(f->args.membership), applied, applied);
        return;
    }
    if (e == 0)
        e = fork_claim_decode(buf_bytes(&saved), &f->own);
    if (e != 0)
        daemon_fatal(f->args.self->daemon, "no repair can begin: cannot read %s: %s", path,
                     strerror(-e));
}

/* Without a removal, the notes on the logs show which side has lost writes, and rejoin.c acts on them. */
bool forks_forbids_repair(const struct forks *f, uint64_t id)
{
    const struct other *o = find_other(f, id);

    return is_refused(o) && knows_a_removal(f, o);
}

void forks_check_before_repair(const struct forks *f)
{
    assert(f->is_in_repair);
    for (const struct other *o = f->others; o != f->others + f->count; o++)
        if (forks_forbids_repair(f, o->id) && !fork_lacks_a_removal(&o->claim, &f->own))
            stop(f, o);
}
