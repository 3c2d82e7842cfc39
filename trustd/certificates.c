/* Renewals, client certificates, and the rotation of the CA. */
#include <assert.h>
#include <time.h>
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

enum {
    /* Longer than a sync takes, so that one has begun after the sighting. */
    STRAY_MARGIN_MS = 5000,
    /* With so much time left, the CA never cuts a certificate's lifetime short. */
    AUTHORITY_LEFT_S_MIN = TRUST_LIFETIME_S_MAX,
};

static bool majority_was_heard_since(const struct trustd *t, const json_t *time_ms)
{
    return t->majority_at_ms > (uint64_t)json_integer_value(time_ms) + STRAY_MARGIN_MS;
}

bool certificates_has_new_strays(const struct trustd *t)
{
    const char *id;
    json_t *since;

    json_object_foreach(t->strays, id, since) {
        if (!majority_was_heard_since(t, since))
            return true;
    }
    return false;
}

/* An unknown CA is usually one that this member has yet to hear of. If no majority knows it, it was
 * lost with the member that made it, and the host starts afresh. */
static const char *certificate_in_use(struct trustd *t, const char *id, const char *certificate)
{
    const json_t *since = json_object_get(t->strays, id);

    if (*certificate == '\0' || registry_knows_issuer(t->registry, certificate)) {
        json_object_del(t->strays, id);
        return certificate;
    }
    if (since == NULL)
        json_object_set_new(t->strays, id, json_integer((json_int_t)(loop_clock_ns() / 1000000)));
    return since != NULL && majority_was_heard_since(t, since) ? "" : certificate;
}

int certificates_respond(struct trustd *t, struct request *r, const char *id)
{
    json_auto_t *members = cluster_addresses(t);
    json_auto_t *bundle = registry_bundle(
        t->registry, id, certificate_in_use(t, id, field_text(r->in, "certificate")),
        field_flag(r->in, "renew"), members, time(NULL), &r->error);

    if (bundle == NULL)
        return -1;
    if (registry_certify_proxy(t->registry, id,
                               field_flag(r->in, "renew") ? ""
                                                          : field_text(r->in, "proxy_certificate"),
                               time(NULL), bundle, &r->error) < 0)
        return -1;
    json_object_update(r->out, bundle);
    json_object_set_new(r->out, "confirmed", json_boolean(r->has_majority));
    if (r->is_current && !field_flag(r->in, "has_registry") &&
        registry_is_keeper(registry_get(t->registry, "hosts", id))) {
        log_info("sending the CA key to %s",
                 field_text(registry_get(t->registry, "hosts", id), "name"));
        json_object_set_new(r->out, "registry", json_deep_copy(t->registry));
    }
    return 0;
}

static bool brings_proxy_key(const struct trustd *t, const struct request *r)
{
    return registry_takes_proxy_key(t->registry, r->caller, field_text(r->in, "proxy_key"));
}

bool certificates_admit_proxy_key(struct trustd *t, struct request *r)
{
    assert(r->is_current);
    return registry_add_proxy_key(t->registry, r->caller, field_text(r->in, "proxy_key"),
                                  time(NULL));
}

/* Not at the join, whose interruption would leave the proxy without a key. It stays valid for a moment
 * longer, because revoking it closes the proxy's connections. */
void certificates_retire_former_key(struct trustd *t, const char *id)
{
    const char *former = field_text(registry_get(t->registry, "hosts", id), "former_key");
    json_t *leaving;

    if (!registry_is_live(registry_get(t->registry, "hosts", former)))
        return;
    leaving = json_deep_copy(registry_get(t->registry, "hosts", former));
    json_object_set_new(leaving, "leaves", json_integer(time(NULL) + TRUST_HANDOVER_S));
    registry_put(t->registry, "hosts", former, leaving, time(NULL));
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
    r->needs_turn = registry_is_keeper(registry_get(t->registry, "hosts", r->caller)) &&
                    strcmp(r->caller, t->self.key_id) != 0 && !field_flag(r->in, "has_registry");
    /* Without a majority, each host that asks would hold the turn for a sync that fails. */
    r->needs_turn |= brings_proxy_key(t, r) || (field_flag(r->in, "confirm") && sync_is_fresh(t));
    return r->needs_turn ? 0 : certificates_respond(t, r, r->caller);
}

/* The certificate is renewed even if the rest has to wait for a majority. */
int op_refresh_in_turn(struct trustd *t, struct request *r)
{
    if (r->is_current && certificates_admit_proxy_key(t, r) && sync_after(t, r) < 0)
        return -1;
    return certificates_respond(t, r, r->caller);
}

static int check_lifetime(int64_t lifetime_s, struct trust_error *e)
{
    if (lifetime_s < TRUST_LIFETIME_S_MIN || lifetime_s > TRUST_LIFETIME_S_MAX)
        return trust_fail(e, TRUST_INVALID, "a certificate's lifetime is 30s to 3650d");
    return 0;
}

int op_lifetime(struct trustd *t, struct request *r)
{
    int64_t lifetime_s = field_number(r->in, "lifetime_s");

    if (check_lifetime(lifetime_s, &r->error) < 0)
        return -1;
    registry_set(t->registry, "lifetime", json_integer(lifetime_s), time(NULL));
    return sync_after(t, r);
}

/* As few as possible, because a client goes on trusting what it is given. */
static void add_authorities(const struct trustd *t, const char *anchor, struct request *r)
{
    const json_t *signer = registry_get(t->registry, "authorities", registry_signer(t->registry));
    const json_t *earlier = registry_get(t->registry, "authorities", anchor);

    json_object_set_new(r->out, "ca",
                        json_sprintf("%s%s", field_text(signer, "certificate"),
                                     earlier != signer ? field_text(earlier, "certificate") : ""));
    json_object_set_new(r->out, "with_earlier_ca", json_boolean(earlier != signer));
}

