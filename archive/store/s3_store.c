/*
 * Objects in an S3 bucket. Data moves in pieces of a few MiB, each with a request of its own: parts
 * of a multipart upload one way, ranges the other. So memory is bounded, a failure repeats only one
 * piece, and a slow reader or source holds no request open.
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include "archive/store/backend.h"
#include "archive/store/s3_client.h"
#include "archive/store/xml.h"
#include "lib/http/http_path.h"
#include "lib/util/text/go_text.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

enum { PART_BYTES = 8 << 20, PARTS_MAX = 10000 };
enum { LISTED_OBJECTS_MAX = 10000000 };

struct s3_store {
    struct store store;
    struct s3_target target;
    struct s3_client *client;
    bool lists_only_folders; /* The server has refused a prefix without a final slash. */
};

static struct s3_store *s3_of(struct store *s)
{
    return CONTAINER_OF(s, struct s3_store, store);
}

static char *key_of(const struct s3_store *s, const char *name)
{
    return xasprintf("%s%s", s->target.prefix, name);
}

static void response_fini(struct s3_response *r)
{
    buf_fini(&r->body);
    xml_free(TAKE(r->xml));
}

static int fail_protocol(const struct s3_store *s, const char *what, struct io_error *e)
{
    return io_fail(e, IO_FAILED, "%s does not respond as an S3 server does: %s", s->target.host,
                   what);
}

static bool s3_is_versioned(struct store *s)
{
    return s3_client_has_seen_versions(s3_of(s)->client);
}

/* ---- put ---- */

struct upload {
    struct s3_store *store;
    char *key;
    char *id; /* of a multipart upload */
    struct buf part, manifest;
    struct s3_response response;
};

static void upload_fini(struct upload *u)
{
    free(u->key);
    free(u->id);
    buf_fini(&u->part);
    buf_fini(&u->manifest);
    response_fini(&u->response);
}

/* Some servers want parts of one size, so they grow only where their number would not suffice. */
static size_t part_bytes(unsigned int number)
{
    return (size_t)PART_BYTES << (number > PARTS_MAX / 2 ? (number - PARTS_MAX / 2) / 1000 : 0);
}

static int send_piece(struct upload *u, const char *query, struct io_error *e)
{
    const struct s3_request r = {"PUT", u->key, query, .body = buf_bytes(&u->part)};

    if (s3_client_call(u->store->client, &r, &u->response, e) < 0)
        return -1;
    if (*s3_client_header(u->store->client, "ETag") == '\0')
        return fail_protocol(u->store, "it confirmed an upload without an ETag", e);
    return 0;
}

static int send_parts(struct upload *u, struct source *data, struct io_error *e)
{
    buf_appendf(&u->manifest, "<CompleteMultipartUpload>");
    for (unsigned int number = 1; u->part.len != 0; number++) {
        CLEANUP(buf_fini) struct buf query = BUF_INIT;

        if (number > PARTS_MAX)
            return io_fail(e, IO_FAILED, "the object is too large for S3");
        buf_appendf(&query, "partNumber=%u", number);
        s3_query_add(&query, "uploadId", u->id);
        if (send_piece(u, (char *)query.data, e) < 0)
            return -1;
        buf_appendf(&u->manifest, "<Part><PartNumber>%u</PartNumber><ETag>", number);
        xml_append_text(&u->manifest, s3_client_header(u->store->client, "ETag"));
        buf_appendf(&u->manifest, "</ETag></Part>");
        buf_clear(&u->part);
        if (source_fill(data, &u->part, part_bytes(number + 1), e) < 0)
            return -1;
    }
    buf_appendf(&u->manifest, "</CompleteMultipartUpload>");
    return 0;
}

/* Completes the upload with a POST, or aborts it with a DELETE. */
static int end_upload(struct s3_store *s, struct s3_request r, const char *id,
                      struct s3_response *response, struct io_error *e)
{
    CLEANUP(buf_fini) struct buf query = BUF_INIT;

    s3_query_add(&query, "uploadId", id);
    r.query = (char *)query.data;
    return s3_client_call(s->client, &r, response, e);
}

static bool is_upload_gone(const struct s3_response *r)
{
    return strcmp(r->code, "NoSuchUpload") == 0;
}

