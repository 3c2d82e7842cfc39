/* How a host gets its first certificate, exchanges it for another role's, and gives it up. */
#include "lib/trust/host.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include "lib/offsite/authority.h"
#include "lib/trust/authority.h"
#include "lib/trust/call.h"
#include "lib/trust/files.h"
#include "lib/trust/introduction.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/xmalloc.h"

enum { JOIN_MS = 30000 };

static int remove_files(const char *dir, struct trust_error *e)
{
    static const char *const files[] = {
        TRUST_SERVER_FILE,   TRUST_SECURED_FILE,   TRUST_KEY_FILE,       TRUST_CERT_FILE,
        TRUST_CA_FILE,       TRUST_REVOKED_FILE,   TRUST_MEMBERS_FILE,   TRUST_RECEIVED_FILE,
        TRUST_MACHINE_FILE,  TRUST_COPY_FILE,      TRUST_MOVED_FILE,     TRUST_PROXY_FILE,
        TRUST_GRACE_FILE,    TRUST_SPLIT_FILE,     TRUST_HOST_KEYS_FILE, TRUST_FORMER_FILE,
        TRUST_ADMITTED_FILE, TRUST_CONTESTED_FILE, TRUST_EXPELLED_FILE,  TRUST_REVOKED_COPY_FILE,
    };

    if (trust_file_remove(dir, TRUST_HOST_FILE, e) < 0 || trust_remove_registry(dir, e) < 0)
        return -1;
    for (size_t i = 0; i < ARRAY_LEN(files); i++)
        if (trust_file_remove(dir, files[i], e) < 0)
            return -1;
    return 0;
}

int trust_forget(const char *dir, struct trust_error *e)
{
    CLEANUP(closep) int lock = trust_dir_lock(dir, e);

    if (lock < 0)
        return e->code == TRUST_NOT_FOUND ? 0 : -1;
    return remove_files(dir, e) < 0 ? -1 : trust_file_remove(dir, TRUST_NEXT_KEY_FILE, e);
}

static int check_subject(const char *name, const char *address, struct trust_error *e)
{
    if (!trust_is_name(name))
        return trust_fail(e, TRUST_INVALID, "\"%s\" is not a valid name: use " TRUST_NAME_RULE,
                          name);
    if (address != NULL && !trust_is_address(address))
        return trust_fail(e, TRUST_INVALID, "\"%s\" is neither an IP address nor a DNS name",
                          address);
    return 0;
}

/* ---- the first host ---- */

static json_t *new_registry(const struct trust_create_args *a, int64_t now, struct trust_error *e)
{
    json_auto_t *registry = json_object();

    registry_set(registry, SETTING_CLUSTER, json_string(a->cluster), now);
    registry_set(registry, SETTING_CLIENT_PORT,
                 json_integer(a->client_port ? a->client_port : 2379), now);
    registry_set(registry, SETTING_PEER_PORT, json_integer(a->peer_port ? a->peer_port : 2380),
                 now);
    registry_set(registry, SETTING_TRUST_PORT,
                 json_integer(a->trust_port ? a->trust_port : TRUST_PORT), now);
    registry_set(registry, SETTING_LIFETIME,
                 json_integer(a->lifetime_s ? a->lifetime_s : TRUST_LIFETIME_S), now);
    registry_set(registry, SETTING_SECURED, json_boolean(!a->is_securing), now);
    if (registry_rotate(registry, now, e) < 0)
        return NULL;
    registry_set(registry, SETTING_DOMAIN, json_string(registry_signer(registry)), now);
    return TAKE(registry);
}

/* The members are revoked here and not only by `take-over`, because this host may have the name or
 * the address of one. Uploads stay off: after a mere drill they would pass for the real cluster's. */
static json_t *restored_registry(const struct trust_create_args *a, int64_t now,
                                 struct trust_error *e)
{
    json_auto_t *registry = json_object();

