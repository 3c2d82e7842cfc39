/*
 * Finds out which application hosts and standbys are present. One that is must not be replaced. One that is not
 * blocks the removal of a member, because it would go on trusting that member.
 *
 * Hosts are never called, so a host is present once it has asked a member that stays. That takes
 * seconds, during which the command repeats its request.
 */
#include <time.h>
#include "lib/util/buf.h"
#include "lib/util/clock.h"
#include "trustd/exchange_internal.h"

enum {
    /* A host that asks less often is present if it has asked within its period before this wait ends. */
    WAIT_MS = 5000,
    LATENESS_MS = 7000, /* of a host that first tries members that are down */
    DECLINE_MS = 10000,
    /* A command asks all members in turn, and waits for those that are down, before it returns here. */
    ABANDONED_MS = 60000,
    NAMES_SHOWN = 10,
};

static int64_t now_ms(void)
{
    return (int64_t)clock_monotonic_ms();
}

static bool is_called(struct host_record host)
{
    return host.is_live && !host.is_proxy_key &&
           (host.present_role == TRUST_PROXY || host.present_role == TRUST_STANDBY);
}

int roll_call_note_refresh(struct trustd *t, struct request *r)
{
    if (now_ms() < t->declines_until_ms && is_called(host_of(t, r->caller)))
        return trust_fail(&r->error, TRUST_BUSY, "%s is about to be removed", t->self.name);
    peers_edit(&t->peers, r->caller)->refreshed_ms = now_ms();
    return 0;
}

void roll_call_respond(struct trustd *t, struct request *r)
{
    if (strcmp(r->in.sync.roll_call, t->self.key_id) == 0)
        t->declines_until_ms = now_ms() + DECLINE_MS;
    respond_roll_call(r->out, &t->peers, now_ms());
}

/* Notes in `heard` when each host last asked a voter that stays. That is not kept, because another roll
 * call may be for one of those voters. Waits. */
static int collect(struct trustd *t, const char *departing, json_t *heard, struct trust_error *e)
{
    CLEANUP(exchange_fini) struct exchange x = {0};
    int64_t asked_ms = now_ms();
    char digest[PKI_ID_BYTES];
    const char *id;
    json_t *value;

    registry_digest(t->registry, digest);
    FOR_EACH_HOST(host, t->registry) {
        if (cluster_counts(t, host.id) && strcmp(host.id, t->self.key_id) != 0 &&
            !unreached_includes(t, host.name))
            exchange_add(&x, t, host.id,
                         peer_request_sync(
                             &(struct sync_request){.digest = digest, .roll_call = departing}));
    }
    if (exchange_run(&x, t, e) < 0)
        return -1;
    FOR_EACH_PEER(peer, &t->peers)
        json_object_set_new(heard, peer->id, json_integer(peer->refreshed_ms));
    for (size_t i = 0; i < x.count; i++) {
        json_t *quiet = x.visits[i].response.quiet_ms;

        if (!exchange_was_heard(t, &x.visits[i]))
            continue;
        if (strcmp(x.visits[i].id, departing) == 0)
            continue; /* It is asked only so that it declines. */
        json_object_foreach(quiet, id, value) {
            int64_t at_ms = asked_ms - MAX(json_integer_value(value), (json_int_t)0);

            if (host_of(t, id).exists && at_ms > field_number(heard, id))
                json_object_set_new(heard, id, json_integer(at_ms));
        }
    }
    return 0;
}

bool roll_call_is_silent(const struct trustd *t, const char *id, size_t voters)
{
    int64_t heard_ms = MAX(peers_get(&t->peers, id)->refreshed_ms, (int64_t)t->started_ms);

    return registry_is_silent(t->registry, id, now_ms() - heard_ms, voters, time(NULL));
}

static size_t list_missing(const struct trustd *t, const json_t *heard, int64_t since_ms,
                           struct buf *ret)
{
    size_t count = 0;

