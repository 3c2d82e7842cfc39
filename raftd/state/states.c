/* Sends PEER_STATE, keeps the newest of each member, and sums them up. */
#include "raftd/state/states.h"

#include <errno.h>
#include <stdlib.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/core/raft.h"
#include "raftd/members/known_tables.h"
#include "raftd/members/table.h"
#include "raftd/peer/peer_msg.h"
#include "raftd/peer/peers.h"
#include "raftd/raftd_conf.h"
#include "raftd/self.h"
#include "raftd/state/standing.h"
#include "raftd/state/successor.h"

enum {
    /* Followers hear nothing else from each other, so several must fit into standing_silence_ms. */
    REPORTS_PER_TIMEOUT = 3,
    DISK_STEP_MS = 20,
};

struct row {
    uint64_t id;
    bool has_report;
    struct member_report report;
    bool told_heard; /* hears_you of the last report to it */
};

struct states {
    struct states_args args;
    struct member_report own, told;
    uint64_t told_ms;
    uint64_t recent_index; /* the applied index of the report before `told` */
    struct row rows[PEERS_MAX];
    size_t row_count;
};

struct states *states_new(const struct states_args *args)
{
    struct states *s = xcalloc(1, sizeof(*s));

    s->args = *args;
    return s;
}

void states_free(struct states *s)
{
    free(s);
}

static size_t find_row(const struct states *s, uint64_t id)
{
    size_t i = 0;

    while (i < s->row_count && s->rows[i].id != id)
        i++;
    return i;
}

/* Returns NULL for a member that is not dialed. The rows of former members are reused. */
static struct row *row_of(struct states *s, uint64_t id)
{
    size_t i = find_row(s, id);

    if (!peers_has(s->args.peers, id))
        return NULL;
    if (i < s->row_count)
        return &s->rows[i];
    for (i = 0; i < s->row_count && peers_has(s->args.peers, s->rows[i].id);)
        i++;
    if (i == ARRAY_LEN(s->rows))
        return NULL;
    s->row_count = MAX(s->row_count, i + 1);
    s->rows[i] = (struct row){.id = id};
    return &s->rows[i];
}

/* Lists the other voters that are heard and can vote, and returns their number. */
static size_t list_voters(const struct states *s, uint64_t *ret_ids, size_t *ret_quorum)
{
    size_t voters = 0, count = 0;

    for (size_t i = 0; i < s->args.members->count; i++) {
        const struct raftd_member *m = &s->args.members->list[i];

        if (m->removed || m->is_learner)
            continue;
        voters++;
        if (m->id != s->args.self->member_id && states_hears(s, m->id) &&
            states_of(s, m->id).state != MEMBER_REPAIRING_WAL)
            ret_ids[count++] = m->id;
    }
    *ret_quorum = voters / 2 + 1;
    return count;
}

/* ---- sending ---- */

static void tell(struct states *s, uint64_t id)
{
    struct row *row = row_of(s, id);
    bool hears = states_hears(s, id);
    bool needs_copy = row != NULL && row->has_report && member_is_under_repair(row->report.state);
    uint64_t ids[RAFT_MEMBERS_MAX];
    size_t quorum;
    struct buf *b = row != NULL ? peers_begin(s->args.peers, id, PEER_LANE_MAIN, PEER_STATE) : NULL;

    if (b == NULL)
        return;
    row->told_heard = hears;
    wire_put_u8(b, (uint8_t)s->own.state);
    wire_put_u64(b, s->own.priority);
    wire_put_u64(b, s->own.applied_index);
    wire_put_u64(b, s->own.disk_ms);
    wire_put_u8(b, s->own.disk_is_slow);
    wire_put_u8(b, s->own.is_steady);
    wire_put_u8(b, (uint8_t)list_voters(s, ids, &quorum));
    wire_put_u8(b, hears);
    wire_put_u8(b, 0); /* unused */
    wire_put_u8(b, peers_is_at_former_url(s->args.peers, id));
    known_tables_encode(s->args.tables, b);
    /* The first frames of a connection should fit one small segment. */
    if (s->own.held_index != 0 || needs_copy || s->own.is_fetching) {
        wire_put_u64(b, s->own.held_index);
        wire_put_u64(b, s->own.keyspace_bytes);
        wire_put_u8(b, s->own.is_fetching);
    }
    peers_end(s->args.peers);
}

