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

static json_t *seat_of(const struct trustd *t, const char *id)
{
    return registry_get(t->registry, "seats", id);
}

static const json_t *host_of(const struct trustd *t, const char *id)
{
    return registry_get(t->registry, "hosts", id);
}

static bool is_vacant(const json_t *seat)
{
    return field_is(seat, "member", "");
}

/* Any voter's clock may have set the deadline, and a revocation cannot be undone. */
static bool has_passed(const struct trustd *t, int64_t deadline)
{
    return deadline == 0 || deadline <= time(NULL) - t->clock_lead_s;
}

static bool keeps_key(const struct trustd *t, const json_t *seat)
{
    return !has_passed(t, bounded_field(seat, "keeps_key_until"));
}

static bool rejoins(const struct trustd *t, const json_t *seat)
{
    return field_flag(seat, "rejoins") && (is_vacant(seat) || keeps_key(t, seat));
}

static json_t *new_seat(const json_t *member)
{
    return json_pack("{ss sb}", "member", field_text(member, "id"), "learner",
                     field_flag(member, "learner"));
}

bool seats_match(const struct trustd *t, const char *id, const json_t *member)
{
    const json_t *seat = seat_of(t, id);

    return member != NULL &&
           (is_vacant(seat) || field_is(seat, "member", field_text(member, "id")));
}

void seats_take(struct trustd *t, const char *id, const json_t *member)
{
    const json_t *seat = seat_of(t, id);

    if (!field_is(seat, "member", field_text(member, "id")) ||
        field_flag(seat, "learner") != field_flag(member, "learner"))
        registry_put(t->registry, "seats", id, new_seat(member), time(NULL));
}

void seats_vacate(struct trustd *t, const char *id, bool may_rejoin)
{
    registry_put(t->registry, "seats", id, json_pack("{sb}", "rejoins", may_rejoin), time(NULL));
}

bool seats_may_join(const struct trustd *t, const char *id)
{
    const json_t *host = host_of(t, id), *seat = seat_of(t, id);
    const json_t *member = cluster_member_of(t, host);

    if (rejoins(t, seat))
        return true;
    if (member == NULL)
        return seat == NULL && !field_flag(host, "keeper");
    return seats_match(t, id, member) && (!field_flag(host, "dismissed") || !is_vacant(seat));
}

/* In place, so that a loop over the hosts may call it. */
static void set_dismissed(json_t *host, bool is_dismissed)
{
    json_object_set_new(host, "dismissed", json_boolean(is_dismissed));
    json_object_set_new(host, "dismissals",
                        json_integer(bounded_field(host, "dismissals") + is_dismissed));
    json_object_set_new(host, "version", json_integer(MAX(time(NULL), next_version(host))));
}

void seats_appoint_keepers(struct trustd *t)
{
    const char *id;
    json_t *host;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        const json_t *member = cluster_member_of(t, host);

        if (member == NULL || field_flag(member, "learner") || !registry_is_live(host) ||
            registry_is_keeper(host) || json_object_get(t->relayed, id) != NULL ||
            !seats_match(t, id, member) || !field_is(member, "name", field_text(host, "name")) ||
            member != cluster_find(t, "address", field_text(host, "address")))
            continue;
        registry_mark(host, "keeper");
        if (field_flag(host, "dismissed"))
            set_dismissed(host, false);
        log_info("%s votes, and may have the CA key", field_text(member, "name"));
    }
}

void seats_dismiss(json_t *host)
{
    log_info("%s is no longer a member, and has to give up the CA key", field_text(host, "name"));
    set_dismissed(host, true);
}

/* A standby's learner is left out, because the leader removes it if the lost member returns. */
void seats_note(struct trustd *t)
{
    const char *id;
    json_t *host;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        const json_t *member = cluster_member_of(t, host);
        bool is_joining = field_flag(member, "learner") && registry_is_live(host) &&
                          field_is(host, "role", "member") && seats_may_join(t, id);

        if ((cluster_votes(t, id) || is_joining) && seats_match(t, id, member))
            seats_take(t, id, member);
    }
}

