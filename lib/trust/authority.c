/*
 * The registry's authorities, and the certificates that they issue.
 *
 * A new authority is cross-signed by the one before it. A certificate that carries the
 * cross-certificate is therefore accepted by hosts that have not heard of the rotation yet, and
 * hosts may change over in any order.
 */
#include "lib/trust/authority.h"

#include <assert.h>
#include <stdlib.h>
#include "lib/trust/numbers.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

enum {
    AUTHORITY_LIFETIME_S = 20 * 365 * 86400,
    /* How precise the time of a host's last contact is; each step is a write at every member. */
    SEEN_STEP_S = 3600,
    REFRESH_MS = 5000,
    /* All hosts together ask about 20 times a second at most. */
    REFRESH_MS_PER_HOST = 50,
    /* A host that runs misses one member for so many rounds with a chance below 1 in 400. */
    SILENT_ROUNDS = 6,
};

static struct pki_issuer signing_issuer(const json_t *registry)
{
    const char *id = registry_signer(registry);

    return (struct pki_issuer){
        .certificate = registry_ca(registry, id).certificate,
        .key = registry_ca_key(registry, id),
    };
}

bool registry_has_signing_key(const json_t *registry)
{
    struct pki_issuer issuer = signing_issuer(registry);

    return pki_is_key_of(issuer.key, issuer.certificate);
}

bool registry_is_usable(const json_t *registry, const char *id)
{
    return registry_host(registry, id).exists && registry_has_signing_key(registry);
}

/* ---- rotation ---- */

int64_t registry_count_departures(struct host_record host)
{
    return bounded(host.dismissals) + (host.was_appointed && !host.is_live && !host.is_dismissed);
}

int64_t registry_count_former_ca_hosts(const json_t *registry)
{
    int64_t count = 0;

    FOR_EACH_HOST(host, registry)
        count += registry_count_departures(host);
    return count;
}

json_t *registry_departures_since(const json_t *registry, const char *authority)
{
    json_t *departures = json_object(), *count;
    struct ca_record record = registry_ca(registry, authority);
    size_t steps = registry_count(registry, TABLE_CAS);
    const char *id;

    FOR_EACH_HOST(host, registry) {
        if (registry_count_departures(host) > 0)
            json_object_set_new(departures, host.id, json_integer(registry_count_departures(host)));
    }
    /* The parents in a corrupt registry could form a cycle. */
    for (; record.exists && steps > 0; steps--) {
        json_object_foreach(record.departures, id, count) {
            if (json_integer_value(count) >= field_number(departures, id))
                json_object_del(departures, id);
        }
        record = registry_ca(registry, record.parent);
    }
    return departures;
}

/* A copy that has an authority also has the removals that preceded it, so a count is enough. */
bool ca_is_exposed(struct ca_record ca, int64_t former_ca_hosts)
{
    return ca.excludes < former_ca_hosts;
}

bool registry_is_exposed(const json_t *registry, const char *authority)
{
    return ca_is_exposed(registry_ca(registry, authority),
                         registry_count_former_ca_hosts(registry));
}

bool registry_signer_is_exposed(const json_t *registry)
{
    return registry_is_exposed(registry, registry_signer(registry));
}

static json_int_t count_lost(const json_t *registry)
{
    return (json_int_t)registry_count(registry, TABLE_LOST);
}

static bool is_exposed_by_removal(const json_t *registry, struct ca_record ca,
                                  int64_t former_ca_hosts)
{
    return ca.lost == count_lost(registry) && ca_is_exposed(ca, former_ca_hosts);
}

bool registry_is_exposed_by_removal(const json_t *registry, const char *authority)
{
    return is_exposed_by_removal(registry, registry_ca(registry, authority),
                                 registry_count_former_ca_hosts(registry));
}

