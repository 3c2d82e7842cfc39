/*
 * One exchange of the registry with the other CA hosts, whose keys are pinned, and whom to believe in it.
 *
 * Raft decides that. After the responses, the local member reads the member list linearizably, and only
 * the copies of its voters are merged. A member leaves Raft before its key is revoked, so a removed
 * host is not believed, however stale this copy is. absences.c covers a Raft that was itself misled.
 */
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include "lib/log/log.h"
#include "lib/trust/call.h"
#include "lib/trust/renumber.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "trustd/exchange_internal.h"

enum { PULL_MS = 2000, PUSH_MS = 6000, CLOCK_TOLERANCE_S = 60, PASSES_MAX = 3 };

void exchange_fini(struct exchange *x)
{
    for (size_t i = 0; i < x->count; i++) {
        json_decref(x->visits[i].request.body);
        peer_response_fini(&x->visits[i].response);
    }
    free(x->visits);
    *x = (struct exchange){0};
}

struct visit *exchange_add(struct exchange *x, const struct trustd *t, const char *id,
                           struct peer_request request)
{
    struct host_record host = host_of(t, id);
    CLEANUP(freep) char *address = trust_place_of(t->dir, id, host);
    struct visit *v;

    trustd_assert_locked();
    x->visits = xrealloc(x->visits, (x->count + 1) * sizeof(*v));
    v = &x->visits[x->count++];
    *v = (struct visit){.trustd = t, .request = request};
    snprintf(v->id, sizeof(v->id), "%s", id);
    snprintf(v->name, sizeof(v->name), "%s", host.name);
    snprintf(v->address, sizeof(v->address), "%s", address);
    return v;
}

static void *visit_run(void *arg)
{
    struct visit *v = arg;
    const struct trust_peer peer = {.address = v->address,
                                    .port = v->trustd->self.trust_port,
                                    .own_key = v->trustd->key,
                                    .key_id = v->id};
    json_t *response = NULL;

    trust_call(&peer, v->request.operation, v->request.body, v->request.is_push ? PUSH_MS : PULL_MS,
               &response, &v->error);
    v->response = peer_response_decode(response);
    if (v->response.is_too_old)
        trust_fail(&v->error, TRUST_UNREACHABLE, "%s " TRUST_TOO_OLD, v->name);
    return NULL;
}

int exchange_run(struct exchange *x, struct trustd *t, struct trust_error *e)
{
    trustd_pause(t);
    for (size_t i = 0; i < x->count; i++) {
        struct visit *v = &x->visits[i];

        v->is_started = pthread_create(&v->thread, NULL, visit_run, v) == 0;
    }
    for (size_t i = 0; i < x->count; i++) {
        if (x->visits[i].is_started)
            pthread_join(x->visits[i].thread, NULL);
        else
            visit_run(&x->visits[i]);
    }
    return trustd_resume(t, e);
}

static struct visit *end_of(const struct exchange *x)
{
    return x->count > 0 ? x->visits + x->count : x->visits;
}

struct visit *exchange_find(const struct exchange *x, const char *id)
{
    for (size_t i = 0; i < x->count; i++)
        if (strcmp(x->visits[i].id, id) == 0)
            return &x->visits[i];
    return NULL;
}

static struct peer_request request_copy(void)
{
    return peer_request_sync(&(struct sync_request){0});
}

/* A host that is not known as a CA host is never sent the registry. */
static void plan_introduced(struct exchange *x, const struct trustd *t, bool push,
                            const json_t *silent)
{
    FOR_EACH_PEER(peer, &t->peers) {
        const struct introduction *introduction = peer->introduction;
        struct visit *v;

        if (introduction == NULL)
            continue;
        v = exchange_find(x, peer->id);
        if (v == NULL && !push && json_object_get(silent, peer->id) == NULL) {
            v = exchange_add(x, t, peer->id, request_copy());
            v->is_introduced = true;
            snprintf(v->name, sizeof(v->name), "%s", introduction->name);
        }
        if (v != NULL)
            snprintf(v->address, sizeof(v->address), "%s", introduction->address);
    }
}

static void plan(struct exchange *x, const struct trustd *t, bool push, const json_t *silent)
{
    char digest[PKI_ID_BYTES];

    registry_digest(t->registry, digest);
    FOR_EACH_HOST(host, t->registry) {
        if (host.is_ca_host && strcmp(host.id, t->self.key_id) != 0 &&
            json_object_get(silent, host.id) == NULL)
            exchange_add(x, t, host.id,
                         peer_request_sync(&(struct sync_request){
                             .digest = digest, .registry = push ? t->registry : NULL}));
    }
    plan_introduced(x, t, push, silent);
}

