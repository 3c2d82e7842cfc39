/*
 * One exchange of the registry with the other keepers, whose keys are pinned, and whom to believe in it.
 *
 * A removal is acknowledged once a majority has it. So if a majority has responded and nobody says
 * that a keeper is removed, that keeper was not removed when the exchange began. Only then are its
 * records merged: a removed keeper could otherwise hand a stale one tokens of its own making.
 */
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/trust/call.h"
#include "lib/trust/renumber.h"
#include "lib/util/xmalloc.h"
#include "trustd/exchange_internal.h"

enum { PULL_MS = 2000, PUSH_MS = 6000, CLOCK_TOLERANCE_S = 60, PASSES_MAX = 3 };

void exchange_fini(struct exchange *x)
{
    for (size_t i = 0; i < x->count; i++) {
        json_decref(x->visits[i].request);
        json_decref(x->visits[i].response);
    }
    free(x->visits);
    *x = (struct exchange){0};
}

void exchange_add(struct exchange *x, const struct trustd *t, const char *id, json_t *request)
{
    const json_t *host = registry_get(t->registry, "hosts", id);
    CLEANUP(freep) char *address = trust_place_of(t->dir, id, host);
    struct visit *v;

    trustd_assert_locked();
    x->visits = xrealloc(x->visits, (x->count + 1) * sizeof(*v));
    v = &x->visits[x->count++];
    *v = (struct visit){.trustd = t, .request = request};
    snprintf(v->id, sizeof(v->id), "%s", id);
    snprintf(v->name, sizeof(v->name), "%s", field_text(host, "name"));
    snprintf(v->address, sizeof(v->address), "%s", address);
}

static void *visit_run(void *arg)
{
    struct visit *v = arg;
    const struct trust_peer peer = {.address = v->address,
                                    .port = v->trustd->self.trust_port,
                                    .own_key = v->trustd->key,
                                    .key_id = v->id};

    trust_call(&peer, "sync", v->request,
               json_object_get(v->request, "registry") != NULL ? PUSH_MS : PULL_MS, &v->response,
               &v->error);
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

static const json_t *host_of(const struct trustd *t, const char *id)
{
    return registry_get(t->registry, "hosts", id);
}

static struct visit *find_visit(const struct exchange *x, const char *id)
{
    for (size_t i = 0; i < x->count; i++)
        if (strcmp(x->visits[i].id, id) == 0)
            return &x->visits[i];
    return NULL;
}

static void plan(struct exchange *x, const struct trustd *t, bool push)
{
    char digest[PKI_ID_BYTES];
    const char *id;
    json_t *host;

    registry_digest(t->registry, digest);
    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        if (registry_is_keeper(host) && strcmp(id, t->self.key_id) != 0)
            exchange_add(x, t, id,
                         json_pack("{ss so*}", "digest", digest, "registry",
                                   push ? json_deep_copy(t->registry) : NULL));
    }
}

/* A push is its sender's response, if the way back is closed. */
static void stand_in(struct exchange *x, const struct request *push)
{
    struct visit *v = find_visit(x, push->caller);

    if (v == NULL || v->error.code == TRUST_OK || v->response != NULL)
        return;
    v->response = json_pack("{sO sI}", "registry", json_object_get(push->in, "registry"), "now",
                            (json_int_t)time(NULL));
    v->error.code = TRUST_OK;
    v->is_push = true;
}

/* A copy that was renumbered while it reached no member pushes its address later. The original then
 * responds at the registered address, with a record that still has that address. */
static int refuse_copy(const struct trustd *t, const struct visit *v, const struct request *push,
                       struct trust_error *e)
{
    const json_t *pushed =
        registry_get(json_object_get(push->in, "registry"), "hosts", push->caller);
    const json_t *copy = json_object_get(v->response, "registry");
    const json_t *pulled = copy != NULL ? registry_get(copy, "hosts", v->id) : host_of(t, v->id);

    if (v->error.code != TRUST_OK || v->is_push || !field_flag(pushed, "moving") ||
        field_is(pushed, "address", v->address) || !field_is(pulled, "address", v->address))
        return 0;
    return trust_fail(e, TRUST_CONFLICT, "%s is running at %s, so the machine at %s is a copy",
                      v->name, v->address, field_text(pushed, "address"));
}

bool exchange_was_heard(const struct trustd *t, const struct visit *v)
{
    return v->error.code == TRUST_OK && cluster_counts(t, v->id);
}