    registry_merge(registry, a->registry);
    if (!registry_has_signing_key(registry)) {
        trust_fail(e, TRUST_INVALID, "the stored CA lacks its key");
        return NULL;
    }
    json_decref(registry_declare_lost(registry, "", NULL, now));
    FOR_EACH_HOST(host, registry) {
        if (!host.is_live || host.role == TRUST_CLIENT)
            continue;
        if (*host.address != '\0' && host_same_address(host.address, a->address)) {
            host_mark_removed(host);
        } else if (strcmp(host.name, a->name) == 0) {
            trust_fail(e, TRUST_CONFLICT, "the cluster has a %s named %s; choose another --name",
                       host.role_name, a->name);
            return NULL;
        }
    }
    registry_set(registry, SETTING_SECURED, json_true(), now);
    registry_set(registry, OFFSITE_REGISTRY_SETTING, json_null(), now);
    registry_prune(registry, now);
    return TAKE(registry);
}

int trust_create(const char *dir, const struct trust_create_args *a, struct trust_error *e)
{
    CLEANUP(freep) char *key = pki_key_new();
    CLEANUP(freep) char *public_key = pki_public_key(key);
    CLEANUP(freep) char *proxy_key = trust_proxy_public_key(key);
    CLEANUP(closep) int lock = -1;
    json_auto_t *members = json_pack("{ss}", a->name, a->address);
    json_auto_t *registry = NULL;
    json_auto_t *unsettled = NULL;
    json_auto_t *bundle = NULL;
    int64_t now = time(NULL);
    struct trust_host host;
    char id[PKI_ID_BYTES];

    if (check_subject(a->name, a->address, e) < 0 || check_subject(a->cluster, NULL, e) < 0)
        return -1;
    if (a->lifetime_s != 0 &&
        (a->lifetime_s < TRUST_LIFETIME_S_MIN || a->lifetime_s > TRUST_LIFETIME_S_MAX))
        return trust_fail(e, TRUST_INVALID, "a certificate's lifetime is 30s to 3650d");
    if (trust_dir_make(dir, e) < 0 || (lock = trust_dir_lock(dir, e)) < 0)
        return -1;
    if (trust_host_read(dir, &host, e) == 0) {
        if (host.has_authority && strcmp(host.name, a->name) == 0 &&
            strcmp(host.address, a->address) == 0)
            return 0;
        return trust_fail(e, TRUST_FOREIGN, "this host is already the %s %s of the cluster %s",
                          trust_role_name(host.role), host.name, host.cluster);
    }
    if (trust_file_exists(dir, TRUST_HOST_FILE))
        return -1;
    registry = a->registry != NULL ? restored_registry(a, now, e) : new_registry(a, now, e);
    if (registry == NULL || remove_files(dir, e) < 0)
        return -1;
    pki_key_id(public_key, id);
    registry_add_host(registry,
                      &(struct new_host){.id = id,
                                         .name = a->name,
                                         .role = TRUST_MEMBER,
                                         .address = a->address,
                                         .public_key = public_key,
                                         .is_ca_host = true},
                      now);
    registry_add_proxy_key(registry, id, proxy_key, now);
    unsettled = registry_unsettled_proxy_keys(registry);
    registry_settle_proxy_keys(registry, unsettled);
    bundle = registry_bundle(registry, id, "", true, members, now, e);
    if (bundle == NULL || registry_certify_proxy(registry, id, "", now, bundle, e) < 0)
        return -1;
    json_object_set(bundle, "registry", registry);
    return trust_bundle_install(dir, key, bundle, e);
}

/* ---- further hosts ---- */

/* The key is on disk before the cluster hears of it, so that a second attempt is the same host. */
static char *next_key(const char *dir, struct trust_error *e)
{
    CLEANUP(freep) char *key = trust_file_read(dir, TRUST_NEXT_KEY_FILE, NULL);

    if (key != NULL)
        return TAKE(key);
    key = pki_key_new();
    return trust_file_write(dir, TRUST_NEXT_KEY_FILE, key, e) == 0 ? TAKE(key) : NULL;
}

