/*
 * Which Raft member each host is, and what follows when that member has gone. Of a removed member, Raft
 * keeps only the ID, so the registry notes it. A token admits a host for one membership: the next one
 * needs another token, unless the host is a standby and the leader chooses it.
 */
#include <time.h>
#include "lib/log/log.h"
#include "lib/trust/numbers.h"
#include "trustd/trustd.h"

enum {
    /* Covers the time until a majority acts on the removal. */
    KEEP_KEY_S = 120,
    /* For repeating an interrupted `leave --keep-proxy`. */
    RESUME_S = 3600,
};

static struct membership_record membership_of(const struct trustd *t, const char *id)
{
    return registry_membership(t->registry, id);
}

static bool is_vacant(struct membership_record membership)
{
    return *membership.member == '\0';
}

/* Any voter's clock may have set the deadline, and a revocation cannot be undone. */
static bool has_passed(const struct trustd *t, int64_t deadline)
{
    return deadline == 0 || deadline <= time(NULL) - t->clock_lead_s;
}

static bool keeps_key(const struct trustd *t, struct membership_record membership)
{
    return !has_passed(t, bounded(membership.keeps_key_until));
}

static bool rejoins(const struct trustd *t, struct membership_record membership)
{
    return membership.rejoins && (is_vacant(membership) || keeps_key(t, membership));
}

bool membership_match(const struct trustd *t, const char *id, const struct raft_member *member)
{
    struct membership_record membership = membership_of(t, id);

    return member != NULL && (is_vacant(membership) || strcmp(membership.member, member->id) == 0);
}

void membership_take(struct trustd *t, const char *id, const struct raft_member *member)
{
    struct membership_record membership = membership_of(t, id);

    if (strcmp(membership.member, member->id) != 0 || membership.is_learner != member->is_learner)
        registry_put_membership(t->registry,
                                &(struct membership_record){.id = id,
                                                            .member = member->id,
                                                            .is_learner = member->is_learner},
                                time(NULL));
}

void membership_vacate(struct trustd *t, const char *id, bool may_rejoin)
{
    registry_put_membership(
        t->registry, &(struct membership_record){.id = id, .rejoins = may_rejoin}, time(NULL));
}

bool membership_may_join(const struct trustd *t, const char *id)
{
    struct host_record host = host_of(t, id);
    struct membership_record membership = membership_of(t, id);
    const struct raft_member *member = cluster_member_of(t, host);

    if (rejoins(t, membership))
        return true;
    if (member == NULL)
        return !membership.exists && !host.was_appointed;
    return membership_match(t, id, member) && (!host.is_dismissed || !is_vacant(membership));
}

void membership_appoint_ca_hosts(struct trustd *t)
{
    FOR_EACH_HOST(host, t->registry) {
        const struct raft_member *member = cluster_member_of(t, host);

        if (member == NULL || member->is_learner || !host.is_live || host.is_ca_host ||
            peers_get(&t->peers, host.id)->is_revoked_in_raft ||
            !membership_match(t, host.id, member) || strcmp(member->name, host.name) != 0 ||
            member != cluster_find_address(t, host.address))
            continue;
        host_mark_appointed(host);
        if (host.is_dismissed)
            host_set_dismissed(host, false, time(NULL));
        log_info("%s votes, and may have the CA key", member->name);
    }
}

void membership_dismiss(struct host_record host)
{
    log_info("%s is no longer a member, and has to give up the CA key", host.name);
    host_set_dismissed(host, true, time(NULL));
}

/* A standby's learner is left out, because the leader removes it if the lost member returns. */
void membership_note(struct trustd *t)
{
    FOR_EACH_HOST(host, t->registry) {
        const struct raft_member *member = cluster_member_of(t, host);
        bool is_joining = member != NULL && member->is_learner && host.is_live &&
                          host.role == TRUST_MEMBER && membership_may_join(t, host.id);

        if ((cluster_votes(t, host.id) || is_joining) && membership_match(t, host.id, member))
            membership_take(t, host.id, member);
    }
}