/* NULL if it equals the copy that this host had when it asked. */
static json_t *copy_of(const struct visit *v)
{
    return v->error.code == TRUST_OK ? v->response.registry : NULL;
}

static bool is_outdated_by(const json_t *registry, const struct visit *v)
{
    return copy_of(v) != NULL && absences_outdate(registry, v->id, copy_of(v));
}

bool exchange_was_heard(const struct trustd *t, const struct visit *v)
{
    return v->error.code == TRUST_OK && cluster_counts(t, v->id);
}

static bool is_said_removed(const struct exchange *x, const struct trustd *t, const struct visit *v)
{
    for (size_t i = 0; i < x->count; i++) {
        if (!is_outdated_by(t->registry, &x->visits[i]) &&
            registry_host(copy_of(&x->visits[i]), v->id).is_removed)
            return true;
    }
    return false;
}

bool exchange_is_disowned(const struct exchange *x, const struct trustd *t, const struct visit *v)
{
    return is_said_removed(x, t, v) || !host_of(t, v->id).is_ca_host;
}

size_t exchange_count_heard(const struct exchange *x, const struct trustd *t)
{
    size_t heard = cluster_counts(t, t->self.key_id);

    for (size_t i = 0; i < x->count; i++)
        heard += exchange_was_heard(t, &x->visits[i]);
    return heard;
}

/* The absence may be known only to another voter. */
static bool is_outdated(const struct exchange *x, const struct trustd *t, const struct visit *v)
{
    for (size_t i = 0; i < x->count; i++) {
        const struct visit *other = &x->visits[i];

        if (cluster_votes(t, other->id) && !is_outdated_by(t->registry, other) &&
            is_outdated_by(copy_of(other), v))
            return true;
    }
    return is_outdated_by(t->registry, v);
}

static void merge_voters(struct exchange *x, struct trustd *t)
{
    for (struct visit *v = x->visits; v != end_of(x); v++)
        v->is_believed = v->error.code == TRUST_OK && !v->is_introduced &&
                         cluster_votes(t, v->id) && !is_outdated(x, t, v);
    for (struct visit *v = x->visits; v != end_of(x); v++)
        if (v->is_believed && !is_outdated_by(t->registry, v))
            absences_merge(t, v->id, copy_of(v));
    /* These come last, since a known voter may bring the removal that voids an introduction. */
    for (struct visit *v = x->visits; v != end_of(x); v++) {
        if (!v->is_introduced || copy_of(v) == NULL || is_outdated(x, t, v))
            continue;
        v->is_believed =
            cluster_votes(t, v->id) || introductions_name_a_voter(t, v->id, v->address);
        if (v->is_believed)
            absences_merge(t, v->id, copy_of(v));
    }
}

/* An unfinished move is pushed instead, which tells a copy from its original. */
static bool misses_this_host(const struct trustd *t, const struct visit *v)
{
    struct host_record theirs = registry_host(copy_of(v), t->self.key_id);
    struct host_record own = host_of(t, t->self.key_id);

    if (own.is_moving || strcmp(own.address, t->self.address) != 0)
        return false;
    return v->error.code == TRUST_DENIED ||
           (theirs.exists && strcmp(theirs.address, t->self.address) != 0 &&
            theirs.version < own.version);
}

/* Waits. */
static int introduce(const struct exchange *x, struct trustd *t, struct trust_error *e)
{
    CLEANUP(exchange_fini) struct exchange calls = {0};

    for (struct visit *v = x->visits; v != end_of(x); v++) {
        struct visit *call;

        if (!misses_this_host(t, v))
            continue;
        call = exchange_add(&calls, t, v->id, introductions_make(t, peer_request_introduce));
        memcpy(call->address, v->address, sizeof(call->address));
    }
    return calls.count > 0 ? exchange_run(&calls, t, e) : 0;
}

void exchange_take_revocation(struct trustd *t, const char *id)
{
    struct host_record host = host_of(t, id);

    if (strlen(id) != PKI_ID_BYTES - 1 || host.is_removed || strcmp(id, t->self.key_id) == 0 ||
        strcmp(host.owner, t->self.key_id) == 0)
        return;
    if (!host.exists)
        registry_add_unknown_key(t->registry, id);
    host_mark_removed(host_of(t, id));
    host = host_of(t, id);
    log_info("revoked the key of the %s %s", host.role_name, host.name);
    t->is_unsaved = true;
}

