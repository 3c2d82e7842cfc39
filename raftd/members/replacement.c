/* The next step in the replacement of a lost member; replacement.h has the rules. */
#include "raftd/members/replacement.h"

#include "lib/util/macros.h"
#include "raftd/members/table.h"

enum { ATTEMPT_BITS = 8 };

/* Leaders of different releases continue each other's work, so this derivation must not change. */
uint64_t replacement_successor_id(uint64_t lost, unsigned int attempt)
{
    uint64_t mixed = (lost ^ lost >> 32) * UINT64_C(0x9e3779b97f4a7c15);

    return mixed >> ATTEMPT_BITS << ATTEMPT_BITS | (attempt + 1);
}

static bool succeeds(uint64_t id, uint64_t lost)
{
    return id != lost && id >> ATTEMPT_BITS == replacement_successor_id(lost, 0) >> ATTEMPT_BITS;
}

bool replacement_has_successor(const struct raftd_members *members, uint64_t id)
{
    for (size_t i = 0; i < members->count; i++) {
        const struct raftd_member *m = &members->list[i];

        if (!succeeds(m->id, id))
            continue;
        /* A learner that was lost while it held the seat has passed it on. */
        if (!(m->removed && m->is_learner) || replacement_has_successor(members, m->id))
            return true;
    }
    return false;
}

static const struct raftd_member *predecessor_of(const struct raftd_members *members, uint64_t id)
{
    for (size_t i = 0; i < members->count; i++)
        if (succeeds(id, members->list[i].id))
            return &members->list[i];
    return NULL;
}

static bool is_there(const struct replacement_view *v, uint64_t id)
{
    return v->health(v->user, id).away_ms == 0;
}

static bool is_lost(const struct replacement_view *v, const struct raftd_member *m)
{
    uint64_t patience_ms = MAX(v->after_ms, m->is_learner ? (uint64_t)REPLACEMENT_START_MS : 0);

    return v->after_ms != 0 && v->health(v->user, m->id).away_ms >= patience_ms;
}

/* A cluster that its operator has cut down to one voter is left as it is. */
static bool may_change(const struct replacement_view *v)
{
    size_t voters = 0, there = 0;

    for (size_t i = 0; i < v->members->count; i++) {
        const struct raftd_member *m = &v->members->list[i];

        voters += raftd_member_is_voter(m);
        there += raftd_member_is_voter(m) && is_there(v, m->id);
    }
    return voters > 1 && there > voters / 2;
}

static bool risks_fork(const struct replacement_view *v, uint64_t id)
{
    return v->risks_fork != NULL && v->risks_fork(v->user, id);
}

static struct replacement_step begin(const struct replacement_view *v, uint64_t lost)
{
    for (unsigned int attempt = 0; attempt < REPLACEMENT_ATTEMPTS_MAX; attempt++) {
        uint64_t id = replacement_successor_id(lost, attempt);

        if (raftd_members_find(v->members, id) == NULL)
            return (struct replacement_step){
                .action = REPLACEMENT_ADD, .lost = lost, .successor = id, .attempt = attempt};
    }
    return (struct replacement_step){.action = REPLACEMENT_GIVE_UP, .lost = lost};
}

static struct replacement_step carry_on(const struct replacement_view *v,
                                        const struct raftd_member *lost,
                                        const struct raftd_member *successor)
{
    struct replacement_step step = {.lost = lost->id, .successor = successor->id};
    /* A member publishes its name once its keyspace has executed its own addition. */
    bool is_ready = is_there(v, successor->id) && v->health(v->user, successor->id).caught_up &&
                    successor->name[0] != '\0';

    if (lost->removed && is_lost(v, successor))
        return begin(v, successor->id); /* the learner holds the seat, and is replaced in turn */
    if (lost->removed)
        step.action = is_ready ? REPLACEMENT_PROMOTE : REPLACEMENT_WAIT;
    else if (is_there(v, lost->id))
        step.action = REPLACEMENT_CALL_OFF;
    else if (is_lost(v, successor))
        step.action = REPLACEMENT_DROP;
    else if (is_ready && is_lost(v, lost))
        step.action = risks_fork(v, lost->id) ? REPLACEMENT_HOLD : REPLACEMENT_REMOVE;
    return step;
}

struct replacement_step replacement_next(const struct replacement_view *v)
{
    const struct raftd_members *members = v->members;
    struct replacement_step step = {.action = REPLACEMENT_WAIT};

    if (!may_change(v))
        return step;
    /* A replacement that is under way ends before another one begins. */
    for (size_t i = 0; i < members->count; i++) {
        const struct raftd_member *m = &members->list[i];
        const struct raftd_member *lost =
            m->is_learner && !m->removed ? predecessor_of(members, m->id) : NULL;

        if (lost != NULL && !replacement_has_successor(members, m->id))
            return carry_on(v, lost, m);
    }
    for (size_t i = 0; i < members->count && step.action != REPLACEMENT_ADD; i++) {
        const struct raftd_member *m = &members->list[i];

        /* An operator who promotes the successor by hand also decides about the lost member. */
        if (!raftd_member_is_voter(m) || !is_lost(v, m) ||
            replacement_has_successor(members, m->id))
            continue;
        /* The search continues, because the member that is in the way can be replaced first. */
        if (risks_fork(v, m->id))
            step = (struct replacement_step){.action = REPLACEMENT_HOLD, .lost = m->id};
        else
            step = begin(v, m->id);
    }
    return step;
}
