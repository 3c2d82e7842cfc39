/*
 * The lock, and the only place that authorizes a caller.
 *
 * A copy of the registry may lack a removal, and a wait may bring one. So a caller is authorized when
 * its request arrives, after the sync that its operation needs, after every later wait, and once more
 * before the response leaves. A refusal discards whatever the operation has put into the response.
 */
#include <assert.h>
#include <stdio.h>
#include "trustd/trustd.h"

static _Thread_local bool holds_lock;
static _Thread_local struct request *serving;

/* ---- authorization ---- */

static int refuse_removed(struct trustd *t, struct request *r, struct host_record host)
{
    if ((r->operation->flags & ENDS_IN_REFUSAL) && !trustd_has_spread(t))
        return trust_fail(&r->error, TRUST_BUSY,
                          "the removal of %s has not reached a majority of the members yet",
                          host.name);
    respond_revoked_keys(r->out, registry_revoked_keys(t->registry));
    return trust_fail(&r->error, TRUST_REMOVED, "%s was removed from the cluster", host.name);
}

static int check_caller(struct trustd *t, struct request *r)
{
    struct host_record host = host_of(t, r->caller);
    enum access access = r->operation->access;

    if (!host_of(t, t->self.key_id).is_ca_host)
        return trust_fail(&r->error, TRUST_UNREACHABLE, "%s is no longer a member", t->self.name);
    if (access == ANYBODY || r->removes_caller)
        return 0;
    if (host.is_removed)
        return refuse_removed(t, r, host);
    /* Not TRUST_REMOVED, at which the caller would delete its keys. */
    if (peers_get(&t->peers, r->caller)->is_revoked_in_raft)
        return trust_fail(
            &r->error, TRUST_BUSY,
            "the member %s knows the caller's key as revoked, and its registry has yet to hear that from a majority",
            t->self.name);
    if (host.is_proxy_key)
        return trust_fail(&r->error, TRUST_DENIED, "the key of a local proxy is only for the API");
    if (access == NOT_REVOKED)
        return 0;
    if (!host.exists || host.role == TRUST_CLIENT)
        return trust_fail(&r->error, TRUST_DENIED, "%s knows no host with the caller's key",
                          t->self.name);
    r->is_dismissed = access == CA_HOST && host.is_dismissed;
    if (r->is_dismissed)
        respond_dismissed(r->out, host.dismissals);
    if (access == CA_HOST && !host.is_ca_host)
        return trust_fail(&r->error, TRUST_DENIED, "only a member may do this, and %s is none",
                          host.name);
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

/* ---- a request ---- */

int access_begin(struct trustd *t, struct request *r, bool may_wait)
{
    trustd_lock(t);
    serving = r;
    r->may_wait = may_wait;
    return authorize(t, r);
}

void access_end(struct trustd *t, int result)
{
    if (authorize(t, serving) == 0 && result == 0)
        serving->error.code = TRUST_OK;
    assert(result == 0 || serving->error.code != TRUST_OK);
    serving = NULL;
    trustd_unlock(t);
}

void access_describe_caller(const struct trustd *t, const struct request *r, char *ret, size_t size)
{
    struct host_record host = host_of(t, r->caller);

    trustd_assert_locked();
    snprintf(ret, size, "%s (key %.16s) at %s", host.exists ? host.name : "a host", r->caller,
             r->peer);
}