/* After a rescue no other host votes, so the others can only take access away. */
static void take_revocations(const struct exchange *x, struct trustd *t)
{
    for (struct visit *v = x->visits; v != end_of(x); v++) {
        json_auto_t *keys = registry_revoked_keys(copy_of(v));

        if (exchange_is_disowned(x, t, v) || is_outdated(x, t, v))
            continue;
        for (size_t i = 0; i < json_array_size(keys); i++)
            exchange_take_revocation(t, json_string_value(json_array_get(keys, i)));
    }
}

/* A former CA host can introduce any number of keys, which no copy has as removed. But a copy that has its
 * departure does not accept their signatures. */
static bool is_former_ca_host(const struct exchange *x, const struct trustd *t,
                              const struct visit *v)
{
    for (const struct visit *other = x->visits; other != end_of(x); other++) {
        const json_t *copy = copy_of(other);
        struct host_record host = registry_host(copy, v->id);

        if (copy == NULL || other == v || is_outdated_by(t->registry, other))
            continue;
        if (v->is_introduced ? !introductions_convince(t, v->id, copy)
                             : !host.is_ca_host && host.version > host_of(t, v->id).version)
            return true;
    }
    return is_said_removed(x, t, v);
}

static bool may_lend(const struct exchange *x, const struct trustd *t, const struct visit *v)
{
    const json_t *copy = copy_of(v);

    return registry_is_usable(copy, t->self.key_id) &&
           (registry_ca(copy, registry_signer(t->registry)).is_retired ||
            absences_outdate(copy, t->self.key_id, t->registry)) &&
           (v->is_introduced ? introductions_convince(t, v->id, t->registry)
                             : exchange_was_heard(t, v)) &&
           !is_former_ca_host(x, t, v) && !is_outdated(x, t, v);
}

static int64_t generation_at(const struct visit *v)
{
    return registry_ca(copy_of(v), registry_signer(copy_of(v))).generation;
}

/* Raft confirms nobody while the others refuse this member's certificate. So it makes its own files with
 * the CAs of a CA host that says so, for as long as that CA host responds. A removed CA host gains nothing
 * by this, since it has the key of the CA that the member would trust otherwise. It would if its CAs were
 * mixed with one that the cluster accepts, so all come from one CA host. */
static void borrow_authorities(const struct exchange *x, struct trustd *t, bool is_confirmed)
{
    const struct visit *lender = NULL;
    json_auto_t *borrowed = NULL;

    for (const struct visit *v = x->visits; v != end_of(x) && !is_confirmed; v++)
        if (may_lend(x, t, v) && (lender == NULL || generation_at(v) > generation_at(lender)))
            lender = v;
    if (lender != NULL) {
        static const char *const tables[] = {TABLE_CAS, TABLE_CA_KEYS, TABLE_LINKS};

        if (t->borrowed == NULL)
            log_warn(
                "this member has missed a rotation of the CA; using the CAs of %s until it has a quorum",
                lender->name);
        borrowed = json_object();
        for (size_t i = 0; i < ARRAY_LEN(tables); i++) {
            json_auto_t *table = registry_copy_table(copy_of(lender), tables[i]);

            registry_merge(borrowed, table);
        }
    }
    t->is_unsaved |= borrowed != t->borrowed && !json_equal(borrowed, t->borrowed);
    json_decref(t->borrowed);
    t->borrowed = TAKE(borrowed);
}

/* This host's address in the visited one's copy, if that record is later and has another one. Or NULL. */
static const char *moved_address(const struct trustd *t, const struct visit *v)
{
    struct host_record record = registry_host(copy_of(v), t->self.key_id);
    struct host_record own = host_of(t, t->self.key_id);

    return record.version > own.version && trust_is_address(record.address) &&
                   strcmp(own.address, record.address) != 0
               ? record.address
               : NULL;
}

/* Raft confirms nothing to the machine that a member has moved away from, since the others ignore its
 * member. So their word only says where to look, and the record is taken from the machine there, which
 * has this host's key. Its address makes this machine a copy. Waits. */
