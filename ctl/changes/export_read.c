/*
 * Reads an export; see export_file.h. jansson would hold the whole document, so this file follows
 * the outer object and its list of keys itself, and gives jansson one value at a time.
 */
#include "ctl/changes/export_file.h"

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdarg.h>
#include <stdio.h>
#include "lib/util/text/base64.h"
#include "lib/util/text/text_file.h"

enum {
    CHUNK_BYTES = 64 << 10,
    VALUE_BYTES_MAX = 256 << 20, /* of text; a request has less than 64 MiB */
};

struct place {
    uint64_t line, column;
};

struct reader {
    FILE *file;
    const char *name;
    struct buf chunk;
    size_t at;
    struct place next, start; /* of the next character, and of the latest value */
    struct buf text, key, value, previous_key;
    export_visitor visit;
    void *user;
    struct export_summary summary;
};

PRINTF_LIKE(3, 4)
NORETURN static void fail(const struct reader *r, struct place at, const char *format, ...)
{
    char why[512];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(why, sizeof(why), format, args);
    va_end(args);
    ctl_die(CTL_EXIT_INVALID_INPUT,
            "%s, line %" PRIu64 ", column %" PRIu64 ": %s; nothing was imported", r->name, at.line,
            at.column, why);
}

/* ---- characters ---- */

static void refill(struct reader *r)
{
    buf_clear(&r->chunk);
    r->at = 0;
    r->chunk.len = fread(buf_reserve(&r->chunk, CHUNK_BYTES), 1, CHUNK_BYTES, r->file);
    if (r->chunk.len == 0 && ferror(r->file))
        ctl_die(CTL_EXIT_ERROR, "cannot read %s: %s", r->name, strerror(errno));
}

static inline int peek(struct reader *r)
{
    if (r->at == r->chunk.len)
        refill(r);
    return r->at < r->chunk.len ? r->chunk.data[r->at] : EOF;
}

static inline void advance(struct reader *r)
{
    uint8_t c = r->chunk.data[r->at++];

    if (c == '\n')
        r->next = (struct place){r->next.line + 1, 1};
    else if ((c & 0xc0) != 0x80)
        r->next.column++;
}

static bool is_space(int c)
{
    return c == ' ' || c == '\t' || c == '\r' || c == '\n';
}

static int peek_token(struct reader *r)
{
    while (is_space(peek(r)))
        advance(r);
    return peek(r);
}

static bool take(struct reader *r, char c)
{
    if (peek_token(r) != c)
        return false;
    advance(r);
    return true;
}

NORETURN static void fail_expecting(struct reader *r, const char *what)
{
    if (peek_token(r) == EOF)
        fail(r, r->next, "the file is truncated");
    if (peek(r) == 0 || peek(r) >= 0xf8) /* No text in UTF-8 has these bytes. */
        fail(r, r->next, TEXT_FILE_REFUSAL);
    fail(r, r->next, "expected %s", what);
}

/* ---- values ---- */

/* Copies the text of the next value. It only finds the end, and leaves faults to jansson. */
static void cut_value(struct reader *r)
{
    bool in_string = false, is_escaped = false;
    size_t depth = 0;

    buf_clear(&r->text);
    for (int c; (c = peek(r)) != EOF;) {
        if (!in_string && depth == 0 && (is_space(c) || memchr(",:]}", c, 4) != NULL))
            return;
        if (r->text.len == VALUE_BYTES_MAX)
            fail(r, r->start, "this value is too large, or has no end");
        buf_append_u8(&r->text, (uint8_t)c);
        advance(r);
        if (is_escaped)
            is_escaped = false;
        else if (c == '"')
            in_string = !in_string;
        else if (in_string && c == '\n')
            return;
        else if (in_string)
            is_escaped = c == '\\';
        else if (c == '{' || c == '[')
            depth++;
        else if ((c == '}' || c == ']') && --depth == 0)
            return;
    }
}

static json_t *take_value(struct reader *r)
{
    json_error_t error;
    struct place at;
    json_t *value;

    (void)peek_token(r);
    at = r->start = r->next;
    cut_value(r);
    if (r->text.len == 0 || r->text.data[0] == 0)
        fail_expecting(r, "a value");
    /* The IDs in a header exceed jansson's integers. */
    value = json_loadb((const char *)r->text.data, r->text.len,
                       JSON_DECODE_ANY | JSON_ALLOW_NUL | JSON_REJECT_DUPLICATES |
                           JSON_DECODE_INT_AS_REAL,
                       &error);
    if (value != NULL)
        return value;
    if (peek(r) == EOF && (size_t)error.position + 4 > r->text.len)
        fail_expecting(r, "more");
    at.column = (uint64_t)MAX(error.column, 1) + (error.line == 1 ? at.column - 1 : 0);
    at.line += (uint64_t)MAX(error.line, 1) - 1;
    fail(r, at, "%s%s", error.text,
         json_error_code(&error) == json_error_invalid_utf8 ? "; save the file as UTF-8" : "");
}

static struct bytes bytes_of_json(const json_t *string)
{
    return bytes_of(json_string_value(string), json_string_length(string));
}

static bool is_word(const json_t *value, const char *word)
{
    return bytes_eq(bytes_of_json(value), bytes_str(word));
}

/* ---- entries ---- */

static struct bytes decode(struct reader *r, const json_t *string, const char *name, struct buf *to)
{
    buf_clear(to);
    if (!json_is_string(string) || base64_decode(to, bytes_of_json(string)) != 0)
        fail(r, r->start, "\"%s\" is missing or not valid base64", name);
    return buf_bytes(to);
}

