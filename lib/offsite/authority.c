/* The part of a registry that outlives its cluster's hosts. */
#include "lib/offsite/authority.h"

#include <errno.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include "lib/offsite/settings.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

/* No record of these tables is ever deleted, its version only grows, and these flags stay set. */
static int64_t version_of(json_t *registry)
{
    static const char *const tables[] = {"hosts", "authorities", "certificates", "settings"};
    static const char *const flags[] = {"keeper", "removed", "revoked", "retired", "settled"};
    uint64_t sum = 0;
    const char *id;
    json_t *record;

    for (size_t i = 0; i < ARRAY_LEN(tables); i++)
        json_object_foreach(json_object_get(registry, tables[i]), id, record) {
            sum += (uint64_t)field_number(record, "version");
            for (size_t k = 0; k < ARRAY_LEN(flags); k++)
                sum += field_flag(record, flags[k]);
        }
    return (int64_t)sum;
}

static void reduce(json_t *registry)
{
    json_t *setting =
        json_object_get(json_object_get(registry, "settings"), OFFSITE_REGISTRY_SETTING);
    json_t *report;
    const char *id;

    json_object_set_new(registry, "version", json_integer(version_of(registry)));
    json_object_del(registry, "tokens");
    json_object_del(registry, "claims");
    offsite_settings_drop_secrets(json_object_get(setting, "value"));
    json_object_foreach(json_object_get(registry, "reports"), id, report) {
        json_object_del(report, "seen");
        json_object_del(report, "version");
    }
}

static int load(const char *settings_path, json_t **ret)
{
    CLEANUP(freep) char *copy = xstrdup(settings_path);
    CLEANUP(freep) char *path = xasprintf("%s/registry.json", dirname(copy));
    FILE *file = fopen(path, "re");
    json_auto_t *registry = NULL;

    if (file == NULL)
        return -errno;
    registry = json_loadf(file, 0, NULL);
    fclose(file);
    if (!json_is_object(json_object_get(registry, "keys")))
        return -EINVAL;
    *ret = TAKE(registry);
    return 0;
}

int offsite_authority_read(const char *settings_path, char **ret)
{
    json_auto_t *registry = NULL;
    int r = load(settings_path, &registry);

    if (r != 0)
        return r;
    reduce(registry);
    *ret = json_dumps(registry, JSON_COMPACT | JSON_SORT_KEYS);
    return 0;
}

/* The domain is the SHA-256 of the first CA's public key. */
uint64_t offsite_domain_id(const char *domain)
{
    CLEANUP(freep) char *digits = xasprintf("%.16s", domain);

    return strtoull(digits, NULL, 16);
}

uint64_t offsite_authority_id(const json_t *registry)
{
    return offsite_domain_id(
        field_text(json_object_get(json_object_get(registry, "settings"), "domain"), "value"));
}

uint64_t offsite_authority_read_id(const char *settings_path)
{
    json_auto_t *registry = NULL;

    return load(settings_path, &registry) == 0 ? offsite_authority_id(registry) : 0;
}

static bool covers(const json_t *later, const json_t *earlier, const char *table, const char *flag)
{
    const char *id;
    json_t *record;

    json_object_foreach(json_object_get(earlier, table), id, record) {
        const json_t *same = json_object_get(json_object_get(later, table), id);

        if (same == NULL || (field_flag(record, flag) && !field_flag(same, flag)))
            return false;
    }
    return true;
}

bool offsite_authority_descends(const json_t *later, const json_t *earlier)
{
    return covers(later, earlier, "authorities", "retired") &&
           covers(later, earlier, "hosts", "removed");
}

json_t *offsite_authority_adopt_revocations(json_t *registry, const json_t *fork)
{
    json_t *names = json_array(), *hosts = json_object_get(registry, "hosts"), *record;
    const char *id;

    json_object_foreach(json_object_get(fork, "hosts"), id, record) {
        json_t *own = json_object_get(hosts, id);

        /* The key of a local proxy goes with its owner's. */
        if (own == NULL || !field_flag(record, "removed") || field_flag(own, "removed") ||
            (field_flag(own, "keeper") && !field_flag(own, "dismissed")) ||
            !field_is(own, "owner", ""))
            continue;
        json_array_append_new(names, json_string(field_text(own, "name")));
        json_object_set(hosts, id, record);
    }
    return names;
}
