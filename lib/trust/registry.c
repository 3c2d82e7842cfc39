/* What follows from the records of the registry: its signer, its revoked keys, and what is obsolete. */
#include "lib/trust/registry.h"

#include <stdlib.h>
#include "lib/trust/numbers.h"
#include "lib/util/xmalloc.h"

/* Until then, a late joiner is told that its token has expired rather than that it is unknown. */
enum { TOKEN_KEEP_S = 7 * 86400 };

const char *registry_signer(const json_t *registry)
{
    const char *best = NULL;
    int64_t highest = 0;

    FOR_EACH_CA(authority, registry) {
        /* After concurrent rotations, hosts may trust only the one that was finished. */
        int64_t rank = 2 * bounded(authority.generation) + authority.is_settled;

        if (best == NULL || rank > highest || (rank == highest && strcmp(authority.id, best) > 0)) {
            best = authority.id;
            highest = rank;
        }
    }
    return best;
}

bool registry_trusts(const json_t *registry, const char *authority)
{
    return registry_ca(registry, authority).is_trusted;
}

static bool is_obsolete(const json_t *registry, const char *table, const char *id, int64_t now)
{
    const char *signer = registry_signer(registry);

    if (strcmp(table, TABLE_CA_KEYS) == 0)
        return signer != NULL && strcmp(id, signer) != 0 && !registry_trusts(registry, id);
    if (strcmp(table, TABLE_LINKS) == 0)
        return !registry_trusts(registry, registry_link(registry, id).from) ||
               !registry_trusts(registry, registry_link(registry, id).to);
    if (strcmp(table, TABLE_TOKENS) == 0)
        return bounded(registry_token(registry, id).expires) + TOKEN_KEEP_S < now;
    return !registry_token(registry, registry_claim(registry, id).token).exists;
}

void registry_prune(json_t *registry, int64_t now)
{
    static const char *const pruned[] = {TABLE_CA_KEYS, TABLE_LINKS, TABLE_TOKENS, TABLE_CLAIMS};
    const char *id;
    json_t *record;
    void *next;

    for (size_t i = 0; i < ARRAY_LEN(pruned); i++) {
        json_t *table = registry_table(registry, pruned[i]);

        json_object_foreach_safe(table, next, id, record) {
            if (is_obsolete(registry, pruned[i], id, now))
                json_object_del(table, id);
        }
        /* No merge makes an empty table, so copies would differ by it. */
        if (json_object_size(table) == 0)
            json_object_del(registry, pruned[i]);
    }
    FOR_EACH_HOST(host, registry) {
        if (registry_host(registry, host.owner).is_removed ||
            registry_host(registry, host.predecessor).is_revoked)
            host_mark_removed(host);
    }
}

json_t *registry_keys_of(const json_t *registry, const char *id)
{
    json_t *keys = json_pack("[s]", id);

    FOR_EACH_HOST(host, registry) {
        if (strcmp(host.owner, id) == 0)
            json_array_append_new(keys, json_string(host.id));
    }
    return keys;
}

bool registry_takes_proxy_key(const json_t *registry, const char *owner, const char *public_key)
{
    struct host_record host = registry_host(registry, owner);
    json_auto_t *keys = NULL;
    char id[PKI_ID_BYTES];

    if (*public_key == '\0' || !host.is_live || *host.address == '\0')
        return false;
    keys = registry_keys_of(registry, owner);
    return json_array_size(keys) == 1 && pki_key_id(public_key, id) && pki_is_strong(public_key) &&
           !registry_host(registry, id).exists;
}

/* The record is that of a client that is leaving and has no valid name, so the key gets nothing from
 * trustd. */
bool registry_add_proxy_key(json_t *registry, const char *owner, const char *public_key,
                            int64_t now)
{
    CLEANUP(freep) char *name = NULL;
    char id[PKI_ID_BYTES];

    if (!registry_takes_proxy_key(registry, owner, public_key))
        return false;
    pki_key_id(public_key, id);
    name = xasprintf("%s/proxy", registry_host(registry, owner).name);
    registry_add_host(registry,
                      &(struct new_host){.id = id,
                                         .name = name,
                                         .role = TRUST_CLIENT,
                                         .address = "",
                                         .public_key = public_key,
                                         .owner = owner,
                                         .leaves = INT64_MAX},
                      now);
    return true;
}

json_t *registry_unsettled_proxy_keys(const json_t *registry)
{
    json_t *keys = json_array();

    FOR_EACH_HOST(host, registry) {
        if (host.is_proxy_key && !host.is_settled && !host.is_removed)
            json_array_append_new(keys, json_string(host.id));
    }
    return keys;
}

void registry_settle_proxy_keys(json_t *registry, const json_t *keys)
{
    json_t *key;
    size_t i;

    json_array_foreach(keys, i, key)
        host_mark_settled(registry_host(registry, json_string_value(key)));
}

bool registry_is_absent(const json_t *registry, const char *id)
{
    FOR_EACH_ABSENCE(absence, registry) {
        if (strcmp(absence.host, id) == 0 && !absence.is_settled)
            return true;
    }
    return false;
}

json_t *registry_revoked_keys(const json_t *registry)
{
    json_t *keys = json_array();

    FOR_EACH_HOST(host, registry) {
        if (host.is_removed)
            json_array_append_new(keys, json_string(host.id));
    }
    return keys;
}

size_t registry_count_revoked(const json_t *registry)
{
    json_auto_t *keys = registry_revoked_keys(registry);

    return json_array_size(keys);
}

json_t *registry_declare_lost(json_t *registry, const char *exempt, const json_t *expelled,
                              int64_t now)
{
    json_t *names = json_array();

    FOR_EACH_HOST(host, registry) {
        bool is_member = !host.is_dismissed && (host.was_appointed || host.role == TRUST_MEMBER);
        /* It may have become a member without this copy's knowledge, or have kept the CA key. */
        bool is_expelled = *host.address != '\0' && list_has_text(expelled, host.name);

        if (host.is_removed || strcmp(host.id, exempt) == 0 || !(is_member || is_expelled))
            continue;
        json_array_append_new(names, json_string(host.name));
        host_mark_removed(host);
        if (host.was_appointed || !is_member)
            registry_add_event(registry, TABLE_LOST, host.id, now);
    }
    return names;
}
