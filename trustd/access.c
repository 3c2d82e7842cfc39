/*
 * The operations, and who may call them. This is the only place that authorizes a caller.
 *
 * A copy of the registry may lack a removal, and a wait may bring one. So a caller is authorized when
 * its request arrives, after the sync that its operation needs, after every later wait, and once more
 * before the response leaves. A refusal discards whatever the operation has put into the response.
 *
 * Four operations respond without a majority, because the cluster could not recover otherwise:
 * `refresh` renews the caller's own certificate, `overview` says what is wrong, and `sync` hands a
 * keeper the copy that it is entitled to. A copy that lacks a keeper's removal has no CA made since.
 * `announce` only notes where its caller is.
 */
#include <assert.h>
#include <stdio.h>
#include "lib/log/log.h"
#include "trustd/trustd.h"

static const struct operation operations[] = {
    {"ca", ANYBODY, NEEDS_NOTHING, op_ca, NULL, 0},
    {"join", NOT_REVOKED, NEEDS_WITNESSES, op_join_check, op_join, 0},
    {"refresh", ENROLLED_HOST, NEEDS_ATTEMPT, op_refresh, op_refresh_in_turn, 0},
    {"overview", ENROLLED_HOST, NEEDS_NOTHING, op_overview, NULL, 0},
    {"members", ENROLLED_HOST, NEEDS_WITNESSES, NULL, op_members, ONLY_READS},
    {"add", ENROLLED_HOST, NEEDS_WITNESSES, NULL, op_add, 0},
    {"promote", ENROLLED_HOST, NEEDS_WITNESSES, NULL, op_promote, 0},
    {"leave", ENROLLED_HOST, NEEDS_WITNESSES, NULL, op_leave, 0},
    {"become-proxy", ENROLLED_HOST, NEEDS_WITNESSES, NULL, op_become_proxy, 0},
    {"announce", ENROLLED_HOST, NEEDS_NOTHING, op_announce, NULL, 0},
    {"renumber", ENROLLED_HOST, NEEDS_MAJORITY, NULL, op_renumber, 0},
    {"sync", KEEPER, NEEDS_NOTHING, op_sync, op_sync_vouch, SKIPS_QUEUE},
    {"remove", KEEPER, NEEDS_WITNESSES, NULL, op_remove, 0},
    {"take-over", KEEPER, NEEDS_NOTHING, NULL, op_take_over, 0},
    {"token-create", KEEPER, NEEDS_MAJORITY, NULL, op_token_create, 0},
    {"token-list", KEEPER, NEEDS_WITNESSES, NULL, op_token_list, ONLY_READS},
    {"token-revoke", KEEPER, NEEDS_MAJORITY, NULL, op_token_revoke, 0},
    {"issue", KEEPER, NEEDS_MAJORITY, NULL, op_issue, 0},
    {"rotate", KEEPER, NEEDS_MAJORITY, NULL, op_rotate, 0},
    {"lifetime", KEEPER, NEEDS_MAJORITY, NULL, op_lifetime, 0},
    {"finish-securing", KEEPER, NEEDS_MAJORITY, NULL, op_finish_securing, 0},
};

static _Thread_local bool holds_lock;
static _Thread_local struct request *serving;

const struct operation *access_find_operation(struct bytes name)
{
    for (size_t i = 0; i < ARRAY_LEN(operations); i++)
        if (bytes_eq(name, bytes_str(operations[i].name)))
            return &operations[i];
    return NULL;
}

/* ---- authorization ---- */

static int refuse_removed(struct trustd *t, struct request *r, const json_t *host)
{
    /* `leave` takes this refusal for its success. */
    if (r->operation->in_turn == op_leave && !sync_has_spread(t))
        return trust_fail(&r->error, TRUST_BUSY,
                          "the removal of %s has not reached a majority of the members yet",
                          field_text(host, "name"));
    json_object_set_new(r->out, "revoked", registry_revoked_keys(t->registry));
    return trust_fail(&r->error, TRUST_REMOVED, "%s was removed from the cluster",
                      field_text(host, "name"));
}

static int check_caller(struct trustd *t, struct request *r)
{
    const json_t *host = registry_get(t->registry, "hosts", r->caller);
    enum access access = r->operation->access;

    if (!registry_is_keeper(registry_get(t->registry, "hosts", t->self.key_id)))
        return trust_fail(&r->error, TRUST_UNREACHABLE, "%s is no longer a member", t->self.name);
    if (access == ANYBODY || r->removes_caller)
        return 0;
    if (field_flag(host, "removed"))
        return refuse_removed(t, r, host);
    if (registry_is_proxy_key(host))
        return trust_fail(&r->error, TRUST_DENIED, "the key of a local proxy is only for the API");
    if (access == NOT_REVOKED)
        return 0;
    if (host == NULL || field_is(host, "role", "client"))
        return trust_fail(&r->error, TRUST_DENIED, "%s knows no host with the caller's key",
                          t->self.name);
    if (access == KEEPER && field_flag(host, "dismissed"))
        json_object_set(r->out, "dismissed", json_true());
    if (access == KEEPER && !registry_is_keeper(host))
        return trust_fail(&r->error, TRUST_DENIED, "only a member may do this, and %s is none",
                          field_text(host, "name"));
    return 0;
}

