/*
 * What a CA host does when another says that it is no member, and how both sides notice a split.
 *
 * split_decision.c decides whether this host gives up the CA key. If it keeps the key, it reports the
 * split. Once Raft has contradicted a host that declared the others lost, the registry's table `splits`
 * has that host, and it is never believed again, not even during a later outage.
 *
 * Without a quorum, the word may be that of a host whose removal this one has missed. So the files are
 * only set aside, and are taken back once a CA host accepts this host and has removed the informant.
 */
#include <assert.h>
#include <time.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/trust/call.h"
#include "lib/trust/files.h"
#include "lib/trust/split_brain.h"
#include "lib/trust/way_back.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "trustd/exchange_internal.h"
#include "trustd/own_files.h"
#include "trustd/split_decision.h"

enum { ASK_MS = 2000 };
enum { WATCH_MS = SPLIT_NOTICE_MS / 3, WATCH_SPLIT_MS = 1000 };

/* ---- the side that was declared lost ---- */

static bool has_notice(const struct trustd *t, const char *id)
{
    uint64_t notice_ms = peers_get(&t->peers, id)->notice_ms;

    return notice_ms != 0 && clock_monotonic_ms() < notice_ms + SPLIT_NOTICE_MS;
}

static bool has_sent_notice(const struct trustd *t, const struct visit *v)
{
    return v->response.json == NULL && has_notice(t, v->id);
}

/* A refusal does not say so, but nothing else revokes half of the voters at once. */
static bool has_taken_over(const struct trustd *t, const struct visit *v)
{
    const json_t *revoked = v->response.revoked;
    size_t count = 0;

    if (v->error.code != TRUST_REMOVED)
        return has_sent_notice(t, v);
    FOR_EACH_HOST(host, t->registry) {
        count += cluster_counts(t, host.id) && list_has_text(revoked, host.id);
    }
    return 2 * count >= cluster_count_voters(t);
}

/* The local member may never hear of it, as when the others refuse its certificate. */
static bool has_new_dismissal(const struct trustd *t, const struct visit *v)
{
    return v->error.code == TRUST_DENIED &&
           v->response.dismissals > host_of(t, t->self.key_id).dismissals;
}

/* Just after a promotion, another CA host may still have this host as dismissed. */
static bool refuses(const struct trustd *t, const struct visit *v)
{
    if (v->error.code == TRUST_DENIED && v->response.is_dismissed)
        return has_new_dismissal(t, v) || !t->has_member ||
               cluster_member_of(t, host_of(t, t->self.key_id)) == NULL;
    return v->error.code == TRUST_REMOVED || has_sent_notice(t, v);
}

/* The informant may have revoked hosts that are healthy, so only this host's keys are taken. */
static void give_way(struct trustd *t, const struct visit *v)
{
    json_auto_t *own = host_file_removal(registry_keys_of(t->registry, t->self.key_id), v->id);
    struct trust_error e;

    if (v->error.code == TRUST_DENIED) {
        log_info("%s says that this host is no longer a member; setting the CA key aside", v->name);
        if (trust_drop_authority(t->dir, &e) < 0)
            log_error("%s", e.text);
    } else {
        trust_fail(&e, TRUST_REMOVED, "%s was removed from the cluster", t->self.name);
        log_error("%s says: %s; setting the CA key aside", v->name, e.text);
        trust_note_outcome(t->dir, t->key, &e, own);
    }
    identity_follow(t);
}

static bool is_split_peer(const struct trustd *t, const char *id)
{
    return peers_get(&t->peers, id)->has_taken_over || registry_split(t->registry, id).exists;
}

static void note_split_peer(struct trustd *t, const struct visit *v, bool has_quorum)
{
    if (!is_split_peer(t, v->id))
        log_error(SPLIT_BRAIN_FORMAT, v->name, v->address);
    peers_edit(&t->peers, v->id)->has_taken_over = true;
    if (has_quorum)
        trust_note_split(t->dir);
    if (has_quorum && !registry_split(t->registry, v->id).exists)
        registry_add_event(t->registry, TABLE_SPLITS, v->id, time(NULL));
}

/* Whether a CA host that accepts this host has seen Raft contradict `id`. */
static bool is_contradicted(const struct exchange *x, const struct trustd *t, const char *id)
{
    for (size_t i = 0; i < x->count; i++)
        if (exchange_was_heard(t, &x->visits[i]) &&
            registry_split(x->visits[i].response.registry, id).exists)
            return true;
    return registry_split(t->registry, id).exists;
}

