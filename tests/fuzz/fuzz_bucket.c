/*
 * A bucket's responses, through the S3 store up to the archive's layout: listings, the names of objects,
 * heads and manifests. This file stands in for s3_client.c, so nothing is sent anywhere.
 */
#include <assert.h>

#include "archive/layout.h"
#include "archive/store/s3_client.h"
#include "archive/store/xml.h"
#include "tests/fuzz/fuzz_input.h"

enum part { XML, LISTING, OBJECT, RANGE };

#define BACKUP_NAME "backup"

/* ---- the bucket ---- */

static struct bytes responses;      /* bodies, between FUZZ_NEXT */
static const char *content_range;   /* NULL: the responses are whole objects */
static struct fuzz_corpus *uploads; /* If not NULL, each upload becomes a seed. */

struct s3_client *s3_client_new(const struct s3_target *target, const struct store_options *o,
                                struct io_error *e)
{
    return xmalloc(1);
}

void s3_client_free(struct s3_client *c)
{
    free(c);
}

int s3_client_call(struct s3_client *c, const struct s3_request *r, struct s3_response *response,
                   struct io_error *e)
{
    buf_fini(&response->body);
    response->status = content_range != NULL ? 206 : 200;
    if (uploads != NULL)
        fuzz_add_kind(uploads, OBJECT, r->body);
    else if (responses.len == 0)
        return io_fail(e, IO_FAILED, "the input has ended");
    buf_append_bytes(&response->body, fuzz_take_until(&responses, FUZZ_NEXT));
    return 0;
}

const char *s3_client_header(struct s3_client *c, const char *name)
{
    return content_range != NULL && strcmp(name, "Content-Range") == 0 ? content_range : "";
}

time_t s3_client_date(struct s3_client *c)
{
    return 1800000000;
}

static struct store *responding(struct bytes input)
{
    static const struct store_options options = {.location = "s3://b/p",
                                                 .endpoint = "http://bucket.invalid",
                                                 .access_key_id = "a",
                                                 .secret_access_key = "s"};
    static struct store *store;
    struct io_error e;

    if (store == NULL)
        store = store_open(&options, &e);
    responses = input;
    return store;
}

/* ---- the parsers ---- */

static void read_xml(struct bytes input)
{
    CLEANUP(freep) char *text = xml_text(input, "Key");
    CLEANUP(freep) char *again = NULL;
    CLEANUP(buf_fini) struct buf xml = BUF_INIT;

    assert(*text == '\0' || xml_has(input, "Key"));
    buf_appendf(&xml, "<Key>");
    xml_append_text(&xml, text);
    buf_appendf(&xml, "</Key>");
    again = xml_text(buf_bytes(&xml), "Key");
    assert(strcmp(text, again) == 0);
}

static void read_listing(struct bytes input)
{
    CLEANUP(catalog_fini) struct catalog catalog = {0};
    struct io_error e;
    struct timeline *t;

    store_clean(responding(input), "", 1, &e);
    if (catalog_load(responding(input), &catalog, &e) != 0 || catalog.count == 0)
        return;
    t = &catalog.timelines[0];
    for (size_t i = 0; i < t->segment_count; i++)
        assert(t->segments[i].first >= 2 && t->segments[i].first <= t->segments[i].last + 1);
    timeline_newest_backup(t);
    timeline_load_backups(responding(input), t, &e);
    timeline_load_segments(responding(input), t, 5, &e);
    timeline_load_leases(responding(input), t, 5, &e);
}

static void read_object(struct bytes input)
{
    struct timeline_id id = timeline_id_make(1, 2, 3);
    struct manifest manifest;
    struct io_error e;
    struct head head;

    layout_check_format(responding(input), &e);
    if (head_get(responding(input), &id, &head, &e) == 0)
        assert(head.revision >= 1);
    witness_get(responding(input), &id, BACKUP_NAME, &head, &e);
    manifest_get(responding(input), BACKUP_NAME, &manifest, &e);
}

static void read_range(struct bytes input)
{
    CLEANUP(freep) char *header = fuzz_text(fuzz_take_until(&input, "\n"));
    struct io_error e;

    content_range = header;
    layout_check_format(responding(input), &e);
    content_range = NULL;
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {
        [XML] = read_xml, [LISTING] = read_listing, [OBJECT] = read_object, [RANGE] = read_range};

    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

/* ---- seeds ---- */

static void add_listings(struct fuzz_corpus *c, const struct timeline_id *id)
{
    const struct name backup =
        name_of_backup(id, &(struct backup){.revision = 1, .reason = REASON_GAP}, ".zst");
    const struct name names[] = {
        backup,
        name_of_manifest(backup.text),
        name_of_authority(id, &(struct authority_object){.version = 1}, ".age"),
        name_of_claim(id),
        name_of_fence(id, &(struct fence){1, 2}),
        name_of_leases(id, &(struct lease_object){.after = 1, .last = 4}, ""),
        name_of_segment(id, &(struct segment_object){.first = 2, .last = 3}, ".zst.age"),
        name_of_wal(id, 7),
    };

    for (size_t i = 0; i + 1 < ARRAY_LEN(names); i++) {
        CLEANUP(freep) char *pages = xasprintf(
            "<Contents><Key>p/%s</Key><Size>9</Size></Contents><IsTruncated>true</IsTruncated>"
            "<NextContinuationToken>t</NextContinuationToken>" FUZZ_NEXT
            "<Contents><Key>p/%s</Key><LastModified>2026-01-02T03:04:05.678Z</LastModified>"
            "</Contents>",
            names[i].text, names[i + 1].text);

        fuzz_add_kind(c, LISTING, bytes_str(pages));
    }
    fuzz_add_kind(c, LISTING,
                  BYTES_LIT("<Upload><Key>p/a</Key><UploadId>u</UploadId><Initiated>"
                            "2026-01-02T03:04:05+01:00</Initiated></Upload>" FUZZ_NEXT "x"));
}

static void seed(struct fuzz_corpus *c)
{
    const struct head head = {.revision = 5, .leases.index = 3, .leases_wanted.index = 2};
    struct timeline_id id = timeline_id_make(1, 2, 3);
    struct store *store = responding(BYTES_EMPTY);
    struct io_error e;

    fuzz_add_kind(c, XML, BYTES_LIT("<Keys/><Key a=\"b\">&amp;&#65;&#x20ac;&quot;</Key><Key/>"));
    fuzz_add_kind(c, RANGE, BYTES_LIT("bytes 0-11/12\n{\"format\":2}"));
    add_listings(c, &id);
    uploads = c;
    head_put(store, &id, &head, &e);
    witness_put(store, &id, BACKUP_NAME, &head, &e);
    manifest_put(store, BACKUP_NAME, &(struct manifest){.processes = {{1, 2}, 2}}, &e);
    uploads = NULL;
}

const struct fuzz_target fuzz_bucket = {
    .name = "bucket", .runs = 1000, .long_runs = 10000, .seed = seed, .run = run};
