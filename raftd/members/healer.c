/*
 * Carries out replacements on the leader. Absence is counted in ticks of the current leadership, so
 * neither a pause of this process nor a time without a leader is held against another member.
 */
#include "raftd/members/healer.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/core/raft.h"
#include "raftd/members/reconfig.h"
#include "raftd/members/replacement.h"
#include "raftd/members/spares.h"
#include "raftd/members/table.h"

enum {
    REMIND_MS = 10 * 60 * 1000,
    REFUSAL_TIMEOUTS = 10, /* A step may wait so long for its check without a warning. */
};

struct absences {
    struct {
        uint64_t id, away_ms;
    } list[RAFT_MEMBERS_MAX];
    size_t count;
};

struct healer {
    struct healer_args args;
    const struct raft *raft; /* during a tick */
    struct spares spares;
    struct spares refused; /* kept to log each of them once */
    struct absences absences;
    raft_term term; /* of the leadership in which the absences were counted */
    /* A learner has caught up when it reaches a commit index that is at most an election timeout
     * old (Raft thesis §4.2.1). */
    raft_index goal;
    uint64_t goal_until_ms;
    uint64_t stuck_id; /* the lost member of the last warning */
    struct log_pace stuck_pace;
    uint64_t refused_ms; /* for which the present step has been refused */
    struct log_pace refusal_pace;
    uint64_t replaced_count;
};

struct healer *healer_new(const struct healer_args *args)
{
    struct healer *h = xcalloc(1, sizeof(*h));

    h->args = *args;
    return h;
}

void healer_free(struct healer *h)
{
    if (h == NULL)
        return;
    spares_fini(&h->spares);
    spares_fini(&h->refused);
    free(h);
}

void healer_on_offer(struct healer *h, struct bytes peer_urls, const char *refusal, uint64_t now_ms)
{
    const struct spare *spare =
        spares_offer(refusal != NULL ? &h->refused : &h->spares, peer_urls, now_ms);

    spares_withdraw(refusal != NULL ? &h->spares : &h->refused, peer_urls);
    if (spare != NULL && refusal != NULL)
        log_warn("refusing the standby at %s: %s", spare->peer_urls, refusal);
    else if (spare != NULL && h->args.replace_after_ms == 0)
        log_warn("a standby is available at %s, but this leader will replace no member: "
                 "replace-after is not set here",
                 spare->peer_urls);
    else if (spare != NULL)
        log_info("a standby is available at %s", spare->peer_urls);
}

size_t healer_spare_count(const struct healer *h)
{
    const struct spare *usable[SPARES_MAX];

    return spares_usable(&h->spares, h->args.members, usable);
}

size_t healer_list_spares(const struct healer *h, const struct spare **ret)
{
    return spares_usable(&h->spares, h->args.members, ret);
}

uint64_t healer_replaced_count(const struct healer *h)
{
    return h->replaced_count;
}

/* ---- the leader's view ---- */

static uint64_t away_ms(const struct healer *h, uint64_t id)
{
    for (size_t i = 0; i < h->absences.count; i++)
        if (h->absences.list[i].id == id)
            return h->absences.list[i].away_ms;
    return 0;
}

static bool is_under_repair(const struct healer *h, uint64_t id)
{
    return h->args.is_under_repair != NULL && h->args.is_under_repair(h->args.repair_user, id);
}

static void count_absences(struct healer *h)
{
    struct absences now = {0};

    for (size_t i = 0; i < h->args.members->count; i++) {
        const struct raftd_member *m = &h->args.members->list[i];

        if (m->removed || (h->args.is_there(h->args.user, m->id) && !is_under_repair(h, m->id)))
            continue;
        now.list[now.count].id = m->id;
        now.list[now.count++].away_ms = away_ms(h, m->id) + h->args.heartbeat_ms;
    }
    h->absences = now;
}

static void move_goal(struct healer *h, uint64_t now_ms)
{
    struct raft_status status;

    if (now_ms < h->goal_until_ms)
        return;
    raft_get_status(h->raft, &status);
    h->goal = status.commit_index;
    h->goal_until_ms = now_ms + h->args.election_ms;
}

struct replacement_health healer_health_of(void *user, uint64_t id)
{
    const struct healer *h = user;
    struct raft_progress progress;

    return (struct replacement_health){
        .away_ms = away_ms(h, id),
        .caught_up = raft_get_progress(h->raft, id, &progress) && progress.match_index >= h->goal,
    };
}

static bool risks_fork(void *user, uint64_t id)
{
    const struct healer *h = user;

    return h->args.find_fork_risk(h->args.user, id) != 0;
}

/* ---- steps ---- */

static bool propose(struct healer *h, enum proto_conf_op op, uint64_t id, const char *peer_urls)
{
    const struct proto_conf_change change = {
        .op = op,
        .member = {.id = id,
                   .is_learner = op == PROTO_CONF_ADD_LEARNER,
                   .peer_urls = bytes_str(peer_urls)},
    };

    if (h->args.propose(h->args.user, &change))
        return true;
    h->refused_ms += h->args.heartbeat_ms;
    return false;
}

