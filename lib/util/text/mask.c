/* See mask.h. People leave '@', ',' and '/' in passwords unescaped, so the last '@' ends one. */
#include "lib/util/text/mask.h"

#include <stdlib.h>
#include <string.h>
#include "lib/util/xmalloc.h"

/* Finds the password of the URL whose authority begins at `start`. Returns its end, or NULL. */
static const char *find_password(const char *start, const char **ret_begin)
{
    const char *colon = start + strcspn(start, ":/[ \n"), *next = strstr(start, "://"), *end;
    size_t digits;

    if (*colon != ':' || colon == next)
        return NULL;
    digits = strspn(colon + 1, "0123456789");
    if (digits > 0 && strchr("/,\"", colon[1 + digits]) != NULL)
        return NULL; /* a port */
    end = colon + strcspn(colon, " \n");
    if (next != NULL && next < end)
        end = next;
    *ret_begin = colon + 1;
    return memrchr(colon, '@', (size_t)(end - colon));
}

char *mask_url_passwords(char *text)
{
    for (const char *p = text; (p = strstr(p, "://")) != NULL;) {
        const char *begin = NULL, *end = find_password(p + 3, &begin);
        size_t at;
        char *masked;

        p += 3;
        if (end == NULL)
            continue;
        at = (size_t)(begin - text);
        masked = xasprintf("%.*s" MASK "%s", (int)at, text, end);
        free(text);
        text = masked;
        p = text + at;
    }
    return text;
}
