/*
 * Variables ETCD_* and CONCLAVE_*: the prefix, then the setting's name in capitals with '_' for
 * '-'. An empty one is as good as none. A name that nobody knows only gives a warning, because
 * service links of container platforms produce names such as ETCD_PORT.
 */
#include "lib/settings/settings.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/conf/settings_mask.h"
#include "lib/util/process/pod.h"
#include "lib/util/text/text_file.h"
#include "lib/util/xmalloc.h"

static const char etcd_prefix[] = "ETCD_";
static const char own_prefix[] = "CONCLAVE_";

/* Variables with our prefixes that are not settings: where files are, and what etcd demands
 * on processors it does not know. */
static const char *const other_variables[] = {"CONCLAVE_LIBEXECDIR", "CONCLAVE_IMAGE_VOLUMES",
                                              "CONCLAVE_CONSOLE_DIR", POD_VARIABLE,
                                              "ETCD_UNSUPPORTED_ARCH"};

static int find_variable(const char *name, size_t len, const char *prefix)
{
    for (size_t i = 0; i < setting_count; i++) {
        CLEANUP(freep) char *v = setting_variable(prefix, setting_defs[i].name);

        if (strlen(v) == len && memcmp(v, name, len) == 0)
            return (int)i;
    }
    return -1;
}

static bool is_other(const char *name, size_t len)
{
    for (size_t i = 0; i < ARRAY_LEN(other_variables); i++) {
        if (strlen(other_variables[i]) == len && memcmp(other_variables[i], name, len) == 0)
            return true;
    }
    return false;
}

/* Files of variables that Docker or a script reads, not a shell or systemd, leave in a value the
 * quotes around it, and the carriage returns of Windows. No setting begins and ends so. */
static char *clean(const char *value)
{
    size_t len;

    value += strspn(value, " \t");
    len = strlen(value);
    while (len > 0 && strchr(" \t\r\n", value[len - 1]) != NULL)
        len--;
    if (len >= 2 && (*value == '"' || *value == '\'') && value[len - 1] == *value) {
        value++;
        len -= 2;
    }
    return xstrndup(value, len);
}

int settings_read_env(struct setting_layer *etcd, struct setting_layer *own, struct settings *s,
                      char *const *env, struct settings_error *ret_error)
{
    for (; *env != NULL; env++) {
        /* A program that loads a file of variables may leave its start in the first name. */
        const char *entry = (const char *)text_file_skip_mark(bytes_str(*env)).data;
        bool is_etcd = strncmp(entry, etcd_prefix, strlen(etcd_prefix)) == 0;
        bool is_own = strncmp(entry, own_prefix, strlen(own_prefix)) == 0;
        const char *eq = strchr(entry, '=');
        CLEANUP(freep) char *why = NULL;
        CLEANUP(freep) char *value = NULL;
        struct setting_layer *layer = is_etcd ? etcd : own;
        size_t len;
        int id;

        if ((!is_etcd && !is_own) || eq == NULL)
            continue;
        len = (size_t)(eq - entry);
        id = find_variable(entry, len, is_etcd ? etcd_prefix : own_prefix);
        if (id >= 0 && strcmp(setting_defs[id].name, "version") == 0) {
            settings_notice(s, true, "ignored environment variable %s", entry);
            continue;
        }
        if (id < 0) {
            CLEANUP(freep) char *shown = settings_mask_word(entry);

            if (!is_other(entry, len))
                settings_notice(s, true, "unrecognized environment variable %s", shown);
            continue;
        }
        value = clean(eq + 1);
        if (strcmp(value, eq + 1) != 0)
            settings_notice(s, true, "%.*s: ignoring the whitespace or quotes around its value",
                            (int)len, entry);
        if (strstr(value, " #") != NULL)
            settings_notice(s, true, "%.*s: what follows \"#\" is part of its value, not a comment",
                            (int)len, entry);
        if (*value == '\0') {
            /* remembered, since even an empty variable contradicts a flag in etcd */
            layer->values[id].source = is_etcd ? SOURCE_ETCD_ENV : SOURCE_CONCLAVE_ENV;
            continue;
        }
        if (setting_put(layer, (size_t)id, value, is_etcd ? SOURCE_ETCD_ENV : SOURCE_CONCLAVE_ENV,
                        &why) < 0)
            return settings_error_set(ret_error, 1, "invalid value \"%s\" for %.*s: %s",
                                      setting_defs[id].secret ? "***" : value, (int)len, entry,
                                      why);
    }
    return 0;
}