static int put_in_parts(struct upload *u, struct source *data, struct io_error *e)
{
    const struct s3_request begin = {"POST", u->key,
                                     "uploads=", .result = "InitiateMultipartUploadResult"};
    struct io_error ignored;
    bool has_all_parts;

    if (s3_client_call(u->store->client, &begin, &u->response, e) < 0)
        return -1;
    u->id = xstrdup(xml_text(u->response.xml, "UploadId"));
    if (*u->id == '\0')
        return fail_protocol(u->store, "it named no UploadId", e);
    has_all_parts = send_parts(u, data, e) == 0;
    if (has_all_parts &&
        end_upload(u->store,
                   (struct s3_request){"POST", u->key, .body = buf_bytes(&u->manifest),
                                       .result = "CompleteMultipartUploadResult", .is_slow = true},
                   u->id, &u->response, e) == 0)
        return 0;
    /* This is also the response to a repeated completion, if the first response was lost. */
    if (is_upload_gone(&u->response)) {
        io_fail(e, IO_TRANSIENT, "the server has discarded the upload (NoSuchUpload)");
        return has_all_parts ? 1 : -1;
    }
    /* If this fails too, store_clean removes the parts. */
    end_upload(u->store, (struct s3_request){"DELETE", u->key, .is_last_word = true}, u->id,
               &u->response, &ignored);
    return -1;
}

static int s3_put(struct store *s, const char *name, struct source *data, struct io_error *e)
{
    CLEANUP(upload_fini) struct upload u = {.store = s3_of(s), .key = key_of(s3_of(s), name)};

    if (source_fill(data, &u.part, PART_BYTES, e) < 0)
        return -1;
    return u.part.len < PART_BYTES ? send_piece(&u, NULL, e) : put_in_parts(&u, data, e);
}

/* ---- get ---- */

struct download {
    struct source source;
    struct s3_store *store;
    char *key;
    char *etag;             /* of the first range */
    uint64_t offset, bytes; /* of the next range, and of the object */
    struct s3_response response;
    size_t consumed; /* of its body */
};

static int fetch_range(struct download *d, struct io_error *e)
{
    struct s3_client *client = d->store->client;
    uint64_t first = 0, last = 0, bytes = 0;
    char range[48];

    snprintf(range, sizeof(range), "%" PRIu64 "-%" PRIu64, d->offset,
             d->offset + S3_BODY_BYTES_MAX - 1);
    d->consumed = 0;
    if (s3_client_call(client, &(struct s3_request){"GET", d->key, .range = range}, &d->response,
                       e) < 0) {
        buf_clear(&d->response.body);
        if (d->response.status != 416)
            return -1;
        if (d->offset == 0) /* An empty object has no range. */
            return 0;
        return io_fail(e, IO_TRANSIENT, "the object was replaced while it was read");
    }
    if (d->response.status != 206)
        bytes = d->response.body.len;
    else if (sscanf(s3_client_header(client, "Content-Range"),
                    "bytes %" SCNu64 "-%" SCNu64 "/%" SCNu64, &first, &last, &bytes) != 3 ||
             last < first || last >= bytes || last - first + 1 != d->response.body.len)
        return fail_protocol(d->store, "its Content-Range is invalid", e);
    if (d->etag == NULL) {
        d->etag = xstrdup(s3_client_header(client, "ETag"));
        d->bytes = bytes;
    }
    if (bytes != d->bytes || strcmp(d->etag, s3_client_header(client, "ETag")) != 0)
        return io_fail(e, IO_TRANSIENT, "the object was replaced while it was read");
    if (first != d->offset)
        return fail_protocol(d->store, "it sent another range than was requested", e);
    d->offset += d->response.body.len;
    return 0;
}

static ssize_t read_download(struct source *s, void *to, size_t len, struct io_error *e)
{
    struct download *d = CONTAINER_OF(s, struct download, source);

    if (d->consumed == d->response.body.len) {
        if (d->offset == d->bytes)
            return 0;
        if (fetch_range(d, e) < 0)
            return -1;
    }
    len = MIN(len, d->response.body.len - d->consumed);
    memcpy(to, d->response.body.data + d->consumed, len);
    d->consumed += len;
    return (ssize_t)len;
}

static void free_download(struct source *s)
{
    struct download *d = CONTAINER_OF(s, struct download, source);

    response_fini(&d->response);
    free(d->key);
    free(d->etag);
    free(d);
}

static struct source *s3_get(struct store *s, const char *name, struct io_error *e)
{
    struct download *d = xcalloc(1, sizeof(*d));

    d->source = (struct source){.read = read_download, .free = free_download};
    d->store = s3_of(s);
    d->key = key_of(d->store, name);
    if (fetch_range(d, e) == 0)
        return &d->source;
    source_free(&d->source);
    return NULL;
}

static int s3_remove(struct store *store, const char *name, struct io_error *e)
{
    struct s3_store *s = s3_of(store);
    CLEANUP(freep) char *key = key_of(s, name);
    CLEANUP(response_fini) struct s3_response response = {0};
    int r = s3_client_call(s->client, &(struct s3_request){"DELETE", .key = key}, &response, e);

    return r < 0 && e->code != IO_NOT_FOUND ? -1 : 0;
}