/* It needs no majority, because `leave` does not. A CA host that misses it only grants less. */
int membership_keep_key(struct trustd *t, struct request *r, bool to_rejoin)
{
    const struct raft_member *member = cluster_member_of(t, host_of(t, r->caller));
    struct membership_record old = membership_of(t, r->caller);
    int64_t now = time(NULL);
    struct sync_result sync;

    if (!membership_match(t, r->caller, member) || !membership_may_join(t, r->caller) ||
        strcmp(r->caller, t->self.key_id) == 0 ||
        (old.rejoins == to_rejoin && old.keeps_key_until > now + KEEP_KEY_S * 3 / 4))
        return 0;
    registry_put_membership(t->registry,
                            &(struct membership_record){.id = r->caller,
                                                        .member = member->id,
                                                        .is_learner = member->is_learner,
                                                        .keeps_key_until = now + KEEP_KEY_S,
                                                        .rejoins = to_rejoin},
                            now);
    if (sync_save(t, &r->error) < 0)
        return -1;
    return exchange_with_ca_hosts(t, &(struct sync_args){.request = r, .push = true}, &sync,
                                  &r->error);
}

static bool is_lost(const struct trustd *t, const char *id)
{
    struct host_record host = host_of(t, id);
    struct membership_record membership = membership_of(t, id);

    if (is_vacant(membership))
        return host.is_ca_host && cluster_member_of(t, host) == NULL;
    return host.is_live && cluster_find_id(t, membership.member) == NULL;
}

json_t *membership_find_lost(const struct trustd *t)
{
    json_t *lost = json_object();

    FOR_EACH_HOST(host, t->registry) {
        if (is_lost(t, host.id))
            json_object_set_new(lost, host.id, json_string(membership_of(t, host.id).member));
    }
    return lost;
}

void membership_postpone(struct trustd *t, const char *id)
{
    struct membership_record membership = membership_of(t, id);
    int64_t now = time(NULL);

    registry_put_membership(t->registry,
                            &(struct membership_record){.id = id,
                                                        .member = membership.member,
                                                        .is_learner = membership.is_learner,
                                                        .revoke_at = now + RESUME_S},
                            now);
}

void membership_end_postponement(struct trustd *t, const char *id)
{
    struct membership_record membership = membership_of(t, id);

    if (!has_passed(t, bounded(membership.revoke_at)))
        membership_set_revoke_at(membership, 1, time(NULL));
}

enum departure membership_departure(const struct trustd *t, const char *id, const char *member,
                                    const struct member_view *view)
{
    struct membership_record membership = membership_of(t, id);
    enum view_removal removal = member_view_removal(view, member);
    const struct raft_member *next = cluster_member_of(t, host_of(t, id));
    /* The view has no removed learners. */
    bool is_requested = removal == VIEW_REMOVED_ON_REQUEST ||
                        (membership.is_learner && removal == VIEW_NOT_REMOVED);
    json_auto_t *voters = cluster_addresses(t);

    if (!is_lost(t, id) || strcmp(membership.member, member) != 0)
        return DEPARTURE_NONE;
    /* The view may be a moment behind the list. */
    for (size_t i = 0; i < view->count; i++) {
        if (!is_vacant(membership) && strcmp(view->members[i].id, member) == 0)
            return DEPARTURE_NONE;
    }
    if (removal == VIEW_REPLACED && (next == NULL || next->is_learner))
        return DEPARTURE_REPLACED;
    /* A restore gives the only member another ID. */
    if (next != NULL && t->cluster.count == 1)
        return DEPARTURE_RETURNED;
    if (next != NULL)
        return is_requested && !rejoins(t, membership) ? DEPARTURE_FINAL : DEPARTURE_RETURNED;
    if (rejoins(t, membership))
        return DEPARTURE_REJOINS;
    if (membership.revoke_at != 0)
        return has_passed(t, bounded(membership.revoke_at)) ? DEPARTURE_FINAL : DEPARTURE_NONE;
    if (keeps_key(t, membership))
        return DEPARTURE_LEAVES;
    /* An only member may have been forced by mistake, beside a cluster that needs its CA. */
    if (!is_requested && json_object_size(voters) < 2)
        return DEPARTURE_NONE;
    return DEPARTURE_FINAL;
}