static int adopt_key(const char *dir, const char *key, const json_t *bundle, struct trust_error *e)
{
    CLEANUP(closep) int lock = trust_dir_lock(dir, e);
    CLEANUP(freep) char *old = trust_file_read(dir, TRUST_KEY_FILE, NULL);
    const json_t *registry = json_object_get(bundle, "registry");

    if (lock < 0 || ((old == NULL || strcmp(old, key) != 0) && trust_remove_registry(dir, e) < 0) ||
        trust_file_remove(dir, TRUST_FORMER_FILE, e) < 0 ||
        trust_bundle_install(dir, key, bundle, e) < 0)
        return -1;
    if (registry != NULL && trust_file_write_json(dir, TRUST_RECEIVED_FILE, registry, e) < 0)
        return -1;
    return trust_file_remove(dir, TRUST_NEXT_KEY_FILE, e);
}

/* Its proxy can read its key, so it needs another. */
static bool is_promoted(const struct trust_host *own, const struct trust_token *token)
{
    return own != NULL && own->role == TRUST_PROXY && trust_role_serves(token->role);
}

/* The cluster keeps those that are still good. */
static void add_certificates(const char *dir, json_t *request)
{
    static const char *const fields[][2] = {{"certificate", TRUST_CERT_FILE},
                                            {"proxy_certificate", TRUST_PROXY_FILE}};

    for (size_t i = 0; i < ARRAY_LEN(fields); i++) {
        CLEANUP(freep) char *file = trust_file_read(dir, fields[i][1], NULL);
        CLEANUP(freep) char *certificate = file != NULL ? pki_first_certificate(file) : NULL;

        json_object_set_new(request, fields[i][0], json_string(certificate));
    }
}

static int enroll_at(const char *dir, const char *address, const char *key,
                     const struct trust_enroll_args *a, const struct trust_host *own,
                     const json_t *responses, struct trust_error *e)
{
    const struct trust_token *token = a->token;
    struct trust_peer peer = {.address = address, .port = token->port, .own_key = key};
    json_auto_t *claims = json_incref(json_object_get(responses, address));
    CLEANUP(freep) char *authority = NULL;
    CLEANUP(freep) char *proxy_key = trust_proxy_public_key(key);
    json_auto_t *request =
        json_pack("{ss ss ss ss ss* ss* ss ss sb sb}", "id", token->id, "secret", token->secret,
                  "role", trust_role_name(token->role), "name", a->name, "address", a->address,
                  "replace", a->replace, "proxy_key", proxy_key, "former_key",
                  own != NULL && is_promoted(own, token) ? own->key_id : "", "needs_secured",
                  a->needs_secured, "check_absent", !a->ignores_absent);
    json_auto_t *bundle = NULL;

    if (claims == NULL && trust_fetch_claims(&peer, token, &claims, e) < 0)
        return -1;
    if ((authority = trust_claimed_authority(claims, address, token, e)) == NULL)
        return -1;
    if (own != NULL && !field_is(claims, "domain", own->domain))
        return trust_fail(e, TRUST_FOREIGN,
                          "this host is the %s %s of another cluster than the token's",
                          trust_role_name(own->role), own->name);
    if (!field_flag(claims, "takes_former_key")) /* Every release since 0.4.0 says so. */
        return trust_fail(e, TRUST_UNVERIFIED, "%s " TRUST_TOO_OLD, address);
    if (own != NULL)
        add_certificates(dir, request);
    peer.authorities = authority;
    if (trust_call_by_token(dir, peer, token, a->terms != NULL ? "terms" : "join", request, JOIN_MS,
                            &bundle, e) < 0)
        return -1;
    if (a->terms != NULL) {
        *a->terms =
            (struct trust_terms){.issues_jwts = field_flag(bundle, "issues_jwts"),
                                 .client_port = (unsigned int)field_number(bundle, "client_port"),
                                 .peer_port = (unsigned int)field_number(bundle, "peer_port")};
        snprintf(a->terms->jwt_key, sizeof(a->terms->jwt_key), "%s", field_text(bundle, "jwt_key"));
        return 0;
    }
    /* The proxy would be given the host's key meanwhile. */
    if (is_promoted(own, token) && field_is(bundle, "proxy_certificate", ""))
        return trust_fail(e, TRUST_BUSY, "the members have not certified the proxy's new key yet");
    /* The token says which side of a split this host belongs to. */
    json_object_set(bundle, "confirmed", json_true());
    return adopt_key(dir, key, bundle, e) < 0 ? -1
                                              : trust_file_remove(dir, TRUST_CONTESTED_FILE, e);
}