int registry_rotate(json_t *registry, int64_t now, struct trust_error *e)
{
    const char *parent = registry_signer(registry);
    struct pki_issuer issuer = signing_issuer(registry);
    int64_t generation = bounded(registry_ca(registry, parent).generation) + 1;
    const char *cluster = registry_settings(registry).cluster;
    CLEANUP(freep) char *key = pki_key_new();
    CLEANUP(freep) char *certificate =
        pki_authority(key, cluster, generation, now + AUTHORITY_LIFETIME_S);
    CLEANUP(freep) char *cross = NULL;
    struct pki_facts facts;

    if (generation > BOUNDED_MAX)
        return trust_fail(e, TRUST_INVALID, "the generation of the CA in the registry is corrupt");
    if (certificate == NULL || !pki_read(certificate, &facts) ||
        (parent != NULL && (cross = pki_cross_sign(certificate, &issuer)) == NULL))
        return trust_fail(e, TRUST_FAILED, "OpenSSL cannot make the certificate of a new CA");
    registry_add_ca(registry,
                    &(struct ca_record){.id = facts.key_id,
                                        .generation = generation,
                                        .certificate = certificate,
                                        .parent = parent,
                                        .cross = cross,
                                        .expires = facts.expires,
                                        .excludes = registry_count_former_ca_hosts(registry),
                                        .lost = count_lost(registry),
                                        .departures = registry_departures_since(registry, parent)},
                    key, now);
    registry_prune(registry, now);
    chain_add_links(registry, now);
    assert(strcmp(registry_signer(registry), facts.key_id) == 0);
    return 0;
}

bool registry_is_rotating(const json_t *registry)
{
    size_t trusted = 0;

    FOR_EACH_CA(authority, registry) {
        trusted += authority.is_trusted;
    }
    return trusted > 1;
}

static bool is_behind(const json_t *registry, struct certificate_record report, int64_t now)
{
    const char *authority = report.authority;

    return strcmp(authority, registry_signer(registry)) != 0 &&
           registry_trusts(registry, authority) && report.expires >= now;
}

struct host_list registry_behind(const json_t *registry, int64_t now)
{
    CLEANUP(certificate_list_fini) struct certificate_list certificates =
        chain_client_certificates(registry);
    json_auto_t *clients = json_object();
    struct host_list behind = {0};

    for (size_t i = 0; i < certificates.count; i++) {
        if (is_behind(registry, certificates.items[i], now))
            json_object_set(clients, certificates.items[i].key, json_true());
    }
    FOR_EACH_HOST(host, registry) {
        if (!host.is_removed &&
            (is_behind(registry, registry_last_report(registry, host.id), now) ||
             json_object_get(clients, host.id) != NULL))
            host_list_add(&behind, host);
    }
    return behind;
}

void registry_retire(json_t *registry)
{
    const char *signer = registry_signer(registry);

    FOR_EACH_CA(authority, registry) {
        if (strcmp(authority.id, signer) != 0)
            ca_mark_retired(authority);
        else
            ca_mark_settled(authority);
    }
}

/* ---- certificates ---- */

static char *finish_text(struct buf *b)
{
    buf_append_u8(b, '\0');
    return (char *)b->data;
}

