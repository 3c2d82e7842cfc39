/* The part of a registry that outlives its cluster's hosts. */
#include "lib/offsite/authority.h"

#include <errno.h>
#include <libgen.h>
#include <stdio.h>
#include "lib/offsite/settings.h"
#include "lib/util/json_fields.h"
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

int offsite_authority_read(const char *settings_path, char **ret)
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
    reduce(registry);
    *ret = json_dumps(registry, JSON_COMPACT | JSON_SORT_KEYS);
    return 0;
}
