/* The records of the registry, and how two copies merge. */
#include "lib/trust/registry.h"

#include <assert.h>
#include <stdlib.h>
#include "lib/trust/numbers.h"
#include "lib/util/xmalloc.h"

/* Until then, a late joiner is told that its token has expired rather than that it is unknown. */
enum { TOKEN_KEEP_S = 7 * 86400 };

static const char *const flags[] = {"keeper", "removed", "revoked", "retired", "settled"};

json_t *registry_table(const json_t *registry, const char *table)
{
    return json_object_get(registry, table);
}

json_t *registry_get(const json_t *registry, const char *table, const char *id)
{
    return json_object_get(registry_table(registry, table), id);
}

json_t *registry_setting(const json_t *registry, const char *name)
{
    return json_object_get(registry_get(registry, "settings", name), "value");
}

static json_t *make_table(json_t *registry, const char *table)
{
    if (!json_is_object(registry_table(registry, table)))
        json_object_set_new(registry, table, json_object());
    return registry_table(registry, table);
}

void registry_mark(json_t *record, const char *flag)
{
    json_object_set(record, flag, json_true());
}

static void copy_flags(json_t *to, const json_t *from)
{
    for (size_t i = 0; i < ARRAY_LEN(flags); i++)
        if (field_flag(from, flags[i]))
            registry_mark(to, flags[i]);
}

static unsigned int flag_bits(const json_t *record)
{
    unsigned int bits = 0;

    for (size_t i = 0; i < ARRAY_LEN(flags); i++)
        bits |= (unsigned int)field_flag(record, flags[i]) << i;
    return bits;
}

void registry_put(json_t *registry, const char *table, const char *id, json_t *record, int64_t now)
{
    const json_t *old = registry_get(registry, table, id);

    json_object_set_new(record, "version", json_integer(MAX(now, next_version(old))));
    copy_flags(record, old);
    json_object_set_new(make_table(registry, table), id, record);
}

void registry_set(json_t *registry, const char *name, json_t *value, int64_t now)
{
    registry_put(registry, "settings", name, json_pack("{so}", "value", value), now);
}

static char *canonical(const json_t *value)
{
    return json_dumps(value, JSON_COMPACT | JSON_SORT_KEYS);
}

/* Both have the same flags, so these do not decide. */
static bool is_newer(const json_t *a, const json_t *b)
{
    CLEANUP(freep) char *a_text = NULL;
    CLEANUP(freep) char *b_text = NULL;

    if (field_number(a, "version") != field_number(b, "version"))
        return field_number(a, "version") > field_number(b, "version");
    a_text = canonical(a);
    b_text = canonical(b);
    return strcmp(a_text, b_text) > 0;
}

/* Tables and fields of later releases are merged like the others. */
void registry_merge(json_t *registry, json_t *other)
{
    json_t *table, *record;
    const char *name, *id;

    json_object_foreach(other, name, table) {
        json_object_foreach(table, id, record) {
            json_t *own = registry_get(registry, name, id);
            json_auto_t *copy = NULL;
            unsigned int had;

            if (!json_is_object(record) || json_equal(own, record))
                continue;
            had = flag_bits(own);
            copy = json_deep_copy(record);
            copy_flags(copy, own);
            copy_flags(own, copy);
            if (own == NULL || is_newer(copy, own))
                json_object_set(make_table(registry, name), id, copy);
            /* A revocation is a flag, and trustd_has_spread only counts them. */
            assert((flag_bits(registry_get(registry, name, id)) & had) == had);
        }
    }
}

const char *registry_signer(const json_t *registry)
{
    const char *id, *best = NULL;
    int64_t highest = 0;
    json_t *authority;

    json_object_foreach(registry_table(registry, "authorities"), id, authority) {
        /* After concurrent rotations, hosts may trust only the one that was finished. */
        int64_t rank =
            2 * bounded_field(authority, "generation") + field_flag(authority, "settled");

        if (best == NULL || rank > highest || (rank == highest && strcmp(id, best) > 0)) {
            best = id;
            highest = rank;
        }
    }
    return best;
}

bool registry_trusts(const json_t *registry, const char *authority)
{
    const json_t *record = registry_get(registry, "authorities", authority);

    return record != NULL && !field_flag(record, "retired");
}

static bool is_obsolete(const json_t *registry, const char *table, const char *id,
                        const json_t *record, int64_t now)
{
    const char *signer = registry_signer(registry);

    if (strcmp(table, "keys") == 0)
        return signer != NULL && strcmp(id, signer) != 0 && !registry_trusts(registry, id);
    if (strcmp(table, "links") == 0)
        return !registry_trusts(registry, field_text(record, "from")) ||
               !registry_trusts(registry, field_text(record, "to"));
    if (strcmp(table, "tokens") == 0)
        return bounded_field(record, "expires") + TOKEN_KEEP_S < now;
    return registry_get(registry, "tokens", field_text(record, "token")) == NULL;
}

