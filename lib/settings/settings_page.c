/*
 * Prints the lists of docs/configuration.md from the table of settings: the settings that work, by
 * group, and then the others, by reason. Each item is one line, so that grep finds all of it. The
 * page explains the notation above the lists.
 */
#include "lib/settings/settings.h"

#include <assert.h>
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

/* `name=default` or `block.key` (type, reloadable, etcd's releases) */
static void print_term(FILE *out, const struct setting_def *d)
{
    const char *notes[] = {type_note(d), d->reloadable ? "reloadable" : NULL, d->series};
    const char *value = setting_default(d);
    bool is_open = false;

    fprintf(out, "`%s%s%s`", d->name, *value != '\0' ? "=" : "", value);
    if (d->yaml != NULL)
        fprintf(out, " or `%s`", d->yaml);
    for (size_t i = 0; i < ARRAY_LEN(notes); i++) {
        if (notes[i] == NULL || *notes[i] == '\0')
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

static void print_active(FILE *out)
{
    const char *group = "";

    for (const struct setting_def *d = setting_defs; d < setting_defs + setting_count; d++) {
        if (d->effect != SETTING_ACTIVE)
            continue;
        if (strcmp(d->group, group) != 0)
            fprintf(out, "\n### %s\n\n", d->group);
        group = d->group;
        fputs("- ", out);
        print_term(out, d);
        print_description(out, d->help);
    }
}

/* The help text of an old name only points to the setting, which has the reason. */
static const char *reason_of(const struct setting_def *d)
{
    int index;

    if (d->alias_of == NULL)
        return d->help;
    index = settings_find(d->alias_of);
    assert(index >= 0);
    return setting_defs[index].help;
}

/* The first setting from `from` on with the effect and the reason of `like`, or NULL. */
static const struct setting_def *find_alike(const struct setting_def *like,
                                            const struct setting_def *from)
{
    for (const struct setting_def *d = from; d < setting_defs + setting_count; d++)
        if (d->effect == like->effect && strcmp(reason_of(d), reason_of(like)) == 0)
            return d;
    return NULL;
}

static void print_by_reason(FILE *out, enum setting_effect effect)
{
    for (const struct setting_def *d = setting_defs; d < setting_defs + setting_count; d++) {
        if (d->effect != effect || find_alike(d, setting_defs) != d)
            continue;
        for (const struct setting_def *same = d; same != NULL; same = find_alike(d, same + 1)) {
            fputs(same == d ? "- " : ", ", out);
            print_term(out, same);
        }
        print_description(out, reason_of(d));
    }
}

void settings_print_reference(FILE *out)
{
    print_active(out);
    fputs("\n### Accepted without effect\n\n", out);
    print_by_reason(out, SETTING_MEANINGLESS);
    fputs("\n### Refused\n\n", out);
    print_by_reason(out, SETTING_REFUSED);
}
