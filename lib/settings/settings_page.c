/*
 * Prints the lists of docs/reference/settings.md from the table of settings: the settings that
 * work, by group, and then only the names of the others. Each item is one line, so that grep finds
 * all of it. The page explains the notation above the lists.
 */
#include "lib/settings/settings.h"

#include <string.h>
#include "lib/util/macros.h"

/* NULL for text, and for the types that the default shows. */
static const char *type_note(const struct setting_def *d)
{
    if (d->is_size)
        return "size";
    switch (d->type) {
    case SETTING_INT:
        return "signed";
    case SETTING_URLS:
        return "URLs";
    case SETTING_HOSTS:
        return "hosts";
    case SETTING_LIST:
    case SETTING_ORIGINS:
        return "list";
    case SETTING_BOOL:
    case SETTING_UINT:
    case SETTING_UINT32:
    case SETTING_DURATION:
    case SETTING_ENUM:
    case SETTING_STRING:
    case SETTING_LEVELS:
    case SETTING_GATES:
    case SETTING_ANY:
        break;
    }
    return NULL;
}

/* `name=default` or `block.key` (type, reloadable) */
static void print_term(FILE *out, const struct setting_def *d)
{
    const char *notes[] = {type_note(d), d->reloadable ? "reloadable" : NULL};
    const char *value = setting_default(d);
    bool is_open = false;

    fprintf(out, "`%s%s%s`", d->name, *value != '\0' ? "=" : "", value);
    if (d->yaml != NULL)
        fprintf(out, " or `%s`", d->yaml);
    for (size_t i = 0; i < ARRAY_LEN(notes); i++) {
        if (notes[i] == NULL)
            continue;
        fprintf(out, "%s%s", is_open ? ", " : " (", notes[i]);
        is_open = true;
    }
    if (is_open)
        fputc(')', out);
}

static void print_description(FILE *out, const char *text)
{
    fputs(": ", out);
    for (; *text != '\0'; text++) {
        if (*text == '<') /* Markdown would hide <name> as an HTML tag. */
            fputc('\\', out);
        fputc(*text, out);
    }
    fputc('\n', out);
}

/* Only Conclave's own units, commands and tests set these. */
static bool is_internal(const struct setting_def *d)
{
    static const char *const names[] = {"cluster-securing", "has-local-proxy", "is-member",
                                        "kubernetes-account-dir", "offsite-status"};

    for (size_t i = 0; i < ARRAY_LEN(names); i++)
        if (strcmp(d->name, names[i]) == 0)
            return true;
    return false;
}

static bool is_old_name(const struct setting_def *d)
{
    return d->effect == SETTING_ACTIVE && d->alias_of != NULL;
}

static bool is_ignored(const struct setting_def *d)
{
    return d->effect == SETTING_MEANINGLESS;
}

static void print_active(FILE *out)
{
    const char *group = "";

    for (const struct setting_def *d = setting_defs; d < setting_defs + setting_count; d++) {
        if (d->effect != SETTING_ACTIVE || is_old_name(d) || is_internal(d))
            continue;
        if (strcmp(d->group, group) != 0)
            fprintf(out, "\n### %s\n\n", d->group);
        group = d->group;
        fputs("- ", out);
        print_term(out, d);
        print_description(out, d->help);
    }
}

static void print_names(FILE *out, const char *title, bool (*is_wanted)(const struct setting_def *))
{
    fprintf(out, "\n### %s\n\n", title);
    for (const struct setting_def *d = setting_defs; d < setting_defs + setting_count; d++)
        if (is_wanted(d))
            fprintf(out, "`%s`\n", d->name);
}

void settings_print_reference(FILE *out)
{
    print_active(out);
    print_names(out, "Old names that still work", is_old_name);
    print_names(out, "Accepted without effect", is_ignored);
}