/* It needs no majority, because `leave` does not. A keeper that misses it only grants less. */
int seats_keep_key(struct trustd *t, struct request *r, bool to_rejoin)
{
    const json_t *member = cluster_member_of(t, host_of(t, r->caller));
    const json_t *old = seat_of(t, r->caller);
    int64_t now = time(NULL);
    struct sync_result sync;
    json_t *seat;

    if (!seats_match(t, r->caller, member) || !seats_may_join(t, r->caller) ||
        strcmp(r->caller, t->self.key_id) == 0 ||
        (field_flag(old, "rejoins") == to_rejoin &&
         field_number(old, "keeps_key_until") > now + KEEP_KEY_S * 3 / 4))
        return 0;
    seat = new_seat(member);
    json_object_set_new(seat, "keeps_key_until", json_integer(now + KEEP_KEY_S));
    json_object_set_new(seat, "rejoins", json_boolean(to_rejoin));
    registry_put(t->registry, "seats", r->caller, seat, now);
    if (sync_save(t, &r->error) < 0)
        return -1;
    return exchange_with_keepers(t, &(struct sync_args){.request = r, .push = true}, &sync,
                                 &r->error);
}

static bool is_lost(const struct trustd *t, const char *id)
{
    const json_t *host = host_of(t, id), *seat = seat_of(t, id);

    if (is_vacant(seat))
        return registry_is_keeper(host) && cluster_member_of(t, host) == NULL;
    return registry_is_live(host) && cluster_find(t, "id", field_text(seat, "member")) == NULL;
}

json_t *seats_find_lost(const struct trustd *t)
{
    json_t *lost = json_object(), *host;
    const char *id;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        if (is_lost(t, id))
            json_object_set_new(lost, id, json_string(field_text(seat_of(t, id), "member")));
    }
    return lost;
}

void seats_postpone(struct trustd *t, const char *id)
{
    const json_t *seat = seat_of(t, id);
    int64_t now = time(NULL);

    registry_put(t->registry, "seats", id,
                 json_pack("{ss sb sI}", "member",
                           is_vacant(seat) ? "unknown" : field_text(seat, "member"), "learner",
                           field_flag(seat, "learner"), "revoke_at",
                           (json_int_t)now + (keeps_key(t, seat) ? RESUME_S : KEEP_KEY_S)),
                 now);
}

void seats_end_postponement(struct trustd *t, const char *id)
{
    json_t *seat;

    if (has_passed(t, bounded_field(seat_of(t, id), "revoke_at")))
        return;
    seat = json_deep_copy(seat_of(t, id));
    json_object_set_new(seat, "revoke_at", json_integer(1));
    registry_put(t->registry, "seats", id, seat, time(NULL));
}

enum departure seats_departure(const struct trustd *t, const char *id, const char *member,
                               const json_t *view, const struct sync_result *sync)
{
    const json_t *seat = seat_of(t, id), *removed = json_object_get(view, "removed");
    const json_t *next = cluster_member_of(t, host_of(t, id));
    /* The view has no removed learners. */
    bool is_requested = field_is(removed, member, "requested") ||
                        (field_flag(seat, "learner") && json_object_get(removed, member) == NULL);
    /* Otherwise a host may have asked a trustd of release 0.3.0, or none, to keep its key. */
    bool knows_requests =
        sync->all_note_seats && json_is_true(registry_setting(t->registry, "secured"));
    json_auto_t *voters = cluster_addresses(t);
    json_t *listed;
    size_t i;

    if (!is_lost(t, id) || !field_is(seat, "member", member))
        return DEPARTURE_NONE;
    /* The view may be a moment behind the list. */
    json_array_foreach(json_object_get(view, "members"), i, listed) {
        if (!is_vacant(seat) && field_is(listed, "id", member))
            return DEPARTURE_NONE;
    }
    if (field_is(removed, member, "replaced") && (next == NULL || field_flag(next, "learner")))
        return DEPARTURE_REPLACED;
    /* A restore gives the only member another ID. */
    if (next != NULL && json_array_size(json_object_get(t->cluster, "members")) == 1)
        return DEPARTURE_RETURNED;
    /* A trustd of release 0.3.0 adds a removed host again without a token. The time before a
     * postponed revocation is only for becoming a proxy. */
    if (next != NULL)
        return is_requested && (knows_requests || field_number(seat, "revoke_at") != 0) &&
                       !rejoins(t, seat)
                   ? DEPARTURE_FINAL
                   : DEPARTURE_RETURNED;
    if (rejoins(t, seat))
        return DEPARTURE_REJOINS;
    if (field_number(seat, "revoke_at") != 0)
        return has_passed(t, bounded_field(seat, "revoke_at")) ? DEPARTURE_FINAL : DEPARTURE_NONE;
    if (keeps_key(t, seat))
        return DEPARTURE_LEAVES;
    /* An only member may have been forced by mistake, beside a cluster that needs its CA. */
    if (!is_requested && json_object_size(voters) < 2)
        return DEPARTURE_NONE;
    return knows_requests ? DEPARTURE_FINAL : DEPARTURE_UNKNOWN;
}
