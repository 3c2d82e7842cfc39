/*
 * A bucket's responses, through the S3 store up to the archive's layout: listings, the names of objects,
 * heads, manifests and lease logs, and the headers and errors around them.
 */
#include <assert.h>

#include "archive/format/head.h"
#include "archive/format/layout.h"
#include "archive/store/xml.h"
#include "tests/fuzz/fuzz_leases.h"
#include "tests/fuzz/fuzz_network.h"

enum part { XML, LISTING, OBJECT, LEASES };

#define BACKUP_NAME "backup"

/* ---- the bucket ---- */

static struct store *responding(struct bytes input)
{
    static const struct store_options options = {.location = "s3://b/p",
                                                 .endpoint = "http://bucket.invalid",
                                                 .cancel = &fuzz_network.is_backing_off,
                                                 .access_key_id = "key-id",
                                                 .secret_access_key = "secret"};
    static struct store *store;
    struct io_error e;

    if (store == NULL)
        store = store_open(&options, &e);
    fuzz_network.responses = input;
    fuzz_network.is_backing_off = false;
    return store;
}

/* ---- the parsers ---- */

static void read_xml(struct bytes input)
{
    struct xml *given = xml_parse(input), *again;
    const char *text = xml_text(given, "Key");
    CLEANUP(buf_fini) struct buf xml = BUF_INIT;

    buf_appendf(&xml, "<R><Key>");
    xml_append_text(&xml, text);
    buf_appendf(&xml, "</Key></R>");
    again = xml_parse(buf_bytes(&xml));
    /* XML reads a CR as a line end. */
    assert(strchr(text, '\r') != NULL || strcmp(text, xml_text(again, "Key")) == 0);
    assert(xml_parse(bytes_of(xml.data, xml.len - 1)) == NULL);
    xml_free(given);
    xml_free(again);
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

static void read_leases(struct bytes input)
{
    fuzz_leases_replay(responding(BYTES_EMPTY), input);
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {
        [XML] = read_xml, [LISTING] = read_listing, [OBJECT] = read_object, [LEASES] = read_leases};

    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

/* ---- seeds ---- */

static struct fuzz_corpus *uploads;

static void add_upload(struct bytes body)
{
    fuzz_add_kind(uploads, OBJECT, body);
}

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
            "<ListBucketResult>"
            "<Contents><Key>p/%s</Key><Size>9</Size></Contents><IsTruncated>true</IsTruncated>"
            "<NextContinuationToken>t</NextContinuationToken></ListBucketResult>" FUZZ_NEXT
            "<ListBucketResult>"
            "<Contents><Key>p/%s</Key><LastModified>2026-01-02T03:04:05.678Z</LastModified>"
            "</Contents></ListBucketResult>",
            names[i].text, names[i + 1].text);

        fuzz_add_kind(c, LISTING, bytes_str(pages));
    }
    fuzz_add_kind(c, LISTING,
                  BYTES_LIT("<ListMultipartUploadsResult>"
                            "<Upload><Key>p/a</Key><UploadId>u</UploadId><Initiated>"
                            "2026-01-02T03:04:05+01:00</Initiated></Upload>"
                            "</ListMultipartUploadsResult>" FUZZ_NEXT "x"));
}

static void seed(struct fuzz_corpus *c)
{
    const struct head head = {.revision = 5, .leases.index = 3, .leases_wanted.index = 2};
    struct timeline_id id = timeline_id_make(1, 2, 3);
    struct store *store = responding(BYTES_EMPTY);
    struct io_error e;

    fuzz_add_kind(c, XML,
                  BYTES_LIT("<R><Keys/><Key a=\"b\">&amp;&#65;&#x20ac;&quot;</Key><Key/></R>"));
    fuzz_add_kind(c, OBJECT, BYTES_LIT("HTTP 206\nContent-Range: bytes 0-11/12\n\n{\"format\":2}"));
    fuzz_add_kind(c, OBJECT, BYTES_LIT("HTTP 301\nx-amz-bucket-region: r\n\n"));
    fuzz_add_kind(c, OBJECT,
                  BYTES_LIT("HTTP 503\nRetry-After: 2\n\n<Error><Code>SlowDown</Code></Error>"));
    fuzz_add_kind(c, OBJECT,
                  BYTES_LIT("HTTP 403\nDate: Sun, 06 Nov 1994 08:49:37 GMT\n\n"
                            "<Error><Code>AccessDenied</Code><Message>key-id</Message></Error>"));
    fuzz_leases_seed(c, LEASES);
    add_listings(c, &id);
    uploads = c;
    fuzz_network.on_upload = add_upload;
    head_put(&(struct series){0}, store, &id, &head, &e);
    witness_put(&(struct series){0}, store, &id, BACKUP_NAME, &head, &e);
    manifest_put(store, BACKUP_NAME, &(struct manifest){.provenance.processes = {{1, 2}, 2}}, &e);
    fuzz_network.on_upload = NULL;
}

const struct fuzz_target fuzz_bucket = {
    .name = "bucket", .runs = 800, .long_runs = 10000, .seed = seed, .run = run};
