/* Stores the registry's records, and merges two copies without knowing what the records mean. */
#include "lib/trust/tables.h"

#include <assert.h>
#include <stdlib.h>
#include "lib/trust/numbers.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

/* No merge clears these. */
static const char *const flags[] = {"keeper", "removed", "revoked", "retired", "settled"};

json_t *registry_table(const json_t *registry, const char *table)
{
    return json_object_get(registry, table);
}

json_t *registry_get(const json_t *registry, const char *table, const char *id)
{
    return id != NULL ? json_object_get(registry_table(registry, table), id) : NULL;
}

json_t *registry_setting(const json_t *registry, const char *name)
{
    return json_object_get(registry_get(registry, TABLE_SETTINGS, name), "value");
}

static json_t *make_table(json_t *registry, const char *table)
{
    if (!json_is_object(registry_table(registry, table)))
        json_object_set_new(registry, table, json_object());
    return registry_table(registry, table);
}

static void copy_flags(json_t *to, const json_t *from)
{
    for (size_t i = 0; i < ARRAY_LEN(flags); i++)
        if (field_flag(from, flags[i]))
            json_object_set(to, flags[i], json_true());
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
    registry_put(registry, TABLE_SETTINGS, name, json_pack("{so}", "value", value), now);
}

json_t *registry_copy_table(const json_t *registry, const char *table)
{
    return json_pack("{so*}", table, json_deep_copy(registry_table(registry, table)));
}

json_t *registry_copy_record(const json_t *registry, const char *table, const char *id)
{
    return json_pack("{s{so*}}", table, id, json_deep_copy(registry_get(registry, table, id)));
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

/* Tables and fields that only other releases know are merged like the others. */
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

void registry_digest(const json_t *registry, char ret[PKI_ID_BYTES])
{
    CLEANUP(freep) char *text = canonical(registry);

    pki_hash_hex(bytes_str(text), ret);
}
