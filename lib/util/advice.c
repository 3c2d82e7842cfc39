/* Builds the shell commands that messages suggest. */
#include "lib/util/advice.h"

#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/datadir/member_files.h"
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

/* Returns "" or a command that ends in " && ". Either directory may be a mount point, so only
 * entries move, and they stay on their disk. mktemp keeps a second use from overwriting the first. */
static char *segments_aside(const char *wal_dir)
{
    CLEANUP(freep) char *wal = advice_path(wal_dir);

    if (!wal_dir_has_segments(wal_dir))
        return xstrdup("");
    return xasprintf("mv %s/*.wal \"$(mktemp -d %s/" ADVICE_SET_ASIDE "XXXXXX)\" && ", wal, wal);
}

/* The WAL goes first, since wal-dir may be inside member/. */
char *advice_set_aside(const char *data_dir, const char *wal_dir)
{
    CLEANUP(freep) char *data = advice_path(data_dir);
    CLEANUP(freep) char *segments = segments_aside(wal_dir);

    return xasprintf("%smv %s/member \"$(mktemp -d %s/" ADVICE_SET_ASIDE "XXXXXX)\"", segments,
                     data, data);
}

char *advice_move_wal(const char *from, const char *wal_dir)
{
    CLEANUP(freep) char *source = advice_path(from);
    CLEANUP(freep) char *target = advice_path(wal_dir);
    CLEANUP(freep) char *segments = segments_aside(wal_dir);

    return xasprintf("%smv %s/*.wal %s", segments, source, target);
}