/* A host that keeps its key needs no valid token, so most members in it may be gone. */
static int enroll_with(const char *dir, const char *key, bool is_new_key,
                       const struct trust_enroll_args *a, const struct trust_host *own,
                       struct trust_error *e)
{
    struct trust_token usable = *a->token;
    json_auto_t *responses = json_object();
    struct trust_error best = {0};

    if (trust_confirm_token(dir, key, is_new_key, &usable, responses, e) < 0)
        return -1;
    for (size_t i = 0; i < usable.address_count; i++) {
        if (enroll_at(dir, usable.addresses[i], key, a, own, responses, e) == 0)
            return 0;
        if (!trust_keep_asking(&best, e))
            return -1;
    }
    *e = best;
    return -1;
}

int trust_enroll(const char *dir, const struct trust_enroll_args *a, struct trust_error *e)
{
    CLEANUP(freep) char *key = NULL;
    const struct trust_host *own = NULL;
    struct trust_host host;

    if (check_subject(a->name, a->address, e) < 0 || trust_dir_make(dir, e) < 0)
        return -1;
    if (a->replace != NULL && check_subject(a->replace, NULL, e) < 0)
        return -1;
    if (trust_host_read(dir, &host, e) == 0)
        own = &host;
    if (own != NULL && !is_promoted(own, a->token)) {
        if ((key = trust_file_read(dir, TRUST_KEY_FILE, e)) == NULL)
            return -1;
        if (enroll_with(dir, key, false, a, own, e) == 0)
            return 0;
        if (e->code != TRUST_REMOVED)
            return -1;
    }
    /* The key of an interrupted attempt may have been removed as well. */
    for (int attempt = 0; attempt < 2; attempt++) {
        free(key);
        if ((key = next_key(dir, e)) == NULL)
            return -1;
        if (enroll_with(dir, key, true, a, own, e) == 0)
            return 0;
        if (e->code != TRUST_REMOVED || trust_file_remove(dir, TRUST_NEXT_KEY_FILE, e) < 0)
            return -1;
    }
    return -1;
}

/* An attempt that was interrupted in adopt_key may have left the new key with the old one's files. */
static int finish_adoption(const char *dir, struct trust_error *e)
{
    CLEANUP(freep) char *key = trust_file_read(dir, TRUST_KEY_FILE, NULL);
    CLEANUP(freep) char *next = trust_file_read(dir, TRUST_NEXT_KEY_FILE, NULL);
    json_auto_t *bundle = NULL;

    if (key == NULL || next == NULL || strcmp(key, next) != 0)
        return 0;
    return trust_request_as(dir, key, "refresh", &bundle, e) < 0 ? -1
                                                                 : adopt_key(dir, key, bundle, e);
}

int trust_become_proxy(const char *dir, struct trust_error *e)
{
    CLEANUP(freep) char *key = NULL;
    CLEANUP(freep) char *public_key = NULL;
    json_auto_t *request = NULL;
    json_auto_t *bundle = NULL;
    struct trust_host host;

    if (finish_adoption(dir, e) < 0 || trust_host_read(dir, &host, e) < 0)
        return -1;
    if (host.role == TRUST_PROXY)
        return 0;
    if ((key = next_key(dir, e)) == NULL)
        return -1;
    public_key = pki_public_key(key);
    request = json_pack("{ss*}", "public_key", public_key);
    if (trust_request(dir, "become-proxy", request, JOIN_MS, &bundle, e) == 0)
        return adopt_key(dir, key, bundle, e);
    /* An earlier attempt was interrupted after the cluster had taken the new key. */
    if (e->code != TRUST_REMOVED)
        return -1;
    if (trust_request_as(dir, key, "refresh", &bundle, e) == 0)
        return adopt_key(dir, key, bundle, e);
    return e->code == TRUST_DENIED
               ? trust_fail(e, TRUST_REMOVED, "%s was removed from the cluster", host.name)
               : -1;
}