static int follow_own_move(const struct exchange *x, struct trustd *t, struct trust_error *e)
{
    CLEANUP(exchange_fini) struct exchange clones = {0};

    for (struct visit *v = x->visits; v != end_of(x); v++) {
        const char *address = moved_address(t, v);

        if (address == NULL || exchange_is_disowned(x, t, v))
            continue;
        snprintf(exchange_add(&clones, t, t->self.key_id, request_copy())->address,
                 sizeof(v->address), "%s", address);
    }
    if (clones.count > 0 && exchange_run(&clones, t, e) < 0)
        return -1;
    for (struct visit *v = clones.visits; v != end_of(&clones); v++) {
        const char *address = moved_address(t, v);
        json_auto_t *news = NULL;

        if (address == NULL || strcmp(address, v->address) != 0)
            continue;
        log_warn("%s has moved to another machine, at %s", t->self.name, v->address);
        news = registry_copy_record(copy_of(v), TABLE_HOSTS, t->self.key_id);
        registry_merge(t->registry, news);
        t->is_unsaved = true;
    }
    return 0;
}

/* access.c has refused a caller whose revocation came with the list. */
static bool raft_vouches_for(const struct trustd *t, const struct request *r)
{
    return r != NULL && (cluster_member_of(t, host_of(t, r->caller)) != NULL ||
                         (r->operation->flags & ONLY_READS));
}

/* By the merged registry, which may have other CA hosts than the one that the exchange began with.
 * Returns whether it has a voter that was not visited. */
static bool tally(const struct exchange *x, const struct trustd *t, const struct sync_args *args,
                  bool is_confirmed, const json_t *silent, struct sync_result *ret)
{
    size_t voters = cluster_count_voters(t), heard = cluster_counts(t, t->self.key_id);
    bool has_new_voter = false, misses_caller = false;

    *ret = (struct sync_result){.is_confirmed = is_confirmed,
                                .clocks_agree = true,
                                .is_first = heard > 0,
                                .lacks_responses = 2 * exchange_count_heard(x, t) <= voters};
    FOR_EACH_HOST(host, t->registry) {
        size_t used = strlen(ret->unreached);
        const struct visit *v;

        if (!cluster_counts(t, host.id) || strcmp(host.id, t->self.key_id) == 0)
            continue;
        v = exchange_find(x, host.id);
        has_new_voter |= v == NULL && json_object_get(silent, host.id) == NULL;
        if (v != NULL && v->is_believed) {
            int64_t lead_s = time(NULL) - MAX(v->response.now, (int64_t)0);

            heard++;
            ret->is_first &= strcmp(t->self.key_id, host.id) < 0;
            ret->clocks_agree &= llabs(lead_s) < CLOCK_TOLERANCE_S;
            ret->clock_lead_s = MAX(ret->clock_lead_s, lead_s);
        } else if (v == NULL || v->error.code != TRUST_OK) {
            misses_caller |= args->request != NULL && strcmp(host.id, args->request->caller) == 0;
            snprintf(ret->unreached + used, sizeof(ret->unreached) - used, "%s%s",
                     used > 0 ? ", " : "", host.name);
        }
    }
    assert(heard <= voters);
    ret->has_majority = is_confirmed && 2 * heard > voters;
    ret->has_witnesses =
        ret->has_majority || (is_confirmed && raft_vouches_for(t, args->request) &&
                              (2 * heard >= voters || 2 * (heard + misses_caller) > voters));
    return has_new_voter;
}

static void warn_if_too_old(struct trustd *t, const struct visit *v)
{
    if (!v->response.is_too_old || peers_get(&t->peers, v->id)->is_logged_as_too_old)
        return;
    peers_edit(&t->peers, v->id)->is_logged_as_too_old = true;
    log_error("%s", v->error.text);
}

static void remember(struct trustd *t, const struct sync_result *result)
{
    t->has_synced = true;
    t->quorum_at_ms = result->is_confirmed ? clock_monotonic_ms() : 0;
    t->majority_at_ms = result->has_majority ? clock_monotonic_ms() : 0;
    if (result->has_majority)
        t->majority_at = time(NULL);
    if (result->has_majority || result->has_witnesses)
        t->clock_lead_s = result->clock_lead_s;
    snprintf(t->unreached, sizeof(t->unreached), "%s", result->unreached);
}

static bool record_absences(const struct exchange *x, struct trustd *t, const json_t *pushed,
                            int64_t former_ca_hosts)
{
    json_auto_t *present = json_object();

    for (struct visit *v = x->visits; v != end_of(x); v++)
        if (v->is_believed)
            json_object_set(present, v->id, json_true());
    return absences_record(t, present, pushed, former_ca_hosts);
}

/* Returns 1 if another pass would reach further CA hosts, or has absences to push. That one does not wait
 * again for the CA hosts in `silent`. */
