/* Renewals, client certificates, and the rotation of the CA. */
#include <assert.h>
#include <time.h>
#include "lib/log/log.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

enum {
    /* Longer than a sync takes, so that one has begun after the sighting. */
    UNKNOWN_CA_MARGIN_MS = 5000,
    /* With so much time left, the CA never cuts a certificate's lifetime short. */
    AUTHORITY_LEFT_S_MIN = TRUST_LIFETIME_S_MAX,
};

static bool majority_was_heard_since(const struct trustd *t, uint64_t time_ms)
{
    return t->majority_at_ms > time_ms + UNKNOWN_CA_MARGIN_MS;
}

bool certificates_has_new_unknown_cas(const struct trustd *t)
{
    FOR_EACH_PEER(peer, &t->peers) {
        if (peer->unknown_ca_since_ms != 0 &&
            !majority_was_heard_since(t, peer->unknown_ca_since_ms))
            return true;
    }
    return false;
}

/* An unknown CA is usually one that this member has yet to hear of. If no majority knows it, it was
 * lost with the member that made it, and the host starts afresh. */
static const char *certificate_in_use(struct trustd *t, const char *id, const char *certificate)
{
    struct peer_observation *peer = peers_edit(&t->peers, id);
    uint64_t since_ms = peer->unknown_ca_since_ms;

    if (*certificate == '\0' || registry_knows_issuer(t->registry, certificate)) {
        peer->unknown_ca_since_ms = 0;
        return certificate;
    }
    if (since_ms == 0)
        peer->unknown_ca_since_ms = clock_monotonic_ms();
    return since_ms != 0 && majority_was_heard_since(t, since_ms) ? "" : certificate;
}

/* Direct clients know no revocations, so a new server certificate would let a removed host pose as the cluster
 * for longer. A voter is exempt: the quorum may need its certificate to return, and it is given the CA key. */
static bool withholds_certificate(const struct trustd *t, const struct request *r,
                                  struct host_record host)
{
    const struct raft_member *member = cluster_member_of(t, host);

    return !r->is_current && !sync_has_quorum(t) && trust_role_serves(host.role) &&
           !host.is_ca_host && (member == NULL || member->is_learner);
}

int certificates_respond(struct trustd *t, struct request *r, const char *id)
{
    const struct bundle_request *in = &r->options.bundle;
    json_auto_t *members = cluster_addresses(t);
    json_auto_t *bundle =
        registry_bundle(t->registry, id, certificate_in_use(t, id, in->certificate), in->renew,
                        members, time(NULL), &r->error);
    struct host_record host = host_of(t, id);
    bool sends_key = r->is_current && !in->has_registry && host.is_ca_host;
    bool withholds = withholds_certificate(t, r, host);

    if (bundle == NULL)
        return -1;
    if (withholds && in->renew)
        return trust_fail(&r->error, TRUST_BUSY,
                          "the member %s has no quorum, so it cannot tell whether %s was removed",
                          t->self.name, host.name);
    if (registry_certify_proxy(t->registry, id, in->renew ? "" : in->proxy_certificate, time(NULL),
                               bundle, &r->error) < 0)
        return -1;
    if (sends_key)
        log_info("sending the CA key to %s", host.name);
    respond_bundle(r->out, TAKE(bundle), r->has_majority, sends_key ? t->registry : NULL);
    /* The host still needs the revoked keys, the members, and its proxy's certificate. */
    if (withholds)
        respond_old_certificate(r->out, in->certificate);
    return 0;
}

static bool brings_proxy_key(const struct trustd *t, const struct request *r)
{
    return registry_takes_proxy_key(t->registry, r->caller, r->options.bundle.proxy_key);
}

bool certificates_admit_proxy_key(struct trustd *t, struct request *r)
{
    assert(r->is_current);
    return registry_add_proxy_key(t->registry, r->caller, r->options.bundle.proxy_key, time(NULL));
}

/* Not at the join, whose interruption would leave the proxy without a key. It stays valid for a moment
 * longer, because revoking it closes the proxy's connections. */
void certificates_retire_former_key(struct trustd *t, const char *id)
{
    struct host_record former = host_of(t, host_of(t, id).former_key);

    if (former.is_live)
        host_set_leaves(former, time(NULL) + TRUST_HANDOVER_S, time(NULL));
}