static int compare_texts(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

/* Sorted, so that every member makes the same file and hosts do not reload it again and again. */
static char *authorities_excluding(const json_t *registry, int64_t former_ca_hosts)
{
    CLEANUP(freep) const char **trusted =
        xcalloc(registry_count(registry, TABLE_CAS) + 1, sizeof(*trusted));
    struct buf text = BUF_INIT;
    size_t count = 0;

    FOR_EACH_CA(authority, registry) {
        if (authority.is_trusted && authority.excludes >= former_ca_hosts)
            trusted[count++] = authority.certificate;
    }
    qsort(trusted, count, sizeof(*trusted), compare_texts);
    for (size_t i = 0; i < count; i++)
        buf_appendf(&text, "%s", trusted[i]);
    return finish_text(&text);
}

char *registry_authorities(const json_t *registry)
{
    return authorities_excluding(registry, 0);
}

/* The text of the file `admitted` for a host of this role; "" unless a former CA host has the key of a
 * trusted authority. A CA host that has missed the removal accepts forgeries, so it is left out. */
static json_t *list_admitted(const json_t *registry, enum trust_role reader)
{
    CLEANUP(freep) char *all = registry_authorities(registry);
    CLEANUP(freep) char *later =
        authorities_excluding(registry, registry_ca(registry, registry_signer(registry)).excludes);
    CLEANUP(freep) const char **ids = NULL;
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    size_t count = 0;

    if (strcmp(all, later) == 0)
        return json_string("");
    ids = xcalloc(registry_count(registry, TABLE_HOSTS) + 1, sizeof(*ids));
    FOR_EACH_HOST(host, registry) {
        bool serves = *host.address != '\0';

        if (!host.is_removed &&
            (serves ? !registry_is_absent(registry, host.id) : trust_role_serves(reader)))
            ids[count++] = host.id;
    }
    qsort(ids, count, sizeof(*ids), compare_texts);
    for (size_t i = 0; i < count; i++) {
        struct host_record host = registry_host(registry, ids[i]);

        buf_appendf(&text, "%s %s %s\n", ids[i], host.is_proxy_key ? "proxy" : host.role_name,
                    host.name);
    }
    buf_appendf(&text, "%s", later);
    return json_string(finish_text(&text));
}

static struct pki_subject subject_of(const json_t *registry, const char *id)
{
    struct host_record host = registry_host(registry, id);

    return (struct pki_subject){
        .role = host.role != TRUST_UNKNOWN_ROLE ? host.role : TRUST_PROXY,
        .name = host.name,
        .address = host.address,
        .public_key = host.public_key,
    };
}

char *registry_issue(const json_t *registry, const char *id, int64_t now, int64_t lifetime_s,
                     struct trust_error *e)
{
    struct pki_subject subject = subject_of(registry, id);
    struct pki_issuer issuer = signing_issuer(registry);
    CLEANUP(freep) char *certificate = pki_issue(&subject, now, lifetime_s, &issuer);

    if (certificate != NULL)
        return registry_chain(registry, certificate, false);
    trust_fail(e, TRUST_FAILED, "OpenSSL cannot make a certificate for %s", subject.name);
    return NULL;
}

static const char *issuer_of(const json_t *registry, const char *certificate)
{
    const char *signer = registry_signer(registry);

    if (pki_is_issued_by(certificate, signing_issuer(registry).certificate))
        return signer;
    FOR_EACH_CA(authority, registry) {
        if (pki_is_issued_by(certificate, authority.certificate))
            return authority.id;
    }
    return NULL;
}

bool registry_knows_issuer(const json_t *registry, const char *certificate)
{
    return issuer_of(registry, certificate) != NULL;
}

int registry_report(json_t *registry, const char *id, const char *certificate, int64_t now,
                    struct trust_error *e)
{
    struct certificate_record old = registry_last_report(registry, id);
    const char *authority = issuer_of(registry, certificate);
    struct pki_facts facts;

    /* A response from this copy would take the host back to an earlier authority. */
    if (authority == NULL || !pki_read(certificate, &facts))
        return trust_fail(e, TRUST_BUSY,
                          "this member does not know the CA of that certificate yet");
    if (strcmp(old.authority, authority) != 0 || old.expires != facts.expires ||
        bounded(old.seen) + SEEN_STEP_S <= now)
        registry_put_report(
            registry,
            &(struct certificate_record){
                .id = id, .authority = authority, .issued = facts.issued, .expires = facts.expires},
            now);
    return 0;
}

int registry_report_client(json_t *registry, const char *id, const char *certificate,
                           const char *anchor, int64_t now, struct trust_error *e)
{
    struct certificate_record old = registry_last_report(registry, id);
    const char *signer = registry_signer(registry);
    CLEANUP(freep) char *name = xasprintf("%s:%s", id, signer);
    struct pki_facts facts;

    if (!pki_read(certificate, &facts))
        return trust_fail(e, TRUST_FAILED, "OpenSSL cannot read the certificate that it has made");
    assert(pki_is_issued_by(certificate, signing_issuer(registry).certificate));
    if (facts.expires > registry_certificate(registry, name).expires)
        registry_put_certificate(registry, &(struct certificate_record){.id = name,
                                                                        .key = id,
                                                                        .authority = signer,
                                                                        .anchor = anchor,
                                                                        .issued = facts.issued,
                                                                        .expires = facts.expires});
    /* The report that is replaced below is the only record of a certificate that 0.2.0 has issued. */
    if (is_behind(registry, old, now) &&
        (!is_behind(registry, registry_earlier_report(registry, id), now) ||
         old.expires > registry_earlier_report(registry, id).expires))
        registry_keep_earlier_report(registry, old, now);
    if (strcmp(old.authority, signer) == 0 && old.expires > facts.expires)
        return 0;
    return registry_report(registry, id, certificate, now, e);
}

/* After a third to a half of the lifetime, by the key, so that hosts do not all expire together. */
static bool is_due(const struct pki_facts *facts, int64_t lifetime_s, int64_t now)
{
    int64_t spread = strtol((char[]){facts->key_id[0], facts->key_id[1], '\0'}, NULL, 16);

    return now >= facts->issued + lifetime_s / 3 + lifetime_s / 6 * spread / 256 ||
           now < facts->issued - PKI_BACKDATE_S / 2 || facts->expires - facts->issued != lifetime_s;
}

int64_t registry_refresh_ms(const json_t *registry)
{
    int64_t lifetime_s = bounded(registry_settings(registry).lifetime_s);
    int64_t steps =
        1 + (int64_t)registry_count(registry, TABLE_HOSTS) * REFRESH_MS_PER_HOST / REFRESH_MS;

    return MIN(steps * REFRESH_MS, lifetime_s * 1000 / 20);
}

/* A host asks a random member, so each of them hears it once in about `members` periods. */
bool registry_is_silent(const json_t *registry, const char *id, int64_t quiet_ms, size_t members,
                        int64_t now)
{
    int64_t age_s = now - bounded(registry_host(registry, id).created);

    /* A clock that was ahead at the join must not hide an absence. */
    if (age_s >= 0 && age_s < quiet_ms / 1000)
        quiet_ms = age_s * 1000;
    return quiet_ms > SILENT_ROUNDS * (int64_t)members * registry_refresh_ms(registry) ||
           bounded(registry_last_report(registry, id).seen) + 2 * SEEN_STEP_S < now;
}

/* The CAs whose keys a member has that Raft has removed; NULL if there is none. A rescue may be a
 * mistake, and a token of an earlier CA takes a host back, so the list starts over with each. */
static json_t *list_exposed(const json_t *registry)
{
    int64_t former_ca_hosts = registry_count_former_ca_hosts(registry);
    json_auto_t *ids = json_object();

    FOR_EACH_CA(authority, registry) {
        if (is_exposed_by_removal(registry, authority, former_ca_hosts) &&
            strcmp(authority.id, registry_signer(registry)) != 0)
            json_object_set(ids, authority.id, json_true());
    }
    return json_object_size(ids) > 0 ? TAKE(ids) : NULL;
}

static json_t *describe_host(const json_t *registry, const char *id)
{
    static const char *const shared[] = {SETTING_CLUSTER, SETTING_DOMAIN, SETTING_CLIENT_PORT,
                                         SETTING_PEER_PORT, SETTING_TRUST_PORT};
    struct pki_subject s = subject_of(registry, id);
    json_t *host = json_pack(
        "{ss ss ss sI so*}", "name", s.name, "role", trust_role_name(s.role), "address", s.address,
        "refresh_ms", (json_int_t)registry_refresh_ms(registry), "exposed", list_exposed(registry));

    for (size_t i = 0; i < ARRAY_LEN(shared); i++)
        json_object_set_new(host, shared[i], json_deep_copy(registry_setting(registry, shared[i])));
    return host;
}

/* Lines of "KEY-ID ROLE NAME" for the hosts that a host of this role has connections with. A CA host
 * that has missed a removal has the role "absent". */
static json_t *list_host_keys(const json_t *registry, enum trust_role reader)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    FOR_EACH_HOST(host, registry) {
        const char *role = host.is_proxy_key ? "proxy" : host.role_name;

        if (!host.is_removed && strcmp(role, "client") != 0 &&
            (strcmp(role, "proxy") != 0 || trust_role_serves(reader)))
            buf_appendf(&text, "%s %s %s\n", host.id,
                        host.is_ca_host && registry_is_absent(registry, host.id) ? "absent" : role,
                        host.name);
    }
    buf_append_u8(&text, '\0');
    return json_string((const char *)text.data);
}