/* Only a voter can disown a voter. But after a rescue no other host votes, and each can disown the rest. */
bool exchange_is_disowned(const struct exchange *x, const struct trustd *t, const struct visit *v)
{
    for (size_t i = 0; i < x->count; i++) {
        const json_t *copy = json_object_get(x->visits[i].response, "registry");

        if (x->visits[i].error.code == TRUST_OK &&
            (cluster_counts(t, x->visits[i].id) || !cluster_counts(t, v->id)) &&
            field_flag(registry_get(copy, "hosts", v->id), "removed"))
            return true;
    }
    return !registry_is_keeper(host_of(t, v->id));
}

size_t exchange_count_heard(const struct exchange *x, const struct trustd *t)
{
    size_t heard = cluster_counts(t, t->self.key_id);

    for (size_t i = 0; i < x->count; i++)
        heard += exchange_was_heard(t, &x->visits[i]);
    return heard;
}

void exchange_merge(struct trustd *t, const json_t *message)
{
    trustd_assert_locked();
    if (json_object_get(message, "registry") == NULL)
        return;
    registry_merge(t->registry, json_object_get(message, "registry"));
    registry_prune(t->registry, time(NULL));
    t->is_unsaved = true;
}

/* A member leaves Raft before its key is revoked, so Raft can vouch for a key at a voter's address. */
static bool is_at_voters_address(const struct trustd *t, const struct visit *v)
{
    const json_t *member = cluster_find(t, "address", v->address);

    return !v->is_push && member != NULL && member == cluster_member_of(t, host_of(t, v->id)) &&
           cluster_counts(t, v->id);
}

static void merge_believed(struct exchange *x, struct trustd *t, bool is_confirmed)
{
    bool has_majority = 2 * exchange_count_heard(x, t) > cluster_count_voters(t);

    for (size_t i = 0; i < x->count; i++) {
        struct visit *v = &x->visits[i];

        v->is_believed = v->error.code == TRUST_OK && !exchange_is_disowned(x, t, v) &&
                         (has_majority || (is_confirmed && is_at_voters_address(t, v)));
    }
    for (size_t i = 0; i < x->count; i++)
        if (x->visits[i].is_believed)
            exchange_merge(t, x->visits[i].response);
}

/* Raft cannot confirm anybody while the others refuse this member's CA. So the member uses the CAs of
 * a keeper that has retired its own, for as long as that keeper responds and is not believed. A removed
 * keeper gains nothing by this, since it has the key of the CA that the member would trust otherwise. */
static void borrow_authorities(const struct exchange *x, struct trustd *t, bool is_confirmed)
{
    json_auto_t *borrowed = NULL;

    for (size_t i = 0; i < x->count && !is_confirmed; i++) {
        const struct visit *v = &x->visits[i];
        const json_t *copy = json_object_get(v->response, "registry");
        json_auto_t *tables = NULL;

        if (v->is_believed || v->is_push || !exchange_was_heard(t, v) ||
            exchange_is_disowned(x, t, v) || !registry_is_usable(copy, t->self.key_id) ||
            !field_flag(registry_get(copy, "authorities", registry_signer(t->registry)), "retired"))
            continue;
        if (t->borrowed == NULL)
            log_warn("%s has retired this member's CA; using its CAs until a majority responds",
                     v->name);
        tables =
            json_pack("{sO sO sO*}", "authorities", registry_table(copy, "authorities"), "keys",
                      registry_table(copy, "keys"), "links", registry_table(copy, "links"));
        if (borrowed == NULL)
            borrowed = json_object();
        registry_merge(borrowed, tables);
    }
    t->is_unsaved |= borrowed != t->borrowed && !json_equal(borrowed, t->borrowed);
    json_decref(t->borrowed);
    t->borrowed = TAKE(borrowed);
}

/* Half of today's voters need not overlap the majority of a larger membership that removed the caller.
 * But a member leaves Raft before its key is revoked. */
static bool raft_vouches_for(const struct trustd *t, const struct request *r)
{
    if (r == NULL)
        return false;
    if (r->operation->access == KEEPER)
        return cluster_counts(t, r->caller);
    return cluster_member_of(t, host_of(t, r->caller)) != NULL ||
           ((r->operation->flags & ONLY_READS) && json_object_size(t->outside) == 0);
}