/* Starts or stops the timer, and returns its time. */
static uint64_t time_lack_of_quorum(const struct exchange *x, struct trustd *t, bool is_confirmed)
{
    bool is_disputed = false;

    for (size_t i = 0; i < x->count; i++)
        is_disputed |= has_taken_over(t, &x->visits[i]) || has_new_dismissal(t, &x->visits[i]);
    if (!is_disputed || is_confirmed || !t->has_member)
        t->no_quorum_since_ms = 0;
    else if (t->no_quorum_since_ms == 0)
        t->no_quorum_since_ms = clock_monotonic_ms();
    return t->no_quorum_since_ms != 0 ? clock_monotonic_ms() - t->no_quorum_since_ms : 0;
}

/* A host that has missed a removal may have its refusal from the removed hosts. */
static bool refuses_credibly(const struct exchange *x, const struct trustd *t,
                             const struct visit *v)
{
    return refuses(t, v) && !registry_is_absent(t->registry, v->id) &&
           !exchange_is_disowned(x, t, v) && !is_contradicted(x, t, v->id);
}

/* Adds what the exchange shows to `facts`. Returns the informant, or NULL. A host that reports an
 * ordinary removal is preferred to one that took over. */
static const struct visit *collect_facts(const struct exchange *x, const struct trustd *t,
                                         struct split_facts *facts)
{
    const struct visit *informant = NULL;

    for (size_t i = 0; i < x->count; i++) {
        const struct visit *v = &x->visits[i];

        if (!refuses_credibly(x, t, v))
            continue;
        if (informant == NULL || !has_taken_over(t, v))
            informant = v;
        facts->refusing += cluster_counts(t, v->id);
    }
    facts->has_informant = informant != NULL;
    facts->informant_took_over = informant != NULL && has_taken_over(t, informant);
    facts->is_voter = cluster_counts(t, t->self.key_id);
    facts->accepting = exchange_count_heard(x, t);
    facts->voters = cluster_count_voters(t);
    return informant;
}

void split_hear_refusals(const struct exchange *x, struct trustd *t, bool takes_over,
                         bool is_confirmed)
{
    struct split_facts facts = {.is_taking_over = takes_over,
                                .is_confirmed = is_confirmed,
                                .no_quorum_ms = time_lack_of_quorum(x, t, is_confirmed)};
    const struct visit *informant = collect_facts(x, t, &facts);
    bool has_quorum = facts.is_confirmed && facts.is_voter;

    if (split_gives_up_key(split_decide(&facts))) {
        assert(!has_quorum);
        give_way(t, informant);
    }
    for (size_t i = 0; i < x->count; i++) {
        const struct visit *v = &x->visits[i];

        if (v->error.code == TRUST_OK)
            peers_edit(&t->peers, v->id)->has_taken_over = false;
        /* An only member may be in the middle of a rescue of its own. */
        if (has_taken_over(t, v) && !exchange_is_disowned(x, t, v))
            note_split_peer(t, v, has_quorum && facts.voters > 1);
    }
}

void split_take_notice(struct trustd *t, struct request *r)
{
    trustd_assert_locked();
    peers_edit(&t->peers, r->caller)->notice_ms = clock_monotonic_ms();
    /* A member that has never had a quorum beside the caller's is only waiting to give way. */
    respond_split(r->out, registry_split(t->registry, r->caller).exists);
}

static void take_way_back(const struct trustd *t)
{
    json_auto_t *request = json_object();
    struct trust_error e;
    int r = trust_take_way_back(t->dir, t->key, request, &t->self, &e);

    if (r < 0)
        log_error("%s", e.text);
    else if (r > 0)
        log_warn(
            "most members accept this host, and had removed a member that it trusted; returning to them");
}

/* Whether the CA host accepts this one, and has removed the informant. */
static bool refutes(const struct trustd *t, struct host_record host, const char *informant)
{
    const struct trust_peer peer = {
        .address = host.address, .port = t->self.trust_port, .own_key = t->key, .key_id = host.id};
    struct trust_error ignored;
    json_t *json = NULL;
    int r = trust_call(&peer, "sync", NULL, ASK_MS, &json, &ignored);
    CLEANUP(peer_response_fini) struct peer_response response = peer_response_decode(json);

    return r == 0 && registry_host(response.registry, informant).is_removed;
}

void split_reconsider(const struct trustd *t)
{
    CLEANUP(host_file_fini) struct host_file own = host_file_read(t->dir);
    json_auto_t *registry = trust_file_read_json(t->dir, TRUST_ASIDE_REGISTRY_FILE, NULL);
    const char *informant = own.informant;

    if (*informant == '\0') {
        take_way_back(t);
        return;
    }
    FOR_EACH_HOST(host, registry) {
        struct trust_error e;

        if (!host.is_ca_host || strcmp(host.id, informant) == 0 ||
            strcmp(host.id, t->self.key_id) == 0 || !refutes(t, host, informant))
            continue;
        log_warn("%s says that this host is a member, and that %s, which said otherwise, was "
                 "removed; taking the CA key back",
                 host.name, registry_host(registry, informant).name);
        if (trust_take_back(t->dir, t->key, &e) < 0)
            log_error("%s", e.text);
        return;
    }
}

