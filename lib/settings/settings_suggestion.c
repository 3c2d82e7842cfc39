/*
 * For a name that is no setting: the one that was probably meant.
 */
#include "lib/settings/settings.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>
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

char *settings_suggestion(const char *name, bool in_file)
{
    size_t least = MIN(TYPOS_MAX, strlen(name) / 2) + 1;
    const char *nearest = NULL;

    for (size_t i = 0; i < setting_count && strlen(name) <= NAME_BYTES_MAX; i++) {
        const struct setting_def *d = &setting_defs[i];
        const char *const names[] = {d->name, in_file ? d->yaml : NULL};

        if ((in_file && d->no_yaml) || d->type == SETTING_ANY)
            continue;
        for (size_t k = 0; k < ARRAY_LEN(names); k++) {
            size_t n = names[k] != NULL && strlen(names[k]) <= NAME_BYTES_MAX
                           ? distance(name, names[k])
                           : least;

            if (n < least) {
                least = n;
                nearest = names[k];
            }
        }
    }
    return nearest != NULL ? xasprintf("; did you mean \"%s\"?", nearest) : xstrdup("");
}