/* The keys of the members that a rescue or restore has declared lost. */
static json_t *list_lost(const json_t *registry)
{
    json_t *keys = json_array();

    FOR_EACH_LOST(record, registry) {
        json_array_append_new(keys, json_string(record.id));
    }
    return keys;
}

/* {KEY ID: seconds} of the CA hosts that Raft has removed. */
static json_t *list_removal_ages(const json_t *registry, int64_t now)
{
    json_t *ages = json_object();

    FOR_EACH_REMOVAL(record, registry) {
        json_object_set_new(ages, record.id, json_integer(now - bounded(record.version)));
    }
    return ages;
}

json_t *registry_bundle(json_t *registry, const char *id, const char *certificate, bool renew,
                        const json_t *members, int64_t now, struct trust_error *e)
{
    int64_t lifetime_s = bounded(registry_settings(registry).lifetime_s);
    struct pki_subject subject = subject_of(registry, id);
    struct pki_facts facts;
    bool has_one = pki_read(certificate, &facts) && strcmp(facts.key_id, id) == 0;
    CLEANUP(freep) char *chain = NULL;
    CLEANUP(freep) char *authorities = registry_authorities(registry);

    if (has_one && registry_report(registry, id, certificate, now, e) < 0)
        return NULL;
    if (has_one && !renew && !is_due(&facts, lifetime_s, now) &&
        pki_is_for(certificate, &subject) &&
        strcmp(registry_last_report(registry, id).authority, registry_signer(registry)) == 0)
        chain = registry_chain(registry, certificate, false);
    else
        chain = registry_issue(registry, id, now, lifetime_s, e);
    if (chain == NULL || (!has_one && registry_report(registry, id, chain, now, e) < 0))
        return NULL;
    /* Without `notes_memberships`, a host of 0.4.0 makes its member refuse `member remove`. */
    return json_pack("{so so so so so ss ss so so sb sb}", "removal_ages",
                     list_removal_ages(registry, now), "admitted",
                     list_admitted(registry, subject.role), "host", describe_host(registry, id),
                     "host_keys", list_host_keys(registry, subject.role), "lost",
                     list_lost(registry), "certificate", chain, "ca", authorities, "revoked",
                     registry_revoked_keys(registry), "members", json_deep_copy(members), "secured",
                     registry_settings(registry).is_secured, "notes_memberships", true);
}