static int authorize(struct trustd *t, struct request *r)
{
    json_auto_t *response = r->out;

    trustd_assert_locked();
    r->out = json_object();
    if (check_caller(t, r) < 0)
        return -1;
    json_decref(r->out);
    r->out = TAKE(response);
    return 0;
}

/* ---- the lock ---- */

void trustd_lock(struct trustd *t)
{
    assert(!holds_lock);
    pthread_mutex_lock(&t->lock);
    holds_lock = true;
}

void trustd_unlock(struct trustd *t)
{
    assert(holds_lock);
    assert(serving == NULL); /* An operation waits by trustd_pause. */
    holds_lock = false;
    pthread_mutex_unlock(&t->lock);
}

void trustd_assert_locked(void)
{
    assert(holds_lock);
}

void trustd_pause(struct trustd *t)
{
    assert(holds_lock);
    assert(serving == NULL || serving->may_wait);
    holds_lock = false;
    pthread_mutex_unlock(&t->lock);
}

int access_recheck(struct trustd *t, struct trust_error *e)
{
    if (serving == NULL || authorize(t, serving) == 0)
        return 0;
    *e = serving->error;
    return -1;
}

int trustd_resume(struct trustd *t, struct trust_error *e)
{
    trustd_lock(t);
    return access_recheck(t, e);
}

/* ---- running an operation ---- */

void access_describe_caller(const struct trustd *t, const struct request *r, char *ret, size_t size)
{
    const json_t *host = registry_get(t->registry, "hosts", r->caller);

    trustd_assert_locked();
    snprintf(ret, size, "%s (key %.16s) at %s", host != NULL ? field_text(host, "name") : "a host",
             r->caller, r->peer);
}

/* Before the operation, which may have an effect even if it fails. Commands retry several times a
 * second, so the repetition of a failed request is left out. */
static void log_caller(struct trustd *t, const struct request *r)
{
    char caller[REQUEST_CALLER_BYTES];

    if ((r->operation->flags & SKIPS_QUEUE) ||
        (t->failed.operation == r->operation && strcmp(t->failed.caller, r->caller) == 0))
        return;
    access_describe_caller(t, r, caller, sizeof(caller));
    log_info("%s requests %s", caller, r->operation->name);
}

static int catch_up(struct trustd *t, struct request *r)
{
    enum needs needs = r->operation->needs;
    struct sync_result sync;

    /* This host's own key can read the files as well. */
    if (needs == NEEDS_NOTHING ||
        ((r->operation->flags & ONLY_READS) && strcmp(r->caller, t->self.key_id) == 0))
        return 0;
    if (sync_catch_up(t, r, &sync) < 0)
        return -1;
    r->has_majority = sync.has_majority;
    r->is_current = sync.has_majority || (needs != NEEDS_MAJORITY && sync.has_witnesses);
    return r->is_current || needs == NEEDS_ATTEMPT ? 0 : sync_fail(t, &sync, &r->error);
}

static int run_in_turn(struct trustd *t, struct request *r)
{
    int result;

    if (catch_up(t, r) < 0)
        return -1;
    log_caller(t, r);
    result = r->operation->in_turn(t, r);
    if (!(r->operation->flags & SKIPS_QUEUE)) {
        t->failed.operation = result < 0 ? r->operation : NULL;
        snprintf(t->failed.caller, sizeof(t->failed.caller), "%s", r->caller);
    }
    return result;
}

static int run_at_once(struct trustd *t, struct request *r)
{
    r->needs_turn = r->operation->at_once == NULL;
    return r->needs_turn ? 0 : r->operation->at_once(t, r);
}

void access_run(struct trustd *t, struct request *r, bool is_turn)
{
    int result;

    trustd_lock(t);
    serving = r;
    r->may_wait = is_turn;
    result = authorize(t, r);
    if (result == 0)
        result = is_turn ? run_in_turn(t, r) : run_at_once(t, r);
    if (authorize(t, r) == 0 && result == 0)
        r->error.code = TRUST_OK;
    assert(result == 0 || r->error.code != TRUST_OK);
    assert(!r->needs_turn || r->operation->in_turn != NULL);
    serving = NULL;
    trustd_unlock(t);
}
