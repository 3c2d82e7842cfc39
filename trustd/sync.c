/*
 * Keeps the registry on disk, and brackets a change by exchanges with a majority of the CA hosts.
 *
 * A revocation is acknowledged once a majority has it in its `revoked` file, and nothing is granted
 * before a majority was heard. Two majorities overlap, so a revoked key or token gets nothing.
 */
#include <stdlib.h>
#include <time.h>
#include "lib/trust/files.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "trustd/own_files.h"
#include "trustd/trustd.h"

enum { FRESH_MS = 15000 };

static int write_registry(struct trustd *t, struct trust_error *e)
{
    CLEANUP(closep) int lock = trust_dir_lock(t->dir, e);
    CLEANUP(freep) char *key = trust_file_read(t->dir, TRUST_KEY_FILE, NULL);
    json_auto_t *received = NULL;

    if (lock < 0)
        return -1;
    if (key == NULL || strcmp(key, t->key) != 0 || !trust_file_exists(t->dir, TRUST_REGISTRY_FILE))
        return trust_fail(e, TRUST_UNREACHABLE, "%s no longer has the CA", t->self.name);
    received = trust_file_read_json(t->dir, TRUST_RECEIVED_FILE, NULL);
    absences_merge(t, "", received);
    registry_prune(t->registry, time(NULL));
    chain_add_links(t->registry, time(NULL));
    if (trust_file_write_json(t->dir, TRUST_REGISTRY_FILE, t->registry, e) < 0 ||
        trust_write_offsite(t->dir, t->registry, e) < 0)
        return -1;
    return trust_file_remove(t->dir, TRUST_RECEIVED_FILE, e);
}

/* Returns a new reference. What is borrowed goes into a copy, so no other host is sent it. */
static json_t *registry_for_own_files(const struct trustd *t)
{
    json_auto_t *copy = NULL;

    if (t->borrowed == NULL)
        return json_incref(t->registry);
    copy = json_deep_copy(t->registry);
    json_object_del(copy, TABLE_LINKS);
    json_object_update_new(copy, json_deep_copy(t->borrowed));
    return registry_is_usable(copy, t->self.key_id) ? TAKE(copy) : json_incref(t->registry);
}

/* The port's own chain reaches back to retired authorities, for old tokens and for hosts that were
 * off during a rotation. */
int sync_renew_own(struct trustd *t, struct trust_error *e)
{
    json_auto_t *members = cluster_places(t);
    CLEANUP(closep) int lock = trust_dir_lock(t->dir, e);
    CLEANUP(freep) char *key = trust_file_read(t->dir, TRUST_KEY_FILE, NULL);
    CLEANUP(freep) char *old = trust_file_read(t->dir, TRUST_CERT_FILE, NULL);
    CLEANUP(freep) char *old_proxy = trust_file_read(t->dir, TRUST_PROXY_FILE, NULL);
    CLEANUP(freep) char *proxy_key = trust_proxy_public_key(t->key);
    CLEANUP(freep) char *chain = NULL;
    json_auto_t *registry = registry_for_own_files(t);
    json_auto_t *bundle = NULL;

    trustd_assert_locked();
    if (lock < 0)
        return -1;
    if (key == NULL || strcmp(key, t->key) != 0 || !trust_file_exists(t->dir, TRUST_REGISTRY_FILE))
        return 0;
    bundle = registry_bundle(registry, t->self.key_id,
                             old != NULL && registry_knows_issuer(registry, old) ? old : "", false,
                             members, time(NULL), e);
    own_bundle_set_replaces_revoked(bundle, t->replaces_revoked);
    /* The periodic work gives the key to a majority, and only then is it certified. */
    registry_add_proxy_key(t->registry, t->self.key_id, proxy_key, time(NULL));
    if (bundle == NULL ||
        registry_certify_proxy(registry, t->self.key_id, old_proxy != NULL ? old_proxy : "",
                               time(NULL), bundle, e) < 0 ||
        trust_bundle_install(t->dir, t->key, bundle, e) < 0)
        return -1;
    t->replaces_revoked = false;
    chain = registry_chain(registry, own_bundle_certificate(bundle), true);
    return trust_file_write(t->dir, TRUST_SERVER_FILE, chain, e);
}

/* An authority is durable before a certificate of it is. */
int sync_save(struct trustd *t, struct trust_error *e)
{
    trustd_assert_locked();
    t->is_unsaved = write_registry(t, e) < 0 || sync_renew_own(t, e) < 0;
    return t->is_unsaved ? -1 : 0;
}

