/*
 * Exchanges the claims of fork_rules.h. A member sends its claim once a second, and ahead of a Raft
 * message if a term or the table has changed. Only one of two members may still have the entries that
 * prove a fork, so each also says whether it has found one.
 */
#include "raftd/logs/forks.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/logs/fork_rules.h"
#include "raftd/members/roster.h"
#include "raftd/members/table.h"
#include "raftd/self.h"

#define FINDING "it has forked from the cluster's: removed members have returned with old data"

enum { TELL_MS = 1000 };

struct told {
    raft_term term, last_term;
    raft_index table_from;
};

struct other {
    uint64_t id;
    uint64_t process, sequence; /* of `claim`; 0: there is none */
    struct fork_claim claim;
    bool is_proven_here, is_proven_there;
    bool is_logged;
    struct told told[PEER_LANE_COUNT];
};

struct forks {
    struct forks_args args;
    struct other others[PEERS_MAX];
    size_t count;
    uint64_t sequence;        /* The lanes overtake each other. */
    raft_index commit;        /* as last seen, */
    raft_term commit_seen_in; /* and the term in which it was first seen */
    uint64_t tell_at_ms;
    bool is_lost; /* at the last tick, whose claims let the others log the fork too */
};

struct forks *forks_new(const struct forks_args *args)
{
    struct forks *f = xcalloc(1, sizeof(*f));

    f->args = *args;
    return f;
}

void forks_free(struct forks *f)
{
    for (size_t i = 0; f != NULL && i < f->count; i++)
        fork_claim_fini(&f->others[i].claim);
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

static struct fork_claim own_claim(struct forks *f)
{
    const struct fork_log log = own_log(f);
    const struct roster *roster = f->args.roster;
    struct fork_claim c = {0};
    struct raft_status status;

    raft_get_status(log.raft, &status);
    if (status.commit_index != f->commit) {
        f->commit = status.commit_index;
        f->commit_seen_in = status.term;
    }
    fork_claim_set_log(&c, &log, f->commit_seen_in);
    fork_claim_set_table(&c, roster_members(roster), roster_index(roster), roster_applied(roster));
    return c;
}

/* ---- telling ---- */

static void tell(struct forks *f, struct other *o, enum peer_lane lane, bool is_due)
{
    const struct raft *raft = consensus_raft(f->args.consensus);
    CLEANUP(fork_claim_fini) struct fork_claim own = {0};
    struct raft_status status;
    struct told now = {0};
    struct buf *b;

    if (o == NULL || raft == NULL || !peers_is_up(f->args.peers, o->id) ||
        peers_lacks(f->args.peers, o->id, PEER_HEADER_KNOWS_FORKS))
        return;
    raft_get_status(raft, &status);
    now.term = status.term;
    (void)raft_log_term(raft, status.last_index, &now.last_term);
    now.table_from = roster_index(f->args.roster);
    if (!is_due && memcmp(&now, &o->told[lane], sizeof(now)) == 0)
        return;
    own = own_claim(f);
    b = peers_begin(f->args.peers, o->id, lane, PEER_FORK_CLAIM);
    if (b == NULL)
        return;
    wire_put_u64(b, f->args.self->process);
    wire_put_u64(b, ++f->sequence);
    wire_put_u64(b, o->is_proven_here ? o->process : 0);
    fork_claim_encode(b, &own);
    peers_end(f->args.peers);
    o->told[lane] = now;
}

void forks_tell(struct forks *f, uint64_t id, enum peer_lane lane)
{
    tell(f, get_other(f, id), lane, false);
}

void forks_on_up(struct forks *f, uint64_t id)
{
    struct other *o = get_other(f, id);

    if (o == NULL)
        return;
    memset(o->told, 0, sizeof(o->told));
    /* A process of an earlier release would never take its predecessor's claim back. */
    if (peers_lacks(f->args.peers, id, PEER_HEADER_KNOWS_FORKS)) {
        fork_claim_fini(&o->claim);
        *o = (struct other){.id = id};
    }
    tell(f, o, PEER_LANE_MAIN, true);
}

/* ---- hearing ---- */

static bool is_refused(const struct other *o)
{
    return o != NULL && (o->is_proven_here || o->is_proven_there);
}

/* Without a removal, only members that have lost their promises can fork, and own_log.c ends those. */
static void judge(struct forks *f, struct other *o)
{
    const struct fork_log log = own_log(f);
    CLEANUP(fork_claim_fini) struct fork_claim own = {0};

    if (log.raft == NULL || o->sequence == 0)
        return;
    own = own_claim(f);
    o->is_proven_here =
        own.removed_count + o->claim.removed_count != 0 && fork_is_proven(&log, &own, &o->claim);
    if (is_refused(o) && !o->is_logged)
        log_error("the logs of member %016" PRIx64 " and of this member have forked, as when "
                  "removed members return with old data. They ignore each other. Unless the member "
                  "that has missed the removal repairs itself, keep the side that has the right "
                  "data, and replace the members of the other side",
                  o->id);
    o->is_logged = is_refused(o);
}

int forks_on_claim(struct forks *f, uint64_t from, struct bytes body)
{
    CLEANUP(fork_claim_fini) struct fork_claim claim = {0};
    struct wire_reader r = wire_reader(body);
    uint64_t process = wire_get_u64(&r);
    uint64_t sequence = wire_get_u64(&r);
    uint64_t refused = wire_get_u64(&r);
    struct other *o;

    if (r.bad || sequence == 0 || fork_claim_decode(wire_rest(&r), &claim) != 0)
        return -EBADMSG;
    o = get_other(f, from);
    if (o == NULL || (process == o->process && sequence < o->sequence))
        return 0;
    fork_claim_fini(&o->claim);
    o->claim = claim;
    claim.removed = NULL;
    o->process = process;
    o->sequence = sequence;
    o->is_proven_there = refused == f->args.self->process;
    judge(f, o);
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

/* ---- giving way ---- */

static bool is_lost(struct forks *f)
{
    CLEANUP(fork_claim_fini) struct fork_claim own = own_claim(f);
    struct fork_rival rivals[PEERS_MAX];
    struct raft_conf conf;
    size_t count = 0;

    for (const struct other *o = f->others; o != f->others + f->count; o++)
        if (is_refused(o) && peers_process(f->args.peers, o->id) == o->process)
            rivals[count++] = (struct fork_rival){o->id, &o->claim};
    raftd_members_conf(roster_members(f->args.roster), &conf);
    return fork_is_lost(f->args.self->member_id, &conf, &own, rivals, count);
}

void forks_tick(struct forks *f)
{
    uint64_t now = self_now_ms(f->args.self);
    bool was_lost = f->is_lost;

    if (now < f->tell_at_ms)
        return;
    f->tell_at_ms = now + TELL_MS;
    for (size_t i = f->count; i > 0; i--) {
        struct other *o = &f->others[i - 1];

        if (peers_has(f->args.peers, o->id)) {
            tell(f, o, PEER_LANE_MAIN, true);
        } else if (!is_refused(o) || f->count > PEERS_MAX / 2) {
            fork_claim_fini(&o->claim);
            *o = f->others[--f->count];
        }
    }
    f->is_lost = is_lost(f);
    if (f->is_lost && was_lost)
        disk_report_corruption(f->args.disk, FINDING);
}

bool forks_have_caused(const char *loss)
{
    return strstr(loss, FINDING) != NULL;
}