/* ---- listings ---- */

/* 0 if it is missing. */
static int64_t time_ms_of(const struct xml *xml, const char *name)
{
    return go_text_read_time(xml_text(xml, name)) / 1000000;
}

/* Returns 1 if more pages follow, 0 for the last one, or -1. */
static int fetch_page(struct s3_store *s, const char *query, const char *result,
                      struct s3_response *response, struct io_error *e)
{
    const struct s3_request r = {"GET", .query = query, .result = result};

    if (s3_client_call(s->client, &r, response, e) < 0)
        return -1;
    return strcmp(xml_text(response->xml, "IsTruncated"), "true") == 0;
}

/* Replaces a position in a listing by the page's element `name`, and says whether it has moved. */
static bool advance(char **position, const struct xml *page, const char *name)
{
    CLEANUP(freep) char *old = *position;

    *position = xstrdup(xml_text(page, name));
    return **position != '\0' && (old == NULL || strcmp(old, *position) != 0);
}

/* Up to the last slash. free() */
static char *folder_of(const char *key)
{
    const char *slash = strrchr(key, '/');

    return xstrndup(key, slash != NULL ? (size_t)(slash + 1 - key) : 0);
}

struct listed {
    struct store_object *objects; /* own their names */
    size_t count;
};

static void listed_fini(struct listed *p)
{
    for (size_t i = 0; i < p->count; i++)
        free((char *)(uintptr_t)p->objects[i].name);
    free(p->objects);
}

static int compare_objects(const void *a, const void *b)
{
    return strcmp(((const struct store_object *)a)->name, ((const struct store_object *)b)->name);
}

/* Returns "" for a key that no C string can hold. free() */
static char *decode_key(const char *text)
{
    CLEANUP(buf_fini) struct buf key = BUF_INIT;
    struct bytes bad;

    if (*text == '\0' || http_unescape(&key, bytes_str(text), true, &bad) < 0 ||
        memchr(key.data, '\0', key.len) != NULL)
        return xstrdup("");
    return xstrndup((const char *)key.data, key.len);
}

static void read_page(const struct s3_store *s, const struct store_listing *l,
                      const struct xml *xml, struct listed *ret)
{
    /* A server that ignores the request for the encoding leaves this element out. */
    bool is_encoded = strcmp(xml_text(xml, "EncodingType"), "url") == 0;
    const struct xml *item = NULL;

    while ((item = xml_next(xml, item, "Contents")) != NULL) {
        const char *text = xml_text(item, "Key");
        CLEANUP(freep) char *key = is_encoded ? decode_key(text) : xstrdup(text);
        const char *size = xml_text(item, "Size");
        const char *name = starts_with(key, s->target.prefix) ? key + strlen(s->target.prefix) : "";

        if (!store_name_is_valid(name) || !starts_with(name, l->prefix))
            continue;
        if ((ret->count & (ret->count + 1)) == 0)
            ret->objects = xreallocarray(ret->objects, 2 * ret->count + 1, sizeof(*ret->objects));
        ret->objects[ret->count++] = (struct store_object){xstrdup(name), strtoull(size, NULL, 10),
                                                           time_ms_of(item, "LastModified")};
    }
}

/* Appends the objects of all pages, of which any may be empty. */
static int read_pages(struct s3_store *s, const struct store_listing *l, const char *prefix,
                      struct listed *ret, struct io_error *e)
{
    CLEANUP(response_fini) struct s3_response response = {0};
    CLEANUP(freep) char *token = NULL;
    CLEANUP(freep) char *earlier_token = xstrdup("");

    for (size_t page = 1; ret->count < LISTED_OBJECTS_MAX; page++) {
        CLEANUP(buf_fini) struct buf query = BUF_INIT;
        int more;

        if (token != NULL)
            s3_query_add(&query, "continuation-token", token);
        s3_query_add(&query, "encoding-type", "url"); /* XML cannot hold a control character. */
        s3_query_add(&query, "list-type", "2");
        s3_query_add(&query, "prefix", prefix);
        more = fetch_page(s, (char *)query.data, "ListBucketResult", &response, e);
        if (more < 0)
            return -1;
        read_page(s, l, response.xml, ret);
        if (!more)
            return 0;
        if (!advance(&token, response.xml, "NextContinuationToken") ||
            strcmp(token, earlier_token) == 0)
            return fail_protocol(s, "its listing does not continue", e);
        if ((page & (page - 1)) == 0) { /* Brent's method finds a cycle of any length. */
            free(earlier_token);
            earlier_token = xstrdup(token);
        }
    }
    return io_fail(e, IO_FAILED, "it has more than %d objects", LISTED_OBJECTS_MAX);
}

