/* Builds the shell commands that messages suggest. */
#include "lib/util/cluster/advice.h"

#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

char *advice_word(const char *text)
{
    static const char plain[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789%+,-./:=@_";
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    if (*text != '\0' && text[strspn(text, plain)] == '\0')
        return xstrdup(text);
    buf_appendf(&b, "'");
    for (const char *p = text; *p != '\0'; p++)
        buf_appendf(&b, "%s%c", *p == '\'' ? "'\\'" : "", *p);
    return xasprintf("%.*s'", (int)b.len, (const char *)b.data);
}

char *advice_path(const char *path)
{
    CLEANUP(freep) char *cwd = *path != '/' ? getcwd(NULL, 0) : NULL;
    CLEANUP(freep) char *absolute = cwd != NULL ? xasprintf("%s/%s", cwd, path) : xstrdup(path);

    return advice_word(absolute);
}
