/* See lone_file.h. The probe lists nothing, since a key may be allowed to read only that object. */
#include "archive/reader/lone_file.h"

#include <stdlib.h>
#include <strings.h>
#include "lib/datadir/names.h"
#include "lib/offsite/settings.h"
#include "lib/stream/owner.h"
#include "lib/util/xmalloc.h"

enum { SUGGESTIONS_MAX = 3 };

/* Returns 1, 0 or -1. Some servers present a folder as an empty object. */
static int has_object(struct store_options o, const char *folder, const char *name,
                      struct io_error *e)
{
    CLEANUP(store_freep) struct store *store = NULL;
    CLEANUP(source_freep) struct source *in = NULL;
    struct bytes first;

    o.location = folder;
    if ((store = store_open(&o, e)) != NULL && (in = store_get(store, name, e)) != NULL &&
        source_peek(in, 1, &first, e) == 0)
        return first.len > 0;
    return e->code == IO_TRANSIENT || e->code == IO_CANCELLED ? -1 : e->code == IO_CORRUPT;
}

/* If nothing can be read there, the name chooses the error message. */
static bool looks_like_snapshot(const char *name)
{
    static const char *const ends[] = {".db", ".zst", ".gz", ".age", ".zip", DATA_SNAP_SUFFIX};
    const char *end = strrchr(name, '.');

    for (size_t i = 0; i < ARRAY_LEN(ends) && end != NULL; i++)
        if (strcmp(end, ends[i]) == 0)
            return true;
    return false;
}

int lone_file_probe(const char *location, const struct store_options *access, bool *ret,
                    struct io_error *e)
{
    const char *slash = strrchr(location, '/');
    CLEANUP(freep) char *folder = NULL;
    struct stat st;
    int found;

    if (strncasecmp(location, "s3://", strlen("s3://")) != 0) {
        *ret = owner_stat(AT_FDCWD, location, &st) == 0 ? !S_ISDIR(st.st_mode)
                                                        : looks_like_snapshot(location);
        return 0;
    }
    *ret = false;
    if (slash < location + strlen("s3://") || slash[1] == '\0')
        return 0;
    /* A bucket can have both under one name. */
    found = has_object(*access, location, OFFSITE_MARKER, e);
    if (found == 0) {
        folder = xstrndup(location, (size_t)(slash - location));
        found = has_object(*access, folder, slash + 1, e);
        *ret = found > 0 || looks_like_snapshot(slash);
    }
    return found < 0 ? -1 : 0;
}

struct suggestion {
    char *name;
    int64_t modified_ms;
};

static bool keep_newest(void *user, const struct store_object *o)
{
    struct suggestion *list = user;
    size_t at = 0;

    for (const char *c = o->name; *c != '\0'; c++)
        if ((uint8_t)*c < ' ') /* It would reach a terminal. */
            return true;
    while (at < SUGGESTIONS_MAX && list[at].name != NULL && list[at].modified_ms > o->modified_ms)
        at++;
    if (at == SUGGESTIONS_MAX || o->bytes == 0 || strchr(o->name, '/') != NULL)
        return true;
    free(list[SUGGESTIONS_MAX - 1].name);
    memmove(list + at + 1, list + at, (SUGGESTIONS_MAX - 1 - at) * sizeof(*list));
    list[at] = (struct suggestion){xstrdup(o->name), o->modified_ms};
    return true;
}

void lone_file_suggest(struct store *store, struct io_error *e)
{
    struct suggestion list[SUGGESTIONS_MAX] = {0};
    struct io_error why;
    CLEANUP(source_freep) struct source *marker = store_get(store, OFFSITE_MARKER, &why);

    if (marker != NULL || why.code != IO_NOT_FOUND)
        return;
    if (strstr(why.text, STORE_DELETED_ADVICE) != NULL)
        io_fail(e, e->code, "%s: " STORE_DELETED_ADVICE, e->text);
    store_list(store, "", keep_newest, list, &why);
    if (list[0].name != NULL)
        io_fail(e, e->code,
                "%s. To use a single snapshot, give its full name. The newest files there are:",
                e->text);
    for (size_t i = 0; i < SUGGESTIONS_MAX && list[i].name != NULL; i++) {
        io_fail(e, e->code, "%s\n  %s/%s", e->text, store_location(store), list[i].name);
        free(list[i].name);
    }
}