int op_issue(struct trustd *t, struct request *r)
{
    const char *name = field_text(r->in, "name"), *public_key = field_text(r->in, "public_key");
    CLEANUP(freep) char *certificate = NULL;
    const json_t *known;
    const char *anchor;
    char id[PKI_ID_BYTES];
    int64_t now = time(NULL);

    if (!trust_is_name(name))
        return trust_fail(&r->error, TRUST_INVALID, "a name is " TRUST_NAME_RULE);
    if (!pki_key_id(public_key, id) || !pki_is_strong(public_key))
        return trust_fail(&r->error, TRUST_INVALID, "the key is too weak for TLS");
    if (check_lifetime(field_number(r->in, "lifetime_s"), &r->error) < 0)
        return -1;
    known = registry_get(t->registry, "hosts", id);
    if (known != NULL && (!registry_is_live(known) || !field_is(known, "role", "client") ||
                          !field_is(known, "name", name)))
        return trust_fail(&r->error, TRUST_CONFLICT, "this key %s %s; use a new one",
                          registry_is_live(known) ? "belongs to" : "was revoked with",
                          field_text(known, "name"));
    if (json_object_size(registry_table(t->registry, "hosts")) >= TRUSTD_RECORDS_MAX)
        return trust_fail(&r->error, TRUST_INVALID, "the cluster has had %d hosts and clients",
                          TRUSTD_RECORDS_MAX);
    registry_put(t->registry, "hosts", id,
                 json_pack("{ss ss ss ss sI}", "name", name, "role", "client", "address", "",
                           "public_key", public_key, "created", (json_int_t)now),
                 now);
    certificate =
        registry_issue(t->registry, id, now, field_number(r->in, "lifetime_s"), &r->error);
    anchor = chain_choose_anchor(t->registry);
    add_authorities(t, anchor, r);
    if (certificate == NULL ||
        registry_report_client(t->registry, id, certificate, anchor, now, &r->error) < 0 ||
        sync_after(t, r) < 0)
        return -1;
    log_info("issued a client certificate for %s", name);
    json_object_update_new(r->out, json_pack("{ss so si}", "certificate", certificate, "members",
                                             cluster_addresses(t), "client_port",
                                             (int)t->self.client_port));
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

static bool has_only_clients(const json_t *holders)
{
    json_t *holder;
    size_t i;

    json_array_foreach(holders, i, holder) {
        if (!field_is(holder, "role", "client"))
            return false;
    }
    return true;
}

/* A rotation may wait for months until the clients have new certificates, and those are pushed. */
bool certificates_rotation_is_active(const struct trustd *t)
{
    json_auto_t *behind = NULL;
    json_auto_t *unused = NULL;

    if (!registry_is_rotating(t->registry))
        return false;
    behind = registry_behind(t->registry, time(NULL));
    unused = chain_unused_authorities(t->registry, time(NULL));
    return json_array_size(behind) == 0 || !has_only_clients(behind) ||
           json_object_size(unused) > 0;
}

/* Release 0.2.0 ends its chains at a retired authority, so this waits until no member runs it. */
static void retire_unused(struct trustd *t)
{
    json_auto_t *unused = chain_unused_authorities(t->registry, time(NULL));
    const char *id;
    json_t *value;

    json_object_foreach(unused, id, value) {
        json_t *authority = registry_get(t->registry, "authorities", id);

        registry_mark(authority, "retired");
        log_info("CA %d is no longer trusted, since no certificate needs it",
                 (int)field_number(authority, "generation"));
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
    json_auto_t *behind = NULL;
    int64_t expires = field_number(
        registry_get(t->registry, "authorities", registry_signer(t->registry)), "expires");

    if (!sync->is_first || !sync->has_majority)
        return 0;
    if (certificates_rotate_if_exposed(t, e) < 0)
        return -1;
    if (!sync->clocks_agree)
        return 0;
    if (expires - time(NULL) < AUTHORITY_LEFT_S_MIN)
        return rotate(t, "because half of its lifetime has passed", e);
    behind = registry_behind(t->registry, time(NULL));
    if (registry_is_rotating(t->registry) && json_array_size(behind) == 0)
        retire(t);
    else if (sync->all_use_links && has_only_clients(behind))
        retire_unused(t);
    return 0;
}

/* A member that misses the end of a rotation goes on accepting the earlier CA. Raft shuts it out only if
 * it has neither an open connection nor a certificate of the new one. Waits. */
static int check_all_reached(struct trustd *t, struct trust_error *e)
{
    json_auto_t *missed = json_object();
    const char *id, *name;
    json_t *host, *is_renewed;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        if (cluster_counts(t, id) && unreached_includes(t, field_text(host, "name")))
            json_object_set_new(missed, field_text(host, "name"),
                                json_boolean(field_is(registry_get(t->registry, "reports", id),
                                                      "authority", registry_signer(t->registry))));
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
    json_auto_t *behind = registry_behind(t->registry, time(NULL));
    json_auto_t *members = cluster_addresses(t);
    size_t i, lagging = 0;
    json_t *host;

    json_array_foreach(behind, i, host) {
        lagging += !field_is(host, "role", "client") &&
                   json_object_get(members, field_text(host, "name")) != NULL;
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
    if (field_flag(r->in, "check_absent") && registry_is_rotating(t->registry) &&
        check_all_reached(t, &r->error) < 0)
        return -1;
    if ((field_flag(r->in, "finish") ? finish(t, r) : rotate(t, "on request", &r->error)) < 0)
        return -1;
    if (!field_flag(r->in, "finish")) /* That may end the rotation after a mere removal. */
        successors_expire_proofs(t);
    return sync_after(t, r);
}