/* By the merged registry, which may have other keepers than the one that the exchange began with.
 * Returns whether it has a voter that was not visited. */
static bool tally(const struct exchange *x, const struct trustd *t, const struct sync_args *args,
                  bool is_confirmed, struct sync_result *ret)
{
    size_t voters = cluster_count_voters(t), heard = cluster_counts(t, t->self.key_id);
    bool has_new_voter = false, misses_caller = false;
    const char *id;
    json_t *host;

    *ret = (struct sync_result){.clocks_agree = true, .all_use_links = true, .is_first = heard > 0};
    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        size_t used = strlen(ret->unreached);
        const struct visit *v;

        if (!cluster_counts(t, id) || strcmp(id, t->self.key_id) == 0)
            continue;
        v = find_visit(x, id);
        has_new_voter |= v == NULL;
        ret->all_use_links &= v != NULL && v->is_believed && field_flag(v->response, "links");
        if (v != NULL && v->is_believed) {
            heard++;
            ret->is_first &= strcmp(t->self.key_id, id) < 0;
            ret->clocks_agree &= llabs(MAX(field_number(v->response, "now"), (int64_t)0) -
                                       time(NULL)) < CLOCK_TOLERANCE_S;
        } else if (v == NULL || v->error.code != TRUST_OK) {
            misses_caller |= args->request != NULL && strcmp(id, args->request->caller) == 0;
            snprintf(ret->unreached + used, sizeof(ret->unreached) - used, "%s%s",
                     used > 0 ? ", " : "", field_text(host, "name"));
        }
    }
    assert(heard <= voters);
    ret->has_majority = 2 * heard > voters;
    ret->has_witnesses =
        ret->has_majority || (is_confirmed && raft_vouches_for(t, args->request) &&
                              (2 * heard >= voters || 2 * (heard + misses_caller) > voters));
    return has_new_voter;
}

static void remember(struct trustd *t, const struct sync_result *result)
{
    t->has_synced = true;
    t->majority_at_ms = result->has_majority ? loop_clock_ns() / 1000000 : 0;
    if (result->has_majority)
        t->majority_at = time(NULL);
    snprintf(t->unreached, sizeof(t->unreached), "%s", result->unreached);
}

/* Returns 1 if another pass would reach further keepers. */
static int pass(struct trustd *t, const struct sync_args *args, struct sync_result *ret,
                struct trust_error *e)
{
    CLEANUP(exchange_fini) struct exchange x = {0};
    bool is_confirmed = false, has_new_voter;
    const struct visit *pusher = NULL;

    plan(&x, t, args->push);
    if (exchange_run(&x, t, e) < 0)
        return -1;
    if (args->vouches) {
        stand_in(&x, args->request);
        pusher = find_visit(&x, args->request->caller);
        if (pusher != NULL && refuse_copy(t, pusher, args->request, e) < 0)
            return -1;
    }
    if (2 * exchange_count_heard(&x, t) <= cluster_count_voters(t) &&
        cluster_confirm(t, &is_confirmed, e) < 0)
        return -1;
    if (split_hear_refusals(&x, t, args->takes_over, e) < 0)
        return -1;
    merge_believed(&x, t, is_confirmed);
    borrow_authorities(&x, t, is_confirmed);
    has_new_voter = tally(&x, t, args, is_confirmed, ret);
    ret->believes_caller = pusher != NULL && pusher->is_believed;
    return has_new_voter && !ret->has_majority && !args->vouches;
}

int exchange_with_keepers(struct trustd *t, const struct sync_args *args, struct sync_result *ret,
                          struct trust_error *e)
{
    json_auto_t *unsettled = registry_unsettled_proxy_keys(t->registry);
    size_t revoked = 0;
    int r = 1;

    trustd_assert_locked();
    for (int i = 0; i < PASSES_MAX && r > 0; i++) {
        revoked = registry_count_revoked(t->registry);
        r = pass(t, args, ret, e);
    }
    if (r < 0)
        return -1;
    remember(t, ret);
    /* A keeper responds to a push only after it has written its `revoked` file. */
    if (args->push && ret->has_majority) {
        t->revoked_spread = MAX(t->revoked_spread, revoked);
        registry_settle_proxy_keys(t->registry, unsettled);
        t->is_unsaved |= json_array_size(unsettled) > 0;
    }
    return access_recheck(t, e);
}