void registry_prune(json_t *registry, int64_t now)
{
    static const char *const pruned[] = {"keys", "links", "tokens", "claims"};
    const char *id;
    json_t *record;
    void *next;

    for (size_t i = 0; i < ARRAY_LEN(pruned); i++) {
        json_t *table = registry_table(registry, pruned[i]);

        json_object_foreach_safe(table, next, id, record) {
            if (is_obsolete(registry, pruned[i], id, record, now))
                json_object_del(table, id);
        }
        /* No merge makes an empty table, so copies would differ by it. */
        if (json_object_size(table) == 0)
            json_object_del(registry, pruned[i]);
    }
    json_object_foreach(registry_table(registry, "hosts"), id, record) {
        if (field_flag(registry_get(registry, "hosts", field_text(record, "owner")), "removed") ||
            field_flag(registry_get(registry, "hosts", field_text(record, "predecessor")),
                       "revoked"))
            registry_mark(record, "removed");
    }
}

void registry_digest(const json_t *registry, char ret[PKI_ID_BYTES])
{
    CLEANUP(freep) char *text = canonical(registry);

    pki_hash_hex(bytes_str(text), ret);
}

bool registry_is_live(const json_t *host)
{
    return host != NULL && !field_flag(host, "removed") && field_number(host, "leaves") == 0;
}

bool registry_is_keeper(const json_t *host)
{
    return registry_is_live(host) && field_flag(host, "keeper") && !field_flag(host, "dismissed");
}

const char *registry_present_role(const json_t *host)
{
    if (registry_is_keeper(host))
        return "member";
    return field_flag(host, "dismissed") ? "standby" : field_text(host, "role");
}

bool registry_is_proxy_key(const json_t *host)
{
    return !field_is(host, "owner", "");
}

json_t *registry_keys_of(const json_t *registry, const char *id)
{
    json_t *keys = json_pack("[s]", id), *host;
    const char *other;

    json_object_foreach(registry_table(registry, "hosts"), other, host) {
        if (field_is(host, "owner", id))
            json_array_append_new(keys, json_string(other));
    }
    return keys;
}

bool registry_takes_proxy_key(const json_t *registry, const char *owner, const char *public_key)
{
    const json_t *host = registry_get(registry, "hosts", owner);
    json_auto_t *keys = NULL;
    char id[PKI_ID_BYTES];

    if (*public_key == '\0' || !registry_is_live(host) || field_is(host, "address", ""))
        return false;
    keys = registry_keys_of(registry, owner);
    return json_array_size(keys) == 1 && pki_key_id(public_key, id) && pki_is_strong(public_key) &&
           registry_get(registry, "hosts", id) == NULL;
}

/* To release 0.2.0 the record is a client that is leaving and has no valid name: it gives the key
 * nothing, and lists it nowhere. */
bool registry_add_proxy_key(json_t *registry, const char *owner, const char *public_key,
                            int64_t now)
{
    char id[PKI_ID_BYTES];

    if (!registry_takes_proxy_key(registry, owner, public_key))
        return false;
    pki_key_id(public_key, id);
    registry_put(registry, "hosts", id,
                 json_pack("{so ss ss ss ss sI sI}", "name",
                           json_sprintf("%s/proxy",
                                        field_text(registry_get(registry, "hosts", owner), "name")),
                           "role", "client", "address", "", "public_key", public_key, "owner",
                           owner, "created", (json_int_t)now, "leaves", (json_int_t)INT64_MAX),
                 now);
    return true;
}

json_t *registry_unsettled_proxy_keys(const json_t *registry)
{
    json_t *keys = json_array(), *host;
    const char *id;

    json_object_foreach(registry_table(registry, "hosts"), id, host) {
        if (registry_is_proxy_key(host) && !field_flag(host, "settled") &&
            !field_flag(host, "removed"))
            json_array_append_new(keys, json_string(id));
    }
    return keys;
}

void registry_settle_proxy_keys(json_t *registry, const json_t *keys)
{
    json_t *key;
    size_t i;

    json_array_foreach(keys, i, key)
        registry_mark(registry_get(registry, "hosts", json_string_value(key)), "settled");
}

bool registry_is_absent(const json_t *registry, const char *id)
{
    const char *name;
    json_t *absence;

    json_object_foreach(registry_table(registry, "absences"), name, absence) {
        if (field_is(absence, "host", id) && !field_flag(absence, "settled"))
            return true;
    }
    return false;
}

json_t *registry_revoked_keys(const json_t *registry)
{
    json_t *keys = json_array(), *host;
    const char *id;

    json_object_foreach(registry_table(registry, "hosts"), id, host) {
        if (field_flag(host, "removed"))
            json_array_append_new(keys, json_string(id));
    }
    return keys;
}

size_t registry_count_revoked(const json_t *registry)
{
    json_auto_t *keys = registry_revoked_keys(registry);

    return json_array_size(keys);
}

json_t *registry_declare_lost(json_t *registry, const char *spared, const json_t *expelled,
                              int64_t now)
{
    json_t *names = json_array(), *host;
    const char *id;

    json_object_foreach(registry_table(registry, "hosts"), id, host) {
        bool is_member = !field_flag(host, "dismissed") &&
                         (field_flag(host, "keeper") || field_is(host, "role", "member"));
        /* It may have become a member without this copy's knowledge, or have kept the CA key. */
        bool is_expelled =
            !field_is(host, "address", "") && list_has_text(expelled, field_text(host, "name"));

        if (field_flag(host, "removed") || strcmp(id, spared) == 0 || !(is_member || is_expelled))
            continue;
        json_array_append_new(names, json_string(field_text(host, "name")));
        registry_mark(host, "removed");
        if (field_flag(host, "keeper") || !is_member)
            registry_put(registry, "lost", id, json_object(), now);
    }
    return names;
}