static int read_listing(struct s3_store *s, const struct store_listing *l, struct listed *ret,
                        struct io_error *e)
{
    CLEANUP(freep) char *prefix = key_of(s, l->prefix);
    CLEANUP(freep) char *folder = folder_of(prefix);

    if (s->lists_only_folders || strcmp(prefix, folder) == 0)
        return read_pages(s, l, folder, ret, e);
    if (read_pages(s, l, prefix, ret, e) == 0)
        return 0;
    /* Servers have no common code for that refusal. */
    s->lists_only_folders = e->code == IO_FAILED && read_pages(s, l, folder, ret, e) == 0;
    return s->lists_only_folders ? 0 : -1;
}

/* Not every server sorts its listings, and no page shows whether the next one continues in order. */
static int s3_list(struct store *store, const struct store_listing *l, struct io_error *e)
{
    CLEANUP(listed_fini) struct listed all = {0};

    if (read_listing(s3_of(store), l, &all, e) < 0)
        return -1;
    if (all.count > 1)
        qsort(all.objects, all.count, sizeof(*all.objects), compare_objects);
    for (size_t i = 0; i < all.count; i++) {
        const struct store_object *o = &all.objects[i];

        if ((i == 0 || compare_objects(o - 1, o) != 0) && !l->visit(l->user, o))
            break;
    }
    return 0;
}

/* An upload of unknown age counts as new. */
static int abort_old_uploads(struct s3_store *s, const struct xml *xml, const char *prefix,
                             unsigned int age_s, struct io_error *e)
{
    CLEANUP(response_fini) struct s3_response response = {0};
    int64_t now_s = s3_client_date(s->client);
    const struct xml *item = NULL;

    while ((item = xml_next(xml, item, "Upload")) != NULL) {
        const char *key = xml_text(item, "Key");
        const char *id = xml_text(item, "UploadId");
        int64_t begun_s = time_ms_of(item, "Initiated") / 1000;

        if (!starts_with(key, prefix) || *key == '\0' || *id == '\0' ||
            (begun_s != 0 ? MAX(now_s - begun_s, 0) : 0) < age_s)
            continue;
        if (end_upload(s, (struct s3_request){"DELETE", .key = key}, id, &response, e) < 0 &&
            !is_upload_gone(&response))
            return -1;
    }
    return 0;
}

static int s3_clean(struct store *store, const char *start, unsigned int age_s, struct io_error *e)
{
    struct s3_store *s = s3_of(store);
    CLEANUP(response_fini) struct s3_response response = {0};
    CLEANUP(freep) char *prefix = key_of(s, start);
    CLEANUP(freep) char *folder = folder_of(prefix);
    CLEANUP(freep) char *key = NULL;
    CLEANUP(freep) char *id = NULL;
    int more;

    do {
        CLEANUP(buf_fini) struct buf query = BUF_INIT;
        bool has_new_key, has_new_id;

        if (store_is_given(key))
            s3_query_add(&query, "key-marker", key);
        s3_query_add(&query, "prefix", folder);
        if (store_is_given(id))
            s3_query_add(&query, "upload-id-marker", id);
        s3_query_add(&query, "uploads", "");
        more = fetch_page(s, (char *)query.data, "ListMultipartUploadsResult", &response, e);
        if (more < 0 || abort_old_uploads(s, response.xml, prefix, age_s, e) < 0)
            return -1;
        has_new_key = advance(&key, response.xml, "NextKeyMarker");
        has_new_id = advance(&id, response.xml, "NextUploadIdMarker");
        if (more && !has_new_key && !has_new_id)
            return fail_protocol(s, "its listing does not continue", e);
    } while (more);
    return 0;
}

static void s3_free(struct store *store)
{
    struct s3_store *s = s3_of(store);

    s3_client_free(s->client);
    s3_target_fini(&s->target);
    free(s);
}

struct store *s3_store_open(const char *location, const struct store_options *o, struct io_error *e)
{
    static const struct store_backend backend = {NULL,    s3_put,   s3_get,  s3_remove,
                                                 s3_list, s3_clean, s3_free, s3_is_versioned};
    struct s3_store *s = xcalloc(1, sizeof(*s));

    s->store.backend = &backend;
    if (s3_target_init(&s->target, location, o, e) == 0 &&
        (s->client = s3_client_new(&s->target, o, e)) != NULL)
        return &s->store;
    s3_free(&s->store);
    return NULL;
}
