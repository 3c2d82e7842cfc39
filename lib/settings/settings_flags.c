/*
 * The command line by the conventions of Go's flag package: one or two dashes, "-name value" or
 * "-name=value", a bool takes a value only with '=', "--" ends the flags, of a repeated flag the
 * last wins. Texts and exit statuses are those etcd's users know.
 */
#include "lib/settings/settings.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/conf/conf.h"
#include "lib/conf/settings_mask.h"
#include "lib/util/text/mask.h"
#include "lib/util/xmalloc.h"

static int flag_error(struct settings_error *error, char *text)
{
    *error =
        (struct settings_error){.text = mask_url_passwords(text), .exit_status = 2, .usage = true};
    return -EINVAL;
}

static bool is_bool_flag(const struct setting_def *d)
{
    return d->type == SETTING_BOOL || d->type == SETTING_ANY;
}

/* What a word that is no flag was meant for. Web pages make dashes of "-" and "--". */
static int stray_error(struct settings_error *error, const char *stray, const char *before)
{
    CLEANUP(freep) char *word = settings_mask_word(stray);
    static const char *const dashes[] = {"\xe2\x80\x92", "\xe2\x80\x93", "\xe2\x80\x94",
                                         "\xe2\x88\x92"};
    const char *name = before + strspn(before, "-");
    int id = settings_find(name);
    bool value;

    for (size_t i = 0; i < ARRAY_LEN(dashes); i++) {
        if (strncmp(word, dashes[i], strlen(dashes[i])) == 0)
            return settings_error_set(error, 1,
                                      "\"%s\" is not a valid flag: it begins with a typographic "
                                      "dash; type --",
                                      word);
    }
    if (id >= 0 && name != before && is_bool_flag(&setting_defs[id]) &&
        conf_parse_bool(word, &value) == 0)
        return settings_error_set(error, 1, "\"%s\" is not a valid flag: write --%s=%s", word, name,
                                  word);
    if (strchr(word, '=') != NULL && *word != '-')
        return settings_error_set(error, 1, "\"%s\" is not a valid flag: flags begin with --",
                                  word);
    return settings_error_set(error, 1, "\"%s\" is not a valid flag", word);
}

static enum settings_action action_of(const struct setting_layer *layer)
{
    static const char *const flags[] = {
        [SETTINGS_VERSION] = "version",     [SETTINGS_CHECK] = "check-config",
        [SETTINGS_IS_MEMBER] = "is-member", [SETTINGS_HAS_LOCAL_PROXY] = "has-local-proxy",
        [SETTINGS_PRINT] = "print-config",
    };

    for (size_t i = SETTINGS_VERSION; i < ARRAY_LEN(flags); i++) {
        const char *text = layer->values[settings_find(flags[i])].text;

        if (text != NULL && strcmp(text, "true") == 0)
            return (enum settings_action)i;
    }
    return SETTINGS_START;
}

int settings_read_flags(struct setting_layer *layer, int argc, char *const *argv,
                        enum settings_action *ret_action, struct settings_error *ret_error)
{
    int i = 1;

    assert(layer != NULL);
    while (i < argc) {
        const char *arg = argv[i], *name = arg + 1, *value = NULL;
        CLEANUP(freep) char *name_only = NULL;
        CLEANUP(freep) char *why = NULL;
        CLEANUP(freep) char *suggestion = NULL;
        const struct setting_def *d;
        const char *eq;
        int id;

        if (arg[0] != '-' || arg[1] == '\0')
            break;
        i++;
        if (*name == '-')
            name++;
        if (*name == '\0') /* "--" */
            break;
        if (*name == '-' || *name == '=') {
            CLEANUP(freep) char *shown = settings_mask_word(arg);

            return flag_error(ret_error, xasprintf("bad flag syntax: %s", shown));
        }
        eq = strchr(name, '=');
        name_only = eq != NULL ? xstrndup(name, (size_t)(eq - name)) : xstrdup(name);
        value = eq != NULL ? eq + 1 : NULL;
        id = settings_find(name_only);
        if (id < 0) {
            if (strcmp(name_only, "help") == 0 || strcmp(name_only, "h") == 0) {
                *ret_action = SETTINGS_HELP;
                return 0;
            }
            suggestion = settings_suggestion(name_only, false);
            return flag_error(ret_error, xasprintf("flag provided but not defined: -%s%s",
                                                   name_only, suggestion));
        }
        d = &setting_defs[id];
        if (is_bool_flag(d)) {
            if (value == NULL)
                value = "true";
        } else if (value == NULL) {
            if (i >= argc)
                return flag_error(ret_error, xasprintf("flag needs an argument: -%s", name_only));
            value = argv[i++];
        }
        if (setting_put(layer, (size_t)id, value, SOURCE_FLAG, &why) < 0) {
            if (d->secret)
                value = "***";
            return flag_error(
                ret_error,
                d->type == SETTING_BOOL
                    ? xasprintf("invalid boolean value \"%s\" for -%s: %s", value, name_only, why)
                    : xasprintf("invalid value \"%s\" for flag -%s: %s", value, name_only, why));
        }
    }
    if (i < argc)
        return stray_error(ret_error, argv[i], argv[i - 1]);
    *ret_action = action_of(layer);
    return 0;
}