/* ---- the side that took over ---- */

const char *split_host_at(const struct trustd *t, const char *address)
{
    FOR_EACH_HOST(host, t->registry) {
        if (host.is_live && strcmp(host.address, address) == 0)
            return host.id;
    }
    return NULL;
}

static bool is_denied(const struct visit *v)
{
    return v->error.code == TRUST_DENIED && !v->response.is_dismissed;
}

/* For the members that do not know this host (successors.c). A visit takes the second response if that
 * says whether there is a split. Waits. */
static int declare_lost(struct exchange *x, struct trustd *t, struct trust_error *e)
{
    CLEANUP(exchange_fini) struct exchange calls = {0};

    for (size_t i = 0; i < x->count; i++)
        if (is_denied(&x->visits[i]))
            exchange_add(&calls, t, x->visits[i].id,
                         introductions_make(t, peer_request_declare_lost));
    if (calls.count > 0 && exchange_run(&calls, t, e) < 0)
        return -1;
    for (size_t i = 0; i < calls.count; i++) {
        struct visit *call = &calls.visits[i], *v = exchange_find(x, call->id);

        if (!call->response.tells_split)
            continue;
        peer_response_fini(&v->response);
        v->response = call->response;
        call->response = (struct peer_response){0};
        v->error = call->error;
    }
    return 0;
}

/* Of the members that were declared lost together with `id`. */
static bool majority_responds(const struct exchange *x, const struct trustd *t, const char *id)
{
    int64_t lost_at = registry_lost(t->registry, id).version;
    size_t members = 0, responses = 0;

    FOR_EACH_LOST(record, t->registry) {
        const struct visit *v = exchange_find(x, record.id);

        if (record.version != lost_at)
            continue;
        members++;
        responses += v != NULL && v->response.json != NULL;
    }
    return 2 * responses > members;
}

/* A member that denies the caller without taking its declaration tells nothing of its quorum. */
static bool survives(const struct exchange *x, const struct trustd *t, const struct visit *v)
{
    if (is_denied(v) && !v->response.tells_split)
        return majority_responds(x, t, v->id);
    return v->error.code == TRUST_REMOVED || v->response.is_split || v->response.is_dismissed;
}

static void note_survivors(const struct exchange *x, struct trustd *t)
{
    FOR_EACH_PEER(peer, &t->peers)
        peer->survives &= exchange_find(x, peer->id) != NULL;
    t->is_watching = false;
    for (size_t i = 0; i < x->count; i++) {
        const struct visit *v = &x->visits[i];
        struct peer_observation *peer = peers_edit(&t->peers, v->id);
        bool was_known = peer->survives;

        t->is_watching |= v->response.json != NULL;
        peer->survives = survives(x, t, v);
        if (peer->survives && !was_known)
            log_error("the cluster is split: %s at %s was declared lost, but continues in the "
                      "former cluster",
                      v->name, v->address);
    }
}

/* The request has no registry, and nothing of the response is merged. A member that has given way no
 * longer listens, and one that has removed or replaced this host says so. */
int split_watch(struct trustd *t, struct trust_error *e)
{
    CLEANUP(exchange_fini) struct exchange x = {0};

    if (t->watched_ms != 0 &&
        clock_monotonic_ms() < t->watched_ms + (t->is_watching ? WATCH_SPLIT_MS : WATCH_MS))
        return 0;
    FOR_EACH_LOST(record, t->registry) {
        if (split_host_at(t, host_of(t, record.id).address) == NULL)
            exchange_add(&x, t, record.id, peer_request_took_over());
    }
    if (x.count > 0 && (exchange_run(&x, t, e) < 0 || declare_lost(&x, t, e) < 0))
        return -1;
    t->watched_ms = x.count > 0 ? clock_monotonic_ms() : 0;
    note_survivors(&x, t);
    return 0;
}

json_t *split_describe(const struct trustd *t)
{
    json_t *list = json_array();

    trustd_assert_locked();
    FOR_EACH_HOST(host, t->registry) {
        /* Nobody syncs with a member that a standby has replaced, so only its notices tell. */
        bool took_over = host.is_live && (is_split_peer(t, host.id) ||
                                          (host.is_dismissed && has_notice(t, host.id)));

        if (took_over || peers_get(&t->peers, host.id)->survives)
            json_array_append_new(list, describe_split_host(host.name, host.address, took_over));
    }
    return list;
}