int registry_certify_proxy(const json_t *registry, const char *id, const char *certificate,
                           int64_t now, json_t *bundle, struct trust_error *e)
{
    int64_t lifetime_s = bounded(registry_settings(registry).lifetime_s);
    json_auto_t *keys = registry_keys_of(registry, id);
    const char *key = json_string_value(json_array_get(keys, 1));
    struct pki_issuer issuer = signing_issuer(registry);
    struct pki_subject subject = subject_of(registry, id);
    CLEANUP(freep) char *issued = NULL;
    CLEANUP(freep) char *chain = NULL;
    struct pki_facts facts;

    /* A removal would miss a key that no majority has recorded. */
    if (key == NULL || !registry_host(registry, key).is_settled)
        return 0;
    subject.role = TRUST_PROXY;
    subject.public_key = registry_host(registry, key).public_key;
    if (!pki_read(certificate, &facts) || is_due(&facts, lifetime_s, now) ||
        !pki_is_for(certificate, &subject) || !pki_is_issued_by(certificate, issuer.certificate))
        certificate = issued = pki_issue(&subject, now, lifetime_s, &issuer);
    if (certificate == NULL)
        return trust_fail(e, TRUST_FAILED, "OpenSSL cannot make a certificate for the proxy of %s",
                          subject.name);
    chain = registry_chain(registry, certificate, false);
    json_object_set_new(bundle, "proxy_certificate", json_string(chain));
    return 0;
}