    FOR_EACH_HOST(host, t->registry) {
        if (!is_called(host) || field_number(heard, host.id) >= MAX(since_ms, (int64_t)1))
            continue;
        if (count++ < NAMES_SHOWN)
            buf_appendf(ret, "%s%s", ret->len > 0 ? ", " : "", host.name);
    }
    if (count > NAMES_SHOWN)
        buf_appendf(ret, " and %zu more", count - NAMES_SHOWN);
    return count;
}

static bool has_called_hosts(const struct trustd *t)
{
    FOR_EACH_HOST(host, t->registry) {
        if (is_called(host))
            return true;
    }
    return false;
}

/* A departing member that responds serves hosts again during a long pause between two requests, so the
 * hosts need new time to ask another member. */
static struct roll_call continue_call(struct trustd *t, struct host_record host)
{
    struct roll_call *call = &peers_edit(&t->peers, host.id)->roll_call;
    int64_t now = now_ms(), pause_ms = now - call->repeated_ms;

    if (call->began_ms == 0 || pause_ms > ABANDONED_MS)
        call->began_ms = call->waits_since_ms = now;
    else if (pause_ms > DECLINE_MS && !unreached_includes(t, host.name))
        call->waits_since_ms = now;
    call->repeated_ms = now;
    return *call;
}

int roll_call_check_removal(struct trustd *t, const char *id, struct trust_error *e)
{
    struct host_record host = host_of(t, id);
    int64_t period_ms = MAX(registry_refresh_ms(t->registry), (int64_t)WAIT_MS);
    CLEANUP(buf_fini) struct buf missing = BUF_INIT;
    json_auto_t *heard = json_object();
    struct roll_call call;
    int64_t since_ms, overdue_ms;
    const char *name;

    /* A member that is out already has all the power that a refusal could keep from it. */
    if (!host.is_ca_host || cluster_member_of(t, host) == NULL || !has_called_hosts(t))
        return 0;
    call = continue_call(t, host);
    if (collect(t, id, heard, e) < 0)
        return -1;
    /* Raft may go on refusing the removal, so an answer counts for a limited time. */
    overdue_ms = now_ms() - period_ms - LATENESS_MS;
    since_ms = MAX(call.began_ms - (period_ms - WAIT_MS), overdue_ms);
    if (list_missing(t, heard, since_ms, &missing) == 0)
        return 0;
    name = host_of(t, id).name;
    if (call.waits_since_ms > overdue_ms)
        return trust_fail(e, TRUST_BUSY,
                          "%s" TRUST_NOT_REMOVED_YET
                          "these hosts have been in contact, unless you add "
                          "--ignore-absent: %.*s",
                          name, (int)missing.len, (const char *)missing.data);
    peers_edit(&t->peers, id)->roll_call = (struct roll_call){0};
    return trust_fail(e, TRUST_CONFLICT,
                      "%s" TRUST_NOT_REMOVED "these hosts are absent and would go on trusting "
                      "it: %.*s. Bring them back, or remove those that will never run again. To go "
                      "ahead anyway, add --ignore-absent, and keep %s off until they are back",
                      name, (int)missing.len, (const char *)missing.data, name);
}

/* The host may have been lost just after its last request, so only a later one shows that it runs. */
int roll_call_find(struct trustd *t, const char *id, bool *ret_is_present, struct trust_error *e)
{
    int64_t period_ms = MAX(registry_refresh_ms(t->registry), (int64_t)WAIT_MS);
    struct roll_call call = continue_call(t, host_of(t, id));
    json_auto_t *heard = json_object();
    int64_t heard_ms;

    if (collect(t, id, heard, e) < 0)
        return -1;
    heard_ms = field_number(heard, id);
    *ret_is_present = heard_ms > call.waits_since_ms;
    if (!*ret_is_present && heard_ms != 0 && heard_ms > now_ms() - period_ms - LATENESS_MS)
        return trust_fail(e, TRUST_BUSY,
                          "%s" TRUST_NOT_REMOVED_YET "it has stayed silent for some seconds",
                          host_of(t, id).name);
    peers_edit(&t->peers, id)->roll_call = (struct roll_call){0};
    return 0;
}
