/* The records of the registry, and how two copies merge. */
#include "lib/trust/registry.h"

#include <stdlib.h>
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

void registry_put(json_t *registry, const char *table, const char *id, json_t *record, int64_t now)
{
    const json_t *old = registry_get(registry, table, id);

    json_object_set_new(record, "version",
                        json_integer(MAX(now, field_number(old, "version") + 1)));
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

            if (!json_is_object(record) || json_equal(own, record))
                continue;
            copy = json_deep_copy(record);
            copy_flags(copy, own);
            copy_flags(own, copy);
            if (own == NULL || is_newer(copy, own))
                json_object_set(make_table(registry, name), id, copy);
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
        int64_t rank = 2 * field_number(authority, "generation") + field_flag(authority, "settled");

        if (best == NULL || rank > highest || (rank == highest && strcmp(id, best) > 0)) {
            best = id;
            highest = rank;
        }
    }
    return best;
}

void registry_prune(json_t *registry, int64_t now)
{
    const char *signer = registry_signer(registry), *id;
    json_t *keys = registry_table(registry, "keys"), *tokens = registry_table(registry, "tokens");
    json_t *record;
    void *next;

    json_object_foreach_safe(keys, next, id, record) {
        if (signer != NULL && strcmp(id, signer) != 0)
            json_object_del(keys, id);
    }
    json_object_foreach_safe(tokens, next, id, record) {
        if (field_number(record, "expires") + TOKEN_KEEP_S < now)
            json_object_del(tokens, id);
    }
    if (tokens != NULL && json_object_size(tokens) == 0)
        json_object_del(registry, "tokens");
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
