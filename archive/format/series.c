/* See series.h. */
#include "archive/format/series.h"

#include <inttypes.h>
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum {
    WRITES_MAX = 32, /* of one key, far below the limits that buckets set on versions */
    READS_MAX = 8,   /* between two listings, which cost ten times as much */
    REMOVED_MAX = 4, /* objects at one move, since those at the limit stay for long */
};
enum { PLAIN_MISSING, PLAIN_CORRUPT, PLAIN_RETIRED }; /* in place of a digest */

struct listing {
    const struct series *series;
    int64_t number, marked;
    struct name newest[REMOVED_MAX]; /* a ring */
    size_t count;
};

static struct name folder_of(const struct series *s)
{
    return NAME("%.*s/", (int)MIN(strlen(s->name.text) - strlen(".json"), 160U), s->name.text);
}

static struct name key_of(const struct series *s, int64_t number, const char *suffix)
{
    return number == 0 ? s->name
                       : NAME("%.170s%018" PRId64 ".%.4s", folder_of(s).text, number, suffix);
}

static bool can_move(const struct series *s, struct store *store)
{
    return s->number != 0 || store_is_versioned(store);
}

static void choose_name(struct series *s, const char *name)
{
    if (strcmp(s->name.text, name) != 0)
        *s = (struct series){.name = NAME("%s", name)};
}

static bool visit_key(void *user, const struct store_object *o)
{
    struct listing *l = user;
    int64_t number;

    if (sscanf(strrchr(o->name, '/'), "/%18" SCNd64, &number) != 1 || number < 1)
        return true;
    if (strcmp(o->name, key_of(l->series, number, "mark").text) == 0)
        l->marked = MAX(l->marked, number);
    else if (strcmp(o->name, key_of(l->series, number, "json").text) != 0)
        return true;
    l->number = MAX(l->number, number);
    l->newest[l->count++ % REMOVED_MAX] = NAME("%s", o->name);
    return true;
}

/* A success leaves `e` as it is. */
static int list_keys(struct series *s, struct store *store, struct listing *ret, struct io_error *e)
{
    struct io_error why;

    *ret = (struct listing){.series = s};
    if (store_list(store, folder_of(s).text, visit_key, ret, &why) != 0) {
        *e = why;
        return -1;
    }
    s->number = ret->number;
    s->has_mark = ret->marked == ret->number;
    s->is_listed = true;
    s->reads = 0;
    return 0;
}

/* ---- reading ---- */

static uint64_t digest_of(const json_t *plain)
{
    CLEANUP(freep) char *text = json_dumps(plain, JSON_COMPACT | JSON_SORT_KEYS);

    return field_flag(plain, "moved") ? PLAIN_RETIRED : sha256_u64(bytes_str(text));
}

/* The content that counts, or NULL. */
static json_t *read_keys(struct series *s, struct store *store, struct io_error *e)
{
    json_auto_t *plain = NULL, *numbered = NULL;

    /* In this order, so that a write in between does not seem to supersede the numbered object. */
    if (layout_get_json(store, s->name.text, &plain, e) == 0)
        s->plain = digest_of(plain);
    else if (layout_is_absent(e))
        s->plain = e->code == IO_CORRUPT ? PLAIN_CORRUPT : PLAIN_MISSING;
    else
        return NULL;
    if (s->number != 0 &&
        layout_get_json(store, key_of(s, s->number, "json").text, &numbered, e) != 0)
        return NULL;
    s->writes = MAX(field_number(numbered != NULL ? numbered : plain, "writes"), 0);
    s->is_superseded = numbered != NULL && s->plain != PLAIN_RETIRED &&
                       s->plain != field_hex(numbered, "replaces");
    if (numbered != NULL && !s->is_superseded)
        return TAKE(numbered);
    if (s->plain > PLAIN_RETIRED)
        return TAKE(plain);
    io_fail(e, s->plain == PLAIN_CORRUPT ? IO_CORRUPT : IO_NOT_FOUND, "%s is missing or corrupt",
            s->name.text);
    return NULL;
}

