/*
 * What is to be rotated and how. log-rotation-config-json is read by the rules of Go's JSON decoder:
 * names in any case, null for "as it is", unknown names skipped.
 */
#include "lib/settings/log_rotation_conf.h"

#include <errno.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include "lib/audit/target.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/settings/settings.h"

enum { MEGABYTES_DEFAULT = 100, MEGABYTES_MAX = 1 << 30 };

static int wrong(char **ret_why, const char *name, const char *expected)
{
    *ret_why = xasprintf("invalid log rotation config: %s: expected %s", name, expected);
    return -EINVAL;
}

static int parse_json(const char *text, struct log_rotation_conf *ret, char **ret_why)
{
    struct log_rotation_conf conf = {0};
    int64_t megabytes = 0;
    const struct {
        const char *name;
        int64_t *number;
        bool *flag;
    } fields[] = {
        {"maxsize", &megabytes, NULL},           {"maxage", &conf.days_max, NULL},
        {"maxbackups", &conf.backups_max, NULL}, {"localtime", NULL, &conf.local_time},
        {"compress", NULL, &conf.compress},
    };
    json_error_t error;
    json_t *root = json_loads(text, JSON_DECODE_ANY, &error), *value;
    const char *key;
    int r = 0;

    if (root == NULL) {
        *ret_why = xasprintf("improperly formatted log rotation config: %s", error.text);
        return -EINVAL;
    }
    if (!json_is_object(root))
        r = wrong(ret_why, "the whole", "an object, as {\"maxsize\": 100}");
    json_object_foreach(root, key, value) {
        for (size_t i = 0; i < ARRAY_LEN(fields) && r == 0; i++) {
            if (strcasecmp(key, fields[i].name) != 0 || json_is_null(value))
                continue;
            if (fields[i].number != NULL && json_is_integer(value))
                *fields[i].number = json_integer_value(value);
            else if (fields[i].flag != NULL && json_is_boolean(value))
                *fields[i].flag = json_is_true(value);
            else
                r = wrong(ret_why, key,
                          fields[i].number != NULL ? "a whole number" : "true or false");
        }
    }
    json_decref(root);
    if (r < 0)
        return r;
    /* etcd takes a negative size and logs nothing then, which nobody can want */
    megabytes = megabytes <= 0 ? MEGABYTES_DEFAULT : MIN(megabytes, (int64_t)MEGABYTES_MAX);
    conf.bytes_max = (uint64_t)megabytes << 20;
    *ret = conf;
    return 0;
}

/* etcd's rule: one file, or several outputs of which none is a file. The audit log may be the only
 * file. */
static int find_file(const char *outputs, bool has_audit_file, char **ret_path, char **ret_why)
{
    static const char *const streams[] = {"default", "stderr", "stdout", "systemd/journal"};
    CLEANUP(freep) char *list = xstrdup(outputs);
    CLEANUP(freep) char *path = NULL;
    char *save = NULL;
    int count = 0, files = 0;

    for (char *what = strtok_r(list, ", ", &save); what != NULL;
         what = strtok_r(NULL, ", ", &save), count++) {
        bool is_file = true;

        for (size_t i = 0; i < ARRAY_LEN(streams); i++)
            is_file = is_file && strcmp(what, streams[i]) != 0;
        if (!is_file)
            continue;
        free(path);
        path = xstrdup(what);
        files++;
    }
    if (files > 1 || (files == 0 && count < 2 && !has_audit_file)) {
        *ret_why = xstrdup("--log-outputs requires a single file path when "
                           "--log-rotate-config-json is defined");
        return -EINVAL;
    }
    *ret_path = TAKE(path);
    return 0;
}

int log_rotation_read(const struct settings *s, struct log_rotation_conf *ret, char **ret_path,
                      char **ret_why)
{
    CLEANUP(freep) char *path = NULL;
    int r;

    if (!settings_bool(s, "enable-log-rotation")) {
        *ret_path = NULL;
        return 0;
    }
    r = find_file(settings_text(s, "log-outputs"),
                  audit_target_file(settings_text(s, "audit-log")) != NULL, &path, ret_why);
    if (r == 0)
        r = parse_json(settings_text(s, "log-rotation-config-json"), ret, ret_why);
    if (r == 0)
        *ret_path = TAKE(path);
    return r;
}