static void tell_all(struct states *s)
{
    s->recent_index = s->told.applied_index;
    s->told = s->own;
    s->told_ms = self_now_ms(s->args.self);
    for (size_t i = 0; i < s->args.members->count; i++)
        if (!s->args.members->list[i].removed)
            tell(s, s->args.members->list[i].id);
}

void states_set_own(struct states *s, const struct member_report *own)
{
    s->own = *own;
    if (own->state != s->told.state || own->priority != s->told.priority ||
        own->disk_is_slow != s->told.disk_is_slow || own->is_steady != s->told.is_steady ||
        (own->held_index != 0 && s->told.held_index == 0))
        tell_all(s);
}

void states_tick(struct states *s)
{
    if (self_now_ms(s->args.self) - s->told_ms + s->args.self->conf->heartbeat_ms / 2 >=
            s->args.self->conf->election_ms / REPORTS_PER_TIMEOUT ||
        s->own.disk_ms > s->told.disk_ms + s->told.disk_ms / 4 + DISK_STEP_MS)
        tell_all(s);
    for (size_t i = 0; i < s->row_count; i++)
        if (s->rows[i].told_heard != states_hears(s, s->rows[i].id))
            tell(s, s->rows[i].id);
}

void states_on_up(struct states *s, uint64_t id)
{
    /* A member that is yet to learn its ID may send nothing but its query for the members. */
    if (raftd_members_find(s->args.members, id) != NULL)
        tell(s, id);
}

/* ---- receiving ---- */

int states_on_peer(struct states *s, uint64_t from, struct bytes body)
{
    struct wire_reader r = wire_reader(body);
    uint8_t state = wire_get_u8(&r);
    const struct raftd_member *sender;
    struct member_report m;
    struct row *row = row_of(s, from);

    /* Nothing may rely on a state that only a later release knows. */
    m.state = state < MEMBER_STATE_COUNT ? (enum member_state)state : MEMBER_STARTING;
    m.priority = wire_get_u64(&r);
    m.applied_index = wire_get_u64(&r);
    m.disk_ms = wire_get_u64(&r);
    m.disk_is_slow = wire_get_u8(&r) != 0;
    m.is_steady = wire_get_u8(&r) != 0;
    m.heard_count = wire_get_u8(&r);
    m.hears_you = wire_get_u8(&r) != 0;
    if (r.bad)
        return -EBADMSG;
    (void)wire_get_u8(&r); /* This one is unused, and the others are optional. */
    m.misses_you = wire_get_u8(&r) != 0;
    if (row == NULL)
        return 0;
    sender = raftd_members_find(s->args.members, from);
    m.held_index = m.keyspace_bytes = 0;
    m.is_fetching = false;
    if (sender != NULL && !sender->removed) {
        known_tables_hear(s->args.tables, s->args.members, &r);
        m.held_index = wire_get_u64(&r);
        m.keyspace_bytes = wire_get_u64(&r);
        m.is_fetching = wire_get_u8(&r) != 0;
    }
    row->has_report = true;
    row->report = m;
    if (!row->told_heard && states_hears(s, from))
        tell(s, from);
    return 0;
}

void states_on_down(struct states *s, uint64_t id)
{
    size_t i = find_row(s, id);

    if (i < s->row_count)
        s->rows[i] = (struct row){.id = id};
}

/* ---- queries ---- */

const struct member_report *states_own(const struct states *s)
{
    return &s->own;
}

