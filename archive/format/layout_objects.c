/* Reads and writes the contents that layout.h defines: the marker, manifests and notes. */
#include "archive/format/layout.h"

#include <inttypes.h>
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

enum { JSON_BYTES_MAX = 1 << 20 };

int layout_measure(struct store *store, const char *name, struct store_digest *ret,
                   struct io_error *e)
{
    CLEANUP(source_freep) struct source *in = store_get(store, name, e);

    if (in == NULL)
        return -1;
    in = store_measure(in, ret);
    return source_copy(in, -1, name, e);
}

int note_replace(struct store *store, const struct timeline *t, const struct note *n, json_t *taken,
                 struct io_error *e)
{
    struct name name = name_of_note(&t->id, n);

    if (layout_put_json(store, name.text, taken, e) != 0)
        return -1;
    for (size_t i = 0; i < t->note_count; i++) {
        struct name old = name_of_note(&t->id, &t->notes[i]);

        if (t->notes[i].kind == n->kind && strcmp(old.text, name.text) != 0 &&
            store_delete(store, old.text, e) != 0)
            return -1;
    }
    return 0;
}

int layout_get_json(struct store *store, const char *name, json_t **ret, struct io_error *e)
{
    CLEANUP(source_freep) struct source *in = store_get(store, name, e);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    json_auto_t *root = NULL;

    if (in == NULL || source_read_all(in, JSON_BYTES_MAX, &text, e) != 0)
        return -1;
    if (text.len > 0)
        root = json_loadb((const char *)text.data, text.len, 0, NULL);
    if (!json_is_object(root))
        return io_fail(e, IO_CORRUPT, "%s is not a JSON object", name);
    *ret = TAKE(root);
    return 0;
}

int layout_put_json(struct store *store, const char *name, json_t *taken, struct io_error *e)
{
    CLEANUP(freep) char *text = json_dumps(taken, JSON_COMPACT);
    CLEANUP(source_freep) struct source *in = source_of_bytes(bytes_str(text));

    json_decref(taken);
    return store_put(store, name, in, NULL, e);
}

int layout_ensure_json(struct store *store, const char *name, json_t *taken, struct io_error *e)
{
    json_auto_t *wanted = taken, *found = NULL;

    if (layout_get_json(store, name, &found, e) != 0 && !layout_is_absent(e))
        return -1;
    return json_equal(found, wanted) ? 0 : layout_put_json(store, name, TAKE(wanted), e);
}

int layout_check_format(struct store *store, struct io_error *e)
{
    json_auto_t *marker = NULL;

    if (layout_get_json(store, OFFSITE_MARKER, &marker, e) != 0)
        return e->code == IO_NOT_FOUND || e->code == IO_CORRUPT ? 0 : -1;
    if (field_number(marker, "format") > LAYOUT_FORMAT)
        return io_fail(e, IO_FAILED, "%s has format %" PRId64 ", which needs a newer release",
                       store_location(store), field_number(marker, "format"));
    return 0;
}

int manifest_get(struct store *store, const char *backup_name, struct manifest *ret,
                 struct io_error *e)
{
    struct name name = name_of_manifest(backup_name);
    json_auto_t *o = NULL;
    const char *hex;

    if (layout_get_json(store, name.text, &o, e) != 0)
        return -1;
    hex = field_text(o, "sha256");
    if (!field_is(o, "name", backup_name) || strlen(hex) != 2 * (size_t)SHA256_BYTES)
        return io_fail(e, IO_CORRUPT, "%s is not the manifest of that backup", name.text);
    *ret = (struct manifest){.packed.bytes = (uint64_t)field_number(o, "bytes"),
                             .auth_revision = field_number(o, "auth_revision"),
                             .auth_enabled = field_flag(o, "auth_enabled"),
                             .authority_version = field_number(o, "authority"),
                             .provenance = provenance_of_json(o),
                             .raft_term = field_number(o, "raft_term"),
                             .lease_index = (uint64_t)field_number(o, "lease_index"),
                             .took_ms = field_number(o, "took_ms"),
                             .keep = field_number(o, "keep"),
                             .recipients = field_hex(o, "recipients"),
                             .unversioned = field_hex(o, "unversioned"),
                             .tail = (uint32_t)field_number(o, "tail"),
                             .made_ms = field_number(o, "made_ms")};
    for (size_t i = 0; i < SHA256_BYTES; i++)
        ret->packed.sha256[i] = (uint8_t)(16 * text_hex_digit((uint8_t)hex[2 * i]) +
                                          text_hex_digit((uint8_t)hex[2 * i + 1]));
    return 0;
}

int manifest_put(struct store *store, const char *backup_name, const struct manifest *m,
                 struct io_error *e)
{
    char hex[2 * SHA256_BYTES + 1];
    json_t *o;

    for (size_t i = 0; i < SHA256_BYTES; i++)
        snprintf(hex + 2 * i, 3, "%02x", m->packed.sha256[i]);
    o = json_pack("{ss sI ss sI sb sI sI ss sI sI sI ss sI sI}", "name", backup_name, "bytes",
                  (json_int_t)m->packed.bytes, "sha256", hex, "auth_revision",
                  (json_int_t)m->auth_revision, "auth_enabled", m->auth_enabled, "authority",
                  (json_int_t)m->authority_version, "took_ms", (json_int_t)m->took_ms, "recipients",
                  NAME("%" PRIx64, m->recipients).text, "tail", (json_int_t)m->tail, "made_ms",
                  (json_int_t)m->made_ms, "raft_term", (json_int_t)m->raft_term, "unversioned",
                  NAME("%" PRIx64, m->unversioned).text, "lease_index", (json_int_t)m->lease_index,
                  "keep", (json_int_t)m->keep);
    return layout_put_json(store, name_of_manifest(backup_name).text,
                           provenance_add_to_json(&m->provenance, o), e);
}
