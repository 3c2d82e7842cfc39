/*
 * For a name that is no setting or command: the one that was probably meant.
 */
#include "lib/settings/settings.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include "lib/settings/admin_commands.h"
#include "lib/util/xmalloc.h"

enum {
    NAME_BYTES_MAX = 80,
    TYPOS_MAX = 2, /* an exchange of two letters counts as two */
};

/* Levenshtein's distance, a row of his table at a time. */
static size_t distance(const char *a, const char *b)
{
    size_t row[NAME_BYTES_MAX + 1], len = strlen(b);

    for (size_t k = 0; k <= len; k++)
        row[k] = k;
    for (size_t i = 0; a[i] != '\0'; i++) {
        size_t diagonal = row[0];

        row[0] = i + 1;
        for (size_t k = 0; k < len; k++) {
            bool same = tolower((unsigned char)a[i]) == tolower((unsigned char)b[k]);
            size_t changed = diagonal + (same ? 0 : 1);

            diagonal = row[k + 1];
            row[k + 1] = MIN(changed, MIN(row[k], diagonal) + 1);
        }
    }
    return row[len];
}

struct search {
    const char *word;
    const char *nearest; /* NULL: none is near enough so far */
    size_t distance;
};

static void consider(struct search *s, const char *name)
{
    size_t n;

    if (name == NULL || strlen(name) > NAME_BYTES_MAX || strlen(s->word) > NAME_BYTES_MAX)
        return;
    n = distance(s->word, name);
    if (n <= MIN(TYPOS_MAX, strlen(s->word) / 2) && (s->nearest == NULL || n < s->distance)) {
        s->nearest = name;
        s->distance = n;
    }
}

const char *admin_commands_nearest(const char *word)
{
    struct search s = {.word = word};

    for (size_t i = 0; admin_commands_name(i) != NULL; i++)
        consider(&s, admin_commands_name(i));
    consider(&s, "gateway");
    consider(&s, "grpc-proxy");
    consider(&s, "help");
    return s.nearest;
}

char *settings_suggestion(const char *name, bool in_file)
{
    struct search s = {.word = name};

    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];

        if ((in_file && d->no_yaml) || d->type == SETTING_ANY)
            continue;
        consider(&s, d->name);
        consider(&s, in_file ? d->yaml : NULL);
    }
    return s.nearest != NULL ? xasprintf("; did you mean \"%s\"?", s.nearest) : xstrdup("");
}