/* Whether a read suggests that there is a key which the last listing did not have. */
static bool may_have_moved(const struct series *s, struct store *store, bool is_found)
{
    if (s->reads > 0)
        return !is_found || (can_move(s, store) && s->writes >= WRITES_MAX);
    return !is_found && (s->number != 0 || s->plain == PLAIN_RETIRED);
}

int series_get(struct series *s, struct store *store, const char *name, json_t **ret,
               struct io_error *e)
{
    json_auto_t *found = NULL;
    struct listing l;
    int64_t number;

    choose_name(s, name);
    if ((!s->is_listed || (can_move(s, store) && s->reads >= READS_MAX)) &&
        list_keys(s, store, &l, e) != 0)
        return -1;
    do {
        number = s->number;
        json_decref(found);
        found = read_keys(s, store, e);
        if ((found == NULL && !layout_is_absent(e)) ||
            (may_have_moved(s, store, found != NULL) && list_keys(s, store, &l, e) != 0))
            return -1;
    } while (s->number != number);
    s->reads++;
    s->is_read = true;
    if (found == NULL)
        return -1;
    *ret = TAKE(found);
    return 0;
}

/* ---- writing ---- */

static int write_key(struct series *s, struct store *store, json_t *content, struct io_error *e)
{
    s->writes = MIN(s->writes, WRITES_MAX - 1) + 1;
    json_object_set_new(content, "writes", json_integer(s->writes));
    if (s->number != 0)
        json_object_set_new(content, "replaces", json_sprintf("%" PRIx64, s->plain));
    return layout_put_json(store, key_of(s, s->number, "json").text, json_incref(content), e);
}

static int move_on(struct series *s, struct store *store, json_t *content, struct io_error *e)
{
    struct io_error ignored;
    struct listing l;

    if (list_keys(s, store, &l, e) != 0)
        return -1;
    /* The time avoids keys that are not listed, but have had versions. */
    s->number = MAX(s->number + 1, clock_unix_ns() / 1000000);
    s->writes = 0;
    if (write_key(s, store, content, e) != 0 ||
        layout_put_json(store, key_of(s, s->number, "mark").text, json_object(), e) != 0)
        return -1;
    s->has_mark = true;
    s->has_failed = false;
    for (size_t i = 0; i < MIN(l.count, (size_t)REMOVED_MAX); i++)
        store_delete(store, l.newest[i].text, &ignored);
    return 0;
}

/* Other members' writes count too, and a failed one may have arrived. */
static int refresh(struct series *s, struct store *store, struct io_error *e)
{
    json_auto_t *ignored = NULL;

    if (s->is_read || (s->reads > 0 && !can_move(s, store)))
        return 0;
    return series_get(s, store, s->name.text, &ignored, e) == 0 || layout_is_absent(e) ? 0 : -1;
}

int series_put(struct series *s, struct store *store, const char *name, json_t *taken,
               struct io_error *e)
{
    json_auto_t *content = taken;
    bool is_spent;

    choose_name(s, name);
    if (refresh(s, store, e) != 0)
        return -1;
    s->is_read = false;
    is_spent = s->writes >= WRITES_MAX || !s->has_mark || s->is_superseded || s->has_failed;
    if (!is_spent || !can_move(s, store)) {
        if (write_key(s, store, content, e) == 0)
            return 0;
        /* Stores report their limit in different ways, so any error is a reason to move. */
        if (!can_move(s, store) || refresh(s, store, e) != 0)
            return -1;
    }
    s->is_read = false;
    s->has_failed = true;
    return move_on(s, store, content, e);
}

int series_clear(struct series *s, struct store *store, const char *name, struct io_error *e)
{
    return can_move(s, store) ? series_put(s, store, name, json_object(), e)
                              : store_delete(store, name, e);
}