static int pass(struct trustd *t, const struct sync_args *args, json_t *silent,
                struct sync_result *ret, struct trust_error *e)
{
    CLEANUP(exchange_fini) struct exchange x = {0};
    json_auto_t *absences = registry_copy_table(t->registry, TABLE_ABSENCES);
    int64_t former_ca_hosts = registry_count_former_ca_hosts(t->registry);
    unsigned int replacements = t->replacements;
    bool is_confirmed, has_new_voter;

    introductions_prune(t);
    plan(&x, t, args->push, silent);
    if (exchange_run(&x, t, e) < 0 || introduce(&x, t, e) < 0 ||
        cluster_confirm(t, &is_confirmed, e) < 0 ||
        (!is_confirmed && follow_own_move(&x, t, e) < 0))
        return -1;
    split_hear_refusals(&x, t, args->takes_over, is_confirmed && !args->takes_over);
    if (args->takes_over)
        take_revocations(&x, t);
    /* A response without a copy says only that it equals one that no longer exists. */
    if (is_confirmed && t->replacements == replacements)
        merge_voters(&x, t);
    borrow_authorities(&x, t, is_confirmed);
    for (struct visit *v = x.visits; v != end_of(&x); v++) {
        if (v->error.code != TRUST_OK)
            json_object_set(silent, v->id, json_true());
        warn_if_too_old(t, v);
    }
    has_new_voter = tally(&x, t, args, is_confirmed, silent, ret);
    if (!ret->has_majority)
        return has_new_voter;
    return args->push && t->replacements == replacements &&
           record_absences(&x, t, absences, former_ca_hosts);
}

int exchange_with_ca_hosts(struct trustd *t, const struct sync_args *args, struct sync_result *ret,
                           struct trust_error *e)
{
    json_auto_t *unsettled = registry_unsettled_proxy_keys(t->registry);
    json_auto_t *silent = json_object();
    unsigned int replacements = t->replacements;
    size_t revoked = 0;
    int r = 1;

    trustd_assert_locked();
    /* The search for CA hosts may end early, but a push to a majority needs all its absences. */
    for (int i = 0; r > 0 && (i < PASSES_MAX || ret->has_majority); i++) {
        revoked = registry_count_revoked(t->registry);
        r = pass(t, args, silent, ret, e);
    }
    if (r < 0)
        return -1;
    /* The change that was to be pushed is gone. */
    if (args->push && t->replacements != replacements)
        ret->has_majority = ret->has_witnesses = false;
    remember(t, ret);
    /* A CA host responds to a push only after it has written its `revoked` file. */
    if (args->push && ret->has_majority) {
        t->revoked_spread = MAX(t->revoked_spread, revoked);
        registry_settle_proxy_keys(t->registry, unsettled);
        t->is_unsaved |= json_array_size(unsettled) > 0;
    }
    return access_recheck(t, e);
}

/* A copy that was renumbered while it reached no member pushes its address later. The original then
 * responds at the registered address, with a record that still has that address. Waits. */
static int refuse_copy(struct trustd *t, struct request *r)
{
    CLEANUP(exchange_fini) struct exchange x = {0};
    struct host_record pushed = registry_host(r->in.sync.registry, r->caller);
    const struct visit *v;

    if (!pushed.is_moving)
        return 0;
    v = exchange_add(&x, t, r->caller, request_copy());
    if (strcmp(pushed.address, v->address) == 0)
        return 0;
    if (exchange_run(&x, t, &r->error) < 0)
        return -1;
    if (strcmp(registry_host(copy_of(v), v->id).address, v->address) != 0)
        return 0;
    return trust_fail(&r->error, TRUST_CONFLICT,
                      "%s is running at %s, so the machine at %s is a copy", v->name, v->address,
                      pushed.address);
}

int exchange_take_push(struct trustd *t, struct request *r)
{
    json_t *copy = r->in.sync.registry;
    bool is_confirmed;

    if (refuse_copy(t, r) < 0 || cluster_confirm(t, &is_confirmed, &r->error) < 0)
        return -1;
    if (!is_confirmed || !cluster_votes(t, r->caller))
        return trust_fail(&r->error, TRUST_BUSY,
                          "no majority of the members confirms to %s that the caller is a member",
                          t->self.name);
    if (absences_outdate(t->registry, r->caller, copy))
        return trust_fail(&r->error, TRUST_BUSY,
                          "the caller has missed a removal, and has to catch up with a majority");
    absences_merge(t, r->caller, copy);
    /* The registry now has the CAs that were borrowed. */
    json_decref(TAKE(t->borrowed));
    return 0;
}
