/*
 * --help, --version and --print-config, all from the table of settings.
 */
#include "lib/settings/settings.h"

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <sys/utsname.h>
#include "config.h"
#include "lib/conf/settings_mask.h"
#include "lib/util/xmalloc.h"
#include "lib/settings/admin_commands.h"

enum { HELP_COLUMNS = 100 };

void settings_print_usage(FILE *out)
{
    fputs(
        "Usage: see \"conclave help COMMAND\" for each, and \"conclave help flags\" for a member's flags.\n"
        "  conclave [flags]              Run a member, with etcd's flags or --config-file.\n",
        out);
    admin_commands_print(out);
    fputs("  conclave gateway start        Forward TCP connections to the members.\n"
          "  conclave grpc-proxy start     Run a proxy with etcd's grpc-proxy flags.\n",
          out);
}

/* What the user must know before the help text of a setting that is not active. */
static const char *effect_mark(const struct setting_def *d)
{
    switch (d->effect) {
    case SETTING_ACTIVE:
        break;
    case SETTING_MEANINGLESS:
        return "No effect; accepted for etcd compatibility. ";
    case SETTING_REFUSED:
        return "Not supported; setting it is an error. ";
    }
    return "";
}

void settings_print_wrapped(FILE *out, const char *prefix, const char *text)
{
    size_t columns = HELP_COLUMNS - strlen(prefix);

    while (strlen(text) > columns) {
        const char *blank = memrchr(text, ' ', columns);

        if (blank == NULL)
            break;
        fprintf(out, "%s%.*s\n", prefix, (int)(blank - text), text);
        text = blank + 1;
    }
    fprintf(out, "%s%s\n", prefix, text);
}

void settings_print_help(FILE *out)
{
    const char *group = "";

    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];
        CLEANUP(freep) char *text = xasprintf("%s%s", effect_mark(d), d->help);

        if (strcmp(d->group, group) != 0) {
            group = d->group;
            fprintf(out, "%s%s:\n", i > 0 ? "\n" : "", group);
        }
        fprintf(out, "  --%s '%s'\n", d->name, setting_default(d));
        settings_print_wrapped(out, "    ", text);
    }
    fputs("\nEach flag is shown with its default. A flag can also be set as a key in the\n"
          "configuration file, or as the environment variable CONCLAVE_<NAME> or ETCD_<NAME>\n"
          "(upper case, with _ for -).\n",
          out);
}

void settings_print_version(FILE *out)
{
    struct utsname u;
    const char *arch = "unknown";

    if (uname(&u) == 0)
        arch = strcmp(u.machine, "x86_64") == 0    ? "amd64"
               : strcmp(u.machine, "aarch64") == 0 ? "arm64"
                                                   : u.machine;
    /* Install scripts take etcd's version from the first line, or from the one that has "etcd". */
    if (strcmp(program_invocation_short_name, "etcd") == 0)
        fputs("etcd Version: " ETCD_API_VERSION "\nconclave Version: " PACKAGE_VERSION "\n", out);
    else
        fputs("conclave Version: " PACKAGE_VERSION "\netcd API Version: " ETCD_API_VERSION "\n",
              out);
    fprintf(out,
            "C Compiler: %s\n"
            "OS/Arch: linux/%s\n",
#ifdef __clang__
            "clang " __clang_version__,
#else
            "gcc " __VERSION__,
#endif
            arch);
}

void settings_print_json(const struct settings *s, FILE *out)
{
    json_t *values = json_object(), *given = json_array();
    json_t *all = json_pack("{sbsbsoso}", "is_member", !s->is_outside, "has_local_proxy",
                            s->has_local_proxy, "given", given, "settings", values);

    for (size_t i = 0; i < setting_count; i++) {
        const char *name = setting_defs[i].name;
        /* A valid auth-token only names the files of its keys, which `conclave adopt` needs. */
        CLEANUP(freep) char *text = strcmp(name, "auth-token") == 0
                                        ? xstrdup(settings_text(s, name))
                                        : settings_mask_value(name, settings_text(s, name));

        json_object_set_new(values, name, json_string(text));
        if (s->values[i].text != NULL && s->values[i].source > SOURCE_CLUSTER)
            json_array_append_new(given, json_string(name));
    }
    json_dumpf(all, out, JSON_INDENT(2));
    fputc('\n', out);
    json_decref(all);
}