static struct bytes member_of(struct reader *r, const json_t *entry, const char *name,
                              const char *base64_name, struct buf *scratch)
{
    const json_t *text = json_object_get(entry, name),
                 *base64 = json_object_get(entry, base64_name);

    if (text == NULL && base64 != NULL)
        return decode(r, base64, base64_name, scratch);
    if (!json_is_string(text) || base64 != NULL)
        fail(r, r->start, "the entry needs one string, either \"%s\" or \"%s\"", name, base64_name);
    return bytes_of_json(text);
}

static bool is_set(const json_t *value)
{
    return json_is_true(value) || json_string_length(value) != 0 || json_number_value(value) != 0;
}

static void take_entry(struct reader *r, bool is_export)
{
    json_auto_t *entry = take_value(r);
    const json_t *lease = json_object_get(entry, "lease"), *value = json_object_get(entry, "value");
    struct key_value kv = {0};

    if (is_export) {
        kv.key = member_of(r, entry, "key", "key_base64", &r->key);
        kv.value = member_of(r, entry, "value", "value_base64", &r->value);
        kv.lease = is_set(lease) || is_set(json_object_get(entry, "ttl"));
    } else {
        kv.key = decode(r, json_object_get(entry, "key"), "key", &r->key);
        kv.value = value != NULL ? decode(r, value, "value", &r->value) : BYTES_EMPTY;
        kv.lease = is_set(lease) && !is_word(lease, "0");
        r->summary.lacks_values =
            value == NULL && (r->summary.key_count == 0 || r->summary.lacks_values);
    }
    if (kv.key.len == 0)
        fail(r, r->start, "the key is empty");
    if (bytes_cmp(buf_bytes(&r->previous_key), kv.key) >= 0)
        r->summary.is_sorted = false;
    buf_clear(&r->previous_key);
    buf_append_bytes(&r->previous_key, kv.key);
    r->summary.key_count++;
    if (r->visit != NULL)
        r->visit(r->user, &kv, r->start.line);
}

static void take_entries(struct reader *r, bool is_export)
{
    if (!take(r, '['))
        fail_expecting(r, "a list of keys");
    if (take(r, ']'))
        return;
    do
        take_entry(r, is_export);
    while (take(r, ','));
    if (!take(r, ']'))
        fail_expecting(r, "',' or ']' after an entry");
}

/* ---- the document ---- */

/* A list of keys is visited, and stands in `members` as null. */
static void take_member(struct reader *r, json_t *members)
{
    json_auto_t *name = peek_token(r) == '"' ? take_value(r) : NULL;
    bool is_list = is_word(name, "keys") || is_word(name, "kvs");

    if (name == NULL)
        fail_expecting(r, "a name in double quotes");
    if (json_object_get(members, json_string_value(name)) != NULL)
        fail(r, r->start, "this name occurs twice");
    if (!take(r, ':'))
        fail_expecting(r, "':'");
    if (is_list)
        take_entries(r, is_word(name, "keys"));
    json_object_set_new(members, json_string_value(name), is_list ? json_null() : take_value(r));
}

static void check_members(struct reader *r, const json_t *members)
{
    const json_t *format = json_object_get(members, "format"),
                 *count = json_object_get(members, "count");
    size_t of_get = (json_object_get(members, "header") != NULL) +
                    (json_object_get(members, "kvs") != NULL) +
                    (json_object_get(members, "more") != NULL) + (count != NULL);

    if (of_get != 0 && of_get == json_object_size(members)) {
        r->summary.has_more = json_is_true(json_object_get(members, "more"));
        r->summary.range_count = json_is_string(count)
                                     ? strtoull(json_string_value(count), NULL, 10)
                                     : (uint64_t)MIN(MAX(json_number_value(count), 0.0), 1e18);
    } else if (is_word(format, EXPORT_FORMAT) && json_object_get(members, "keys") != NULL &&
               json_object_get(members, "kvs") == NULL) {
        r->summary.is_v2 = is_word(json_object_get(members, "api"), "v2");
    } else {
        fail(r, (struct place){1, 1},
             "this is neither an export, which has \"format\": \"" EXPORT_FORMAT "\" and a list "
             "\"keys\", nor the output of get -w json");
    }
}

struct export_summary export_read(const char *path, const char *name, export_visitor visit,
                                  void *user)
{
    struct reader r = {.file = fopen(path, "re"),
                       .name = name,
                       .next = {1, 1},
                       .visit = visit,
                       .user = user,
                       .summary = {.is_sorted = true}};
    json_auto_t *members = json_object();

    if (r.file == NULL)
        ctl_die(CTL_EXIT_ERROR, "cannot open %s: %s", name, strerror(errno));
    refill(&r);
    r.at = r.chunk.len - text_file_skip_mark(buf_bytes(&r.chunk)).len;
    if (peek_token(&r) == EOF)
        fail(&r, r.next, "the file is empty");
    if (!take(&r, '{'))
        fail_expecting(&r, "the JSON of export or of get -w json; CSV and the other output "
                           "formats, such as that of --hex, cannot be imported");
    do
        take_member(&r, members);
    while (take(&r, ','));
    if (!take(&r, '}'))
        fail_expecting(&r, "',' or '}'");
    if (peek_token(&r) != EOF)
        fail_expecting(&r, "the end of the file; import several documents one at a time");
    check_members(&r, members);
    (void)fclose(r.file);
    buf_fini(&r.chunk);
    buf_fini(&r.text);
    buf_fini(&r.key);
    buf_fini(&r.value);
    buf_fini(&r.previous_key);
    return r.summary;
}