static void warn_refused(struct healer *h, const struct replacement_step *step, uint64_t now_ms)
{
    if (h->refused_ms >= REFUSAL_TIMEOUTS * h->args.election_ms &&
        log_pace_every(&h->refusal_pace, REMIND_MS, now_ms, NULL))
        log_warn("replacing member %" PRIx64 " has waited for %" PRIu64
                 " s, because learner %" PRIx64 " or another member is not healthy",
                 step->lost, h->refused_ms / 1000, step->successor);
}

static void warn_stuck(struct healer *h, uint64_t lost, const char *why, uint64_t now_ms)
{
    if (lost != h->stuck_id)
        h->stuck_pace = (struct log_pace){0};
    h->stuck_id = lost;
    if (log_pace_every(&h->stuck_pace, REMIND_MS, now_ms, NULL))
        log_warn("member %" PRIx64 " has been unreachable for %" PRIu64
                 " s and cannot be replaced: %s",
                 lost, away_ms(h, lost) / 1000, why);
}

static void warn_held(struct healer *h, uint64_t lost, uint64_t now_ms)
{
    uint64_t absent = h->args.find_fork_risk(h->args.user, lost);
    CLEANUP(freep) char *why = reconfig_describe_fork_risk(absent, !risks_fork(h, absent));

    warn_stuck(h, lost, why, now_ms);
}

static void add_successor(struct healer *h, const struct replacement_step *step, uint64_t now_ms)
{
    const struct spare *usable[SPARES_MAX];
    size_t count = spares_usable(&h->spares, h->args.members, usable);
    const char *urls;

    if (count == 0) {
        warn_stuck(h, step->lost,
                   h->spares.count == 0
                       ? "no standby is available (standby: true on a proxy)"
                       : "no standby is available at unused peer URLs; for a standby at the lost "
                         "member's URLs, use member remove and member add",
                   now_ms);
        return;
    }
    /* Spares take turns, so that one which cannot join does not keep the others out. */
    urls = usable[step->attempt % count]->peer_urls;
    if (propose(h, PROTO_CONF_ADD_LEARNER, step->successor, urls))
        log_warn("replacing member %" PRIx64 ", step 1 of 3: %s has been unreachable for "
                 "%" PRIu64 " s; adding the standby at %s as learner %" PRIx64,
                 step->lost, raftd_members_find(h->args.members, step->lost)->peer_urls.items[0],
                 away_ms(h, step->lost) / 1000, urls, step->successor);
}

static void take_step(struct healer *h, const struct replacement_step *step, uint64_t now_ms)
{
    switch (step->action) {
    case REPLACEMENT_WAIT:
        break;
    case REPLACEMENT_ADD:
        add_successor(h, step, now_ms);
        break;
    case REPLACEMENT_REMOVE:
        if (propose(h, PROTO_CONF_REMOVE, step->lost, ""))
            log_warn("replacing member %" PRIx64 ", step 2 of 3: learner %" PRIx64
                     " has caught up; removing the lost member",
                     step->lost, step->successor);
        break;
    case REPLACEMENT_PROMOTE:
        if (!propose(h, PROTO_CONF_PROMOTE, step->successor, ""))
            break;
        h->replaced_count++;
        log_warn("replacing member %" PRIx64 ", step 3 of 3: promoting learner %" PRIx64,
                 step->lost, step->successor);
        break;
    case REPLACEMENT_CALL_OFF:
        if (propose(h, PROTO_CONF_REMOVE, step->successor, ""))
            log_warn("replacing member %" PRIx64 " is canceled: the member is back; removing "
                     "learner %" PRIx64,
                     step->lost, step->successor);
        break;
    case REPLACEMENT_DROP:
        if (propose(h, PROTO_CONF_REMOVE, step->successor, ""))
            log_error("replacing member %" PRIx64 " starts over: learner %" PRIx64 " cannot be "
                      "reached at its peer URLs and is removed",
                      step->lost, step->successor);
        break;
    case REPLACEMENT_HOLD:
        warn_held(h, step->lost, now_ms);
        break;
    case REPLACEMENT_GIVE_UP:
        warn_stuck(h, step->lost, "too many attempts have failed; use member remove and member add",
                   now_ms);
        break;
    }
}

void healer_tick(struct healer *h, const struct raft *raft, uint64_t now_ms)
{
    const struct replacement_view view = {
        .members = h->args.members,
        .after_ms = h->args.replace_after_ms,
        .health = healer_health_of,
        .risks_fork = risks_fork,
        .user = h,
    };
    uint64_t refused_ms = h->refused_ms;
    struct replacement_step step;

    spares_expire(&h->spares, now_ms);
    spares_expire(&h->refused, now_ms);
    if (raft_get_state(raft) != RAFT_LEADER)
        return;
    if (h->term != raft_get_term(raft))
        h->absences.count = 0;
    h->term = raft_get_term(raft);
    h->raft = raft;
    count_absences(h);
    move_goal(h, now_ms);
    if (raft_conf_change_allowed(raft) != 0)
        return; /* the member table does not show the newest change yet */
    step = replacement_next(&view);
    take_step(h, &step, now_ms);
    if (h->refused_ms == refused_ms) {
        h->refused_ms = 0;
        h->refusal_pace = (struct log_pace){0};
    }
    warn_refused(h, &step, now_ms);
}