static bool is_recent(uint64_t time_ms)
{
    return time_ms != 0 && clock_monotonic_ms() < time_ms + FRESH_MS;
}

bool sync_is_fresh(const struct trustd *t)
{
    return is_recent(t->majority_at_ms);
}

bool sync_has_quorum(const struct trustd *t)
{
    return is_recent(t->quorum_at_ms);
}

static bool brings_news(const struct trustd *t, json_t *pushed)
{
    json_auto_t *merged = json_deep_copy(t->registry);

    registry_merge(merged, pushed);
    registry_prune(merged, time(NULL));
    return !json_equal(merged, t->registry);
}

static int respond(struct trustd *t, struct request *r)
{
    char digest[PKI_ID_BYTES];

    if (r->in.sync.registry != NULL && sync_save(t, &r->error) < 0)
        return -1;
    registry_digest(t->registry, digest);
    respond_sync(r->out, time(NULL), strcmp(r->in.sync.digest, digest) != 0 ? t->registry : NULL);
    return 0;
}

/* A pull waits for nothing, because members that start together need it to find a majority. */
int op_sync(struct trustd *t, struct request *r)
{
    if (r->options.took_over) {
        split_take_notice(t, r);
        return 0;
    }
    if (*r->in.sync.roll_call != '\0')
        roll_call_respond(t, r);
    r->needs_worker = r->in.sync.registry != NULL && brings_news(t, r->in.sync.registry);
    return r->needs_worker ? 0 : respond(t, r);
}

int op_sync_push(struct trustd *t, struct request *r)
{
    return exchange_take_push(t, r) < 0 ? -1 : respond(t, r);
}

int sync_catch_up(struct trustd *t, struct request *r, struct sync_result *ret)
{
    struct trust_error e;
    int result;

    (void)cluster_read(t, &e);
    if (access_recheck(t, &r->error) < 0)
        return -1;
    result = exchange_with_ca_hosts(t, &(struct sync_args){.request = r}, ret, &r->error);
    /* The periodic work reports a failure, and repeats it. */
    if (t->is_unsaved)
        (void)sync_save(t, &e);
    return result;
}

int sync_fail(const struct trustd *t, const struct sync_result *result, struct request *r)
{
    struct trust_error *e = &r->error;

    /* TRUST_UNREACHABLE sends this host's own commands to the other members. */
    if (!result->is_confirmed && !result->lacks_responses)
        return trust_fail(e,
                          strcmp(r->caller, t->self.key_id) == 0 ? TRUST_UNREACHABLE : TRUST_BUSY,
                          "this needs a majority of the members, and the member %s %s",
                          t->self.name, t->has_member ? "has no quorum" : "does not respond");
    if (*result->unreached == '\0')
        return trust_fail(e, TRUST_BUSY,
                          "this needs a majority of the members, and too few of them have the CA "
                          "key and agree with %s on who is a member",
                          t->self.name);
    return trust_fail(e, TRUST_BUSY,
                      "this needs a majority of the members, and %s cannot reach port %u of %s",
                      t->self.name, t->self.trust_port, result->unreached);
}

int sync_before(struct trustd *t, struct request *r)
{
    struct sync_result result;

    if (sync_catch_up(t, r, &result) < 0)
        return -1;
    return result.has_majority ? 0 : sync_fail(t, &result, r);
}

int sync_after(struct trustd *t, struct request *r)
{
    struct sync_result result;

    if (sync_save(t, &r->error) < 0 ||
        exchange_with_ca_hosts(t, &(struct sync_args){.request = r, .push = true}, &result,
                               &r->error) < 0)
        return -1;
    if (!result.is_confirmed)
        return trust_fail(
            &r->error, TRUST_BUSY,
            "%s has recorded the change, but it is not in force until its member has a quorum again",
            t->self.name);
    if (!result.has_majority)
        return trust_fail(
            &r->error, TRUST_BUSY,
            "%s has recorded the change, but it is not in force until a majority of the members has it; port %u of %s does not respond",
            t->self.name, t->self.trust_port,
            *result.unreached != '\0' ? result.unreached : "a new member");
    respond_unreached(r->out, unreached_list(result.unreached));
    return t->is_unsaved ? sync_save(t, &r->error) : 0;
}