int op_refresh(struct trustd *t, struct request *r)
{
    if (roll_call_note_refresh(t, r) < 0)
        return -1;
    copies_note_refresh(t, r);
    certificates_retire_former_key(t, r->caller);
    /* After a long absence its copy would take the caller back to old members and authorities. */
    if (!t->has_synced)
        return trust_fail(&r->error, TRUST_BUSY, "%s is starting", t->self.name);
    r->needs_worker = host_of(t, r->caller).is_ca_host && strcmp(r->caller, t->self.key_id) != 0 &&
                      !r->options.bundle.has_registry;
    /* Without a majority, each host that asks would hold up the queue for a sync that fails. */
    r->needs_worker |= brings_proxy_key(t, r) || (r->in.refresh.confirm && sync_is_fresh(t));
    return r->needs_worker ? 0 : certificates_respond(t, r, r->caller);
}

/* A certificate may be renewed even if the rest has to wait for a majority. */
int op_refresh_in_worker(struct trustd *t, struct request *r)
{
    if (r->is_current && certificates_admit_proxy_key(t, r) && sync_after(t, r) < 0)
        return -1;
    return certificates_respond(t, r, r->caller);
}

static int fail_lifetime(struct trust_error *e)
{
    return trust_fail(e, TRUST_INVALID, "a certificate's lifetime is 30s to 3650d");
}

int op_lifetime(struct trustd *t, struct request *r)
{
    if (!r->in.lifetime.is_valid)
        return fail_lifetime(&r->error);
    registry_set(t->registry, SETTING_LIFETIME, json_integer(r->in.lifetime.lifetime_s),
                 time(NULL));
    return sync_after(t, r);
}

/* As few as possible, because a client goes on trusting what it is given. */
static char *authorities_for_client(const struct trustd *t, const char *anchor,
                                    bool *ret_with_earlier)
{
    struct ca_record signer = registry_ca(t->registry, registry_signer(t->registry));
    struct ca_record earlier = registry_ca(t->registry, anchor);

    *ret_with_earlier = earlier.json != signer.json;
    return xasprintf("%s%s", signer.certificate, *ret_with_earlier ? earlier.certificate : "");
}

int op_issue(struct trustd *t, struct request *r)
{
    const char *name = r->in.issue.name, *public_key = r->in.issue.public_key;
    CLEANUP(freep) char *certificate = NULL;
    CLEANUP(freep) char *cas = NULL;
    struct host_record known;
    bool with_earlier_ca;
    const char *anchor;
    char id[PKI_ID_BYTES];
    int64_t now = time(NULL);

    if (!r->in.issue.has_valid_name)
        return trust_fail(&r->error, TRUST_INVALID, "a name is " TRUST_NAME_RULE);
    if (!pki_key_id(public_key, id) || !pki_is_strong(public_key))
        return trust_fail(&r->error, TRUST_INVALID, "the key is too weak for TLS");
    if (!r->in.issue.has_valid_lifetime)
        return fail_lifetime(&r->error);
    known = host_of(t, id);
    if (known.exists &&
        (!known.is_live || known.role != TRUST_CLIENT || strcmp(known.name, name) != 0))
        return trust_fail(&r->error, TRUST_CONFLICT, "this key %s %s; use a new one",
                          known.is_live ? "belongs to" : "was revoked with", known.name);
    if (registry_count(t->registry, TABLE_HOSTS) >= TRUSTD_RECORDS_MAX)
        return trust_fail(&r->error, TRUST_INVALID, "the cluster has had %d hosts and clients",
                          TRUSTD_RECORDS_MAX);
    registry_add_host(
        t->registry,
        &(struct new_host){
            .id = id, .name = name, .role = TRUST_CLIENT, .address = "", .public_key = public_key},
        now);
    certificate = registry_issue(t->registry, id, now, r->in.issue.lifetime_s, &r->error);
    anchor = chain_choose_anchor(t->registry);
    cas = authorities_for_client(t, anchor, &with_earlier_ca);
    if (certificate == NULL ||
        registry_report_client(t->registry, id, certificate, anchor, now, &r->error) < 0 ||
        sync_after(t, r) < 0)
        return -1;
    log_info("issued a client certificate for %s", name);
    respond_issue(r->out, &(struct issue_response){.certificate = certificate,
                                                   .cas = cas,
                                                   .with_earlier_ca = with_earlier_ca,
                                                   .members = cluster_addresses(t),
                                                   .client_port = t->self.client_port});
    return 0;
}

/* ---- rotation ---- */

static int rotate(struct trustd *t, const char *reason, struct trust_error *e)
{
    if (registry_rotate(t->registry, time(NULL), e) < 0)
        return -1;
    log_info("rotating the CA, %s", reason);
    return 0;
}

static void retire(struct trustd *t)
{
    registry_retire(t->registry);
    log_info("the CA rotation is complete; earlier authorities are no longer trusted");
}

