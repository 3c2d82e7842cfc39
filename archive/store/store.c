/* See store.h. This file does what all kinds of store share. */
#include "archive/store/store.h"

#include <assert.h>
#include <stdlib.h>
#include <strings.h>
#include "archive/store/backend.h"
#include "lib/offsite/settings.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/xmalloc.h"

struct store_options settings_store_options(const struct offsite_settings *s)
{
    return (struct store_options){.location = s->location,
                                  .access_key_id = s->access_key_id,
                                  .secret_access_key = s->secret_access_key,
                                  .session_token = s->session_token,
                                  .region = s->region,
                                  .endpoint = s->endpoint,
                                  .ca_bundle = s->ca_bundle,
                                  .addressing = s->addressing,
                                  .proxy = s->proxy,
                                  .proxy_credentials = s->proxy_credentials,
                                  .no_proxy = s->no_proxy};
}

struct store *store_open(const struct store_options *o, struct io_error *e)
{
    CLEANUP(freep) char *location = xstrdup(o->location != NULL ? o->location : "");
    struct store *s = NULL;

    for (size_t len = strlen(location); len > 1 && location[len - 1] == '/'; len--)
        location[len - 1] = '\0';
    /* A location that is refused is not quoted, because it may contain credentials. */
    if (strncasecmp(location, "s3://", 5) == 0)
        s = s3_store_open(location, o, e);
    else if (*location == '\0' || strstr(location, "://") || strncasecmp(location, "s3:", 3) == 0)
        io_fail(e, IO_FAILED, "the location must be s3://BUCKET/PREFIX or a directory");
    else
        s = dir_store_open(o);
    if (s != NULL) {
        s->location = TAKE(location);
        s->cancel = o->cancel;
    }
    return s;
}

void store_free(struct store *s)
{
    if (s == NULL)
        return;
    free(s->location);
    s->backend->free(s);
}

void store_freep(struct store **s)
{
    store_free(*s);
}

const char *store_location(const struct store *s)
{
    return s->location;
}

bool store_is_versioned(struct store *s)
{
    return s->backend->is_versioned != NULL && s->backend->is_versioned(s);
}

static int fail_at(const struct store *s, const char *verb, const char *name, struct io_error *e)
{
    return io_fail(e, e->code, "cannot %s %s%s%s: %s", verb, s->location, *name ? "/" : "", name,
                   e->text);
}

static int begin(const struct store *s, const char *name, struct io_error *e)
{
    if (!store_name_is_valid(name))
        return io_fail(e, IO_FAILED, "invalid object name");
    return store_check_cancel(s->cancel, e);
}

/* The filter through which all objects pass. Each of its jobs is optional. */
struct tap {
    struct source source;
    struct source *in;
    bool borrows_input;
    const struct store *store; /* whose cancellation ends the reading */
    char *name;                /* for errors */
    struct sha256 *hash;       /* until the end */
    uint64_t bytes;
    struct store_digest *digest;
    uint32_t *crc;
};

static ssize_t read_tap(struct source *s, void *to, size_t len, struct io_error *e)
{
    struct tap *t = CONTAINER_OF(s, struct tap, source);
    ssize_t n = t->store != NULL ? store_check_cancel(t->store->cancel, e) : 0;

    if (n == 0)
        n = source_read(t->in, to, len, e);
    if (n < 0)
        return t->store != NULL && t->name != NULL ? fail_at(t->store, "read", t->name, e) : -1;
    if (t->crc != NULL)
        *t->crc = crc32c(*t->crc, to, (size_t)n);
    if (t->hash != NULL && n > 0) {
        sha256_add(t->hash, bytes_of(to, (size_t)n));
        t->bytes += (uint64_t)n;
    } else if (t->hash != NULL) {
        t->digest->bytes = t->bytes;
        sha256_end(t->hash, t->digest->sha256);
        sha256_free(TAKE(t->hash));
    }
    return n;
}

static void free_tap(struct source *s)
{
    struct tap *t = CONTAINER_OF(s, struct tap, source);

    if (!t->borrows_input)
        source_free(t->in);
    sha256_free(t->hash);
    free(t->name);
    free(t);
}

static struct source *tap_new(struct tap t)
{
    t.source = (struct source){.read = read_tap, .free = free_tap};
    t.hash = t.digest != NULL ? sha256_new() : NULL;
    return xmemdup(&t, sizeof(t));
}

struct source *store_measure(struct source *in, struct store_digest *ret)
{
    assert(in != NULL);
    return tap_new((struct tap){.in = in, .digest = ret});
}

int store_create(struct store *s, struct io_error *e)
{
    if (s->backend->create != NULL && s->backend->create(s, e) < 0)
        return fail_at(s, "use", "", e);
    return 0;
}

struct source *store_get(struct store *s, const char *name, struct io_error *e)
{
    struct source *in = begin(s, name, e) == 0 ? s->backend->get(s, name, e) : NULL;

    if (in == NULL) {
        fail_at(s, "read", name, e);
        return NULL;
    }
    return tap_new((struct tap){.in = in, .store = s, .name = xstrdup(name)});
}

/* By a CRC, which costs every upload far less than a SHA-256. */
static bool has_content(struct store *s, const char *name, uint32_t wanted)
{
    struct io_error ignored;
    uint32_t found = 0;
    CLEANUP(source_freep) struct source *in = store_get(s, name, &ignored);

    if (in == NULL)
        return false;
    in = tap_new((struct tap){.in = in, .crc = &found});
    return source_copy(in, -1, "", &ignored) == 0 && found == wanted;
}

int store_put(struct store *s, const char *name, struct source *data, struct store_digest *ret,
              struct io_error *e)
{
    uint32_t crc = 0;
    const struct tap tap = {
        .in = data, .borrows_input = true, .store = s, .digest = ret, .crc = &crc};
    CLEANUP(source_freep) struct source *in = tap_new(tap);
    int r = begin(s, name, e) == 0 ? s->backend->put(s, name, in, e) : -1;

    if (r < 0 || (r > 0 && !has_content(s, name, crc)))
        return fail_at(s, "write", name, e);
    return 0;
}

int store_delete(struct store *s, const char *name, struct io_error *e)
{
    if (begin(s, name, e) < 0 || s->backend->remove(s, name, e) < 0)
        return fail_at(s, "delete", name, e);
    return 0;
}

int store_list(struct store *s, const char *prefix, store_visit *visit, void *user,
               struct io_error *e)
{
    const struct store_listing l = {prefix, visit, user};

    if (store_check_cancel(s->cancel, e) < 0 || s->backend->list(s, &l, e) < 0)
        return fail_at(s, "list", "", e);
    return 0;
}

static bool note_listed(void *user, const struct store_object *object)
{
    *(bool *)user = true;
    return false;
}

int store_lists_any(struct store *s, const char *prefix, bool *ret, struct io_error *e)
{
    *ret = false;
    return store_list(s, prefix, note_listed, ret, e);
}

int store_clean(struct store *s, const char *prefix, unsigned int age_s, struct io_error *e)
{
    if (store_check_cancel(s->cancel, e) < 0 || s->backend->clean(s, prefix, age_s, e) < 0)
        return fail_at(s, "remove abandoned uploads from", "", e);
    return 0;
}