struct member_report states_of(const struct states *s, uint64_t id)
{
    struct member_report unknown = {.priority = LEADER_PRIORITY_DEFAULT, .hears_you = true};
    size_t i = find_row(s, id);

    if (id == s->args.self->member_id)
        return s->own;
    if (!peers_is_up(s->args.peers, id))
        return unknown;
    unknown.heard_count = RAFT_MEMBERS_MAX;
    /* The reports of a member without its log are not heard, and an earlier one is outdated. */
    if (s->args.refuses_log(s->args.user, id)) {
        unknown.state = MEMBER_REPAIRING_WAL;
        return unknown;
    }
    return i < s->row_count && s->rows[i].has_report ? s->rows[i].report : unknown;
}

uint64_t states_recent_index(const struct states *s)
{
    return s->recent_index;
}

bool states_hears(const struct states *s, uint64_t id)
{
    struct peer_stats stats;

    return peers_get_stats(s->args.peers, id, &stats) && stats.up && stats.last_seen_ms != 0 &&
           self_now_ms(s->args.self) - stats.last_seen_ms <
               standing_silence_ms(s->args.self->conf->election_ms);
}

size_t states_count_heard(const struct states *s)
{
    uint64_t ids[RAFT_MEMBERS_MAX];
    size_t quorum;

    return list_voters(s, ids, &quorum);
}

bool states_hears_quorum(const struct states *s)
{
    uint64_t ids[RAFT_MEMBERS_MAX];
    size_t quorum, count = list_voters(s, ids, &quorum);

    return count + 1 >= quorum;
}

bool states_other_is_healthy(const struct states *s)
{
    uint64_t ids[RAFT_MEMBERS_MAX];
    size_t quorum, count = list_voters(s, ids, &quorum);

    for (size_t i = 0; i < count; i++)
        if (member_rules(states_of(s, ids[i]).state)->is_healthy)
            return true;
    return false;
}

/* A closed port shows that a member is down. Silence may as well be the network's. */
bool states_misses_quorum(const struct states *s)
{
    size_t voters = 0, unknown = 0;

    for (size_t i = 0; i < s->args.members->count; i++) {
        const struct raftd_member *m = &s->args.members->list[i];
        struct peer_stats stats;

        if (m->removed || m->is_learner)
            continue;
        voters++;
        unknown += peers_get_stats(s->args.peers, m->id, &stats) && !states_hears(s, m->id) &&
                   (stats.up || !stats.is_port_closed) &&
                   peers_applicant_at(s->args.peers, m->id) == 0;
    }
    return unknown > voters / 2;
}

static int compare_u64(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}

uint64_t states_quorum_disk_ms(const struct states *s)
{
    uint64_t list[RAFT_MEMBERS_MAX];
    size_t quorum, count = list_voters(s, list, &quorum);

    if (count < quorum)
        return UINT64_MAX;
    for (size_t i = 0; i < count; i++)
        list[i] = states_of(s, list[i]).disk_ms;
    qsort(list, count, sizeof(*list), compare_u64);
    return list[quorum - 1];
}

size_t states_list_candidates(const struct states *s, const struct raft *raft,
                              struct successor_candidate *ret)
{
    uint64_t ids[RAFT_MEMBERS_MAX];
    size_t quorum, voters = list_voters(s, ids, &quorum), count = 0;

    for (size_t i = 0; i < voters; i++) {
        struct member_report report = states_of(s, ids[i]);
        struct raft_progress progress;

        if (raft_get_progress(raft, ids[i], &progress))
            ret[count++] = (struct successor_candidate){.id = ids[i],
                                                        .state = report.state,
                                                        .priority = report.priority,
                                                        .match_index = progress.match_index,
                                                        .is_steady = report.is_steady &&
                                                                     report.heard_count >= voters,
                                                        .disk_ms = report.disk_ms};
    }
    return count;
}