static bool has_only_clients(struct host_list holders)
{
    for (size_t i = 0; i < holders.count; i++) {
        if (holders.items[i].present_role != TRUST_CLIENT)
            return false;
    }
    return true;
}

/* A rotation may wait for months until the clients have new certificates, and those are pushed. */
bool certificates_rotation_is_active(const struct trustd *t)
{
    CLEANUP(host_list_fini) struct host_list behind = {0};
    json_auto_t *unused = NULL;

    if (!registry_is_rotating(t->registry))
        return false;
    behind = registry_behind(t->registry, time(NULL));
    unused = chain_unused_authorities(t->registry, time(NULL));
    return behind.count == 0 || !has_only_clients(behind) || json_object_size(unused) > 0;
}

static void retire_unused(struct trustd *t)
{
    json_auto_t *unused = chain_unused_authorities(t->registry, time(NULL));
    const char *id;
    json_t *value;

    json_object_foreach(unused, id, value) {
        struct ca_record authority = registry_ca(t->registry, id);

        ca_mark_retired(authority);
        log_info("CA %d is no longer trusted, since no certificate needs it",
                 (int)authority.generation);
    }
}

int certificates_rotate_if_exposed(struct trustd *t, struct trust_error *e)
{
    return sync_is_fresh(t) && registry_signer_is_exposed(t->registry)
               ? rotate(t, "because a former member had its key", e)
               : 0;
}

/* A member whose clock is far ahead would take every certificate for expired. */
int certificates_tend_authorities(struct trustd *t, const struct sync_result *sync,
                                  struct trust_error *e)
{
    CLEANUP(host_list_fini) struct host_list behind = {0};
    int64_t expires = registry_ca(t->registry, registry_signer(t->registry)).expires;

    if (!sync->is_first || !sync->has_majority)
        return 0;
    if (certificates_rotate_if_exposed(t, e) < 0)
        return -1;
    if (!sync->clocks_agree)
        return 0;
    if (expires - time(NULL) < AUTHORITY_LEFT_S_MIN)
        return rotate(t, "because half of its lifetime has passed", e);
    behind = registry_behind(t->registry, time(NULL));
    if (registry_is_rotating(t->registry) && behind.count == 0)
        retire(t);
    else if (has_only_clients(behind))
        retire_unused(t);
    return 0;
}

/* A member that misses the end of a rotation goes on accepting the earlier CA. Raft shuts it out only if
 * it has neither an open connection nor a certificate of the new one. Waits. */
static int check_all_reached(struct trustd *t, struct trust_error *e)
{
    json_auto_t *missed = json_object();
    const char *name;
    json_t *is_renewed;

    FOR_EACH_HOST(host, t->registry) {
        if (cluster_counts(t, host.id) && unreached_includes(t, host.name))
            json_object_set_new(
                missed, host.name,
                json_boolean(strcmp(registry_last_report(t->registry, host.id).authority,
                                    registry_signer(t->registry)) == 0));
    }
    json_object_foreach(missed, name, is_renewed) {
        bool takes_part = json_is_true(is_renewed);

        if (!takes_part && cluster_hears(t, name, &takes_part, e) < 0)
            return -1;
        if (takes_part)
            return trust_fail(
                e, TRUST_BUSY,
                "%s does not respond on port %u, so it would go on accepting the earlier "
                "CA. Bring it back or remove it first. To go ahead anyway, add --ignore-absent",
                name, t->self.trust_port);
    }
    return 0;
}

/* Raft would lose a member whose certificate is no longer trusted while it runs. */
static int finish(struct trustd *t, struct request *r)
{
    CLEANUP(host_list_fini) struct host_list behind = registry_behind(t->registry, time(NULL));
    json_auto_t *members = cluster_addresses(t);
    size_t lagging = 0;

    for (size_t i = 0; i < behind.count; i++) {
        struct host_record host = behind.items[i];

        lagging += host.present_role != TRUST_CLIENT && json_object_get(members, host.name) != NULL;
    }
    if (2 * lagging >= json_object_size(members))
        return trust_fail(&r->error, TRUST_BUSY,
                          "most members do not have a certificate of the new CA yet");
    if (registry_is_rotating(t->registry))
        retire(t);
    return 0;
}

int op_rotate(struct trustd *t, struct request *r)
{
    if (r->options.checks_absent && registry_is_rotating(t->registry) &&
        check_all_reached(t, &r->error) < 0)
        return -1;
    if ((r->in.rotate.finish ? finish(t, r) : rotate(t, "on request", &r->error)) < 0)
        return -1;
    if (!r->in.rotate.finish) /* That may end the rotation after a mere removal. */
        successors_expire_proofs(t);
    return sync_after(t, r);
}
