/*
 * See h2_encoder.h. Entries are never evicted one by one: a full table is emptied by two size updates
 * (RFC 7541 section 4.2) and fills again. The static table and Huffman codes would save bytes only in
 * fields that are sent once, so neither is used.
 */
#include "lib/http/h2_encoder.h"

#include <string.h>
#include <strings.h>
#include "lib/util/macros.h"

enum {
    STATIC_ENTRIES = 61,
    VALUES_MAX = 4, /* of one name, in a table that is never emptied */
    INDEXED = 0x80,
    LITERAL_INDEXED = 0x40,
    SIZE_UPDATE = 0x20,
    LITERAL_NEVER_INDEXED = 0x10,
};

/* RFC 7541 section 5.1. */
static inline void put_integer(struct buf *out, uint8_t flags, unsigned int bits, size_t n)
{
    size_t prefix_max = (1u << bits) - 1;

    if (n < prefix_max) {
        buf_append_u8(out, (uint8_t)(flags | n));
        return;
    }
    buf_append_u8(out, (uint8_t)(flags | prefix_max));
    for (n -= prefix_max; n >= 0x80; n >>= 7)
        buf_append_u8(out, (uint8_t)(n | 0x80));
    buf_append_u8(out, (uint8_t)n);
}

static void put_string(struct buf *out, struct bytes text)
{
    put_integer(out, 0, 7, text.len);
    buf_append_bytes(out, text);
}

static size_t table_limit(const struct h2_encoder *e)
{
    return H2_ENCODER_TABLE_BYTES - e->table_bytes_less;
}

void h2_encoder_set_table_limit(struct h2_encoder *e, uint32_t bytes)
{
    size_t less = H2_ENCODER_TABLE_BYTES - MIN(bytes, (uint32_t)H2_ENCODER_TABLE_BYTES);

    e->must_reset = e->must_reset || less != e->table_bytes_less;
    e->table_bytes_less = less;
}

void h2_encoder_begin(struct h2_encoder *e, bool is_trailers, struct buf *out)
{
    e->position = is_trailers ? H2_ENCODER_HINTS - 2 : 0;
    if (!e->must_reset)
        return;
    put_integer(out, SIZE_UPDATE, 5, 0);
    if (table_limit(e) != 0)
        put_integer(out, SIZE_UPDATE, 5, table_limit(e));
    e->table_bytes = e->text_len = e->entry_count = 0;
    e->must_reset = false;
}

/* Fields are short, so a call of memcmp would cost more than the comparison. */
static inline bool is_same(const uint8_t *a, const uint8_t *b, size_t len)
{
    uint64_t x, y, differs = 0;

    if (len < sizeof(x)) {
        for (size_t i = 0; i < len; i++)
            differs |= a[i] ^ b[i];
        return differs == 0;
    }
    for (size_t at = 0; at < len && differs == 0; at += sizeof(x)) {
        memcpy(&x, a + MIN(at, len - sizeof(x)), sizeof(x));
        memcpy(&y, b + MIN(at, len - sizeof(x)), sizeof(x));
        differs = x ^ y;
    }
    return differs == 0;
}

static inline bool is_entry(const struct h2_encoder *e, size_t i, const struct http_header *field)
{
    const struct h2_encoder_entry *entry = &e->entries[i];
    const uint8_t *name = e->text + entry->at;

    return entry->name_len == field->name.len && entry->value_len == field->value.len &&
           is_same(name + entry->name_len, field->value.data, field->value.len) &&
           is_same(name, field->name.data, field->name.len);
}

static bool has_password(const struct http_header *field)
{
    static const char scheme[] = "Basic ";

    return bytes_eq(field->name, BYTES_LIT("authorization")) ||
           (field->value.len >= strlen(scheme) &&
            strncasecmp((const char *)field->value.data, scheme, strlen(scheme)) == 0);
}

/* A timeout differs in each request, and a password must not stay in the table. */
static bool is_worth_an_entry(const struct h2_encoder *e, const struct http_header *field)
{
    return field->name.len + field->value.len + H2_ENCODER_ENTRY_OVERHEAD <= table_limit(e) / 2 &&
           !bytes_eq(field->name, BYTES_LIT("grpc-timeout")) && !has_password(field);
}

static size_t count_values(const struct h2_encoder *e, struct bytes name)
{
    size_t count = 0;

    for (size_t i = 0; i < e->entry_count; i++)
        count += bytes_eq(bytes_of(e->text + e->entries[i].at, e->entries[i].name_len), name);
    return count;
}

static bool add_entry(struct h2_encoder *e, const struct http_header *field)
{
    size_t len = field->name.len + field->value.len;

    if (e->keeps_entries && count_values(e, field->name) >= VALUES_MAX)
        return false;
    if (e->table_bytes + len + H2_ENCODER_ENTRY_OVERHEAD > table_limit(e)) {
        e->must_reset = !e->keeps_entries;
        return false;
    }
    e->entries[e->entry_count++] = (struct h2_encoder_entry){
        (uint16_t)e->text_len, (uint16_t)field->name.len, (uint16_t)field->value.len};
    if (field->name.len != 0)
        memcpy(e->text + e->text_len, field->name.data, field->name.len);
    if (field->value.len != 0)
        memcpy(e->text + e->text_len + field->name.len, field->value.data, field->value.len);
    e->text_len += len;
    e->table_bytes += len + H2_ENCODER_ENTRY_OVERHEAD;
    return true;
}

static void put_field(struct h2_encoder *e, const struct http_header *field, struct buf *out)
{
    uint8_t *hint = &e->hints[e->position++ % H2_ENCODER_HINTS];
    bool is_indexable = true;
    size_t i = *hint;

    if (i >= e->entry_count || !is_entry(e, i, field)) {
        is_indexable = is_worth_an_entry(e, field);
        i = is_indexable ? 0 : e->entry_count;
        while (i < e->entry_count && !is_entry(e, i, field))
            i++;
        *hint = (uint8_t)i;
    }
    if (i < e->entry_count) {
        put_integer(out, INDEXED, 7, STATIC_ENTRIES + e->entry_count - i);
        return;
    }
    buf_append_u8(out,
                  is_indexable && add_entry(e, field) ? LITERAL_INDEXED : LITERAL_NEVER_INDEXED);
    put_string(out, field->name);
    put_string(out, field->value);
}

void h2_encoder_put(struct h2_encoder *e, const struct http_header *fields, size_t count,
                    struct buf *out)
{
    for (size_t i = 0; i < count; i++)
        put_field(e, &fields[i], out);
}
