/* See pem.h. */
#include "lib/util/pem.h"

#include "lib/util/base64.h"
#include "lib/util/macros.h"

static bool strip_prefix(struct bytes *text, struct bytes prefix)
{
    if (!bytes_has_prefix(*text, prefix))
        return false;
    *text = bytes_of(text->data + prefix.len, text->len - prefix.len);
    return true;
}

static bool strip_suffix(struct bytes *text, struct bytes suffix)
{
    if (text->len < suffix.len ||
        !bytes_eq(bytes_of(text->data + text->len - suffix.len, suffix.len), suffix))
        return false;
    text->len -= suffix.len;
    return true;
}

static struct bytes take_line(struct bytes *rest)
{
    const uint8_t *end = memchr(rest->data, '\n', rest->len);
    struct bytes line =
        bytes_of(rest->data, end != NULL ? (size_t)(end + 1 - rest->data) : rest->len);

    *rest = bytes_of(rest->data + line.len, rest->len - line.len);
    while (line.len > 0 && (line.data[line.len - 1] <= ' ' || line.data[line.len - 1] >= 0x80))
        line.len--;
    return line;
}

/* False: it is no such line. */
static bool read_boundary(struct bytes line, struct bytes opening, struct bytes *ret_type)
{
    if (!strip_prefix(&line, opening) || !strip_suffix(&line, BYTES_LIT("-----")))
        return false;
    *ret_type = line;
    return true;
}

static bool read_begin(struct bytes line, struct bytes *ret_type)
{
    strip_prefix(&line, BYTES_LIT("\xef\xbb\xbf"));
    return read_boundary(line, BYTES_LIT("-----BEGIN "), ret_type);
}

static void secret_fini(struct buf *b)
{
    buf_wipe(b);
    buf_fini(b);
}

/* base64_decode would also take the URL alphabet, and missing padding. */
static bool decode(struct buf *der, struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] == '-' || text.data[i] == '_')
            return false;
    return text.len % 4 == 0 && base64_decode(der, text) == 0;
}

/* Reads what follows a BEGIN line, and stops before the next one. */
static bool read_body(struct pem_reader *r)
{
    CLEANUP(secret_fini) struct buf text = BUF_INIT;
    bool in_headers = true;

    while (r->rest.len > 0) {
        struct bytes after = r->rest, line = take_line(&after), type;

        if (read_begin(line, &type))
            return false;
        r->rest = after;
        if (read_boundary(line, BYTES_LIT("-----END "), &type))
            return bytes_eq(type, r->type) && decode(&r->der, buf_bytes(&text));
        in_headers = in_headers && memchr(line.data, ':', line.len) != NULL;
        for (size_t i = 0; !in_headers && i < line.len; i++)
            if (line.data[i] != ' ' && line.data[i] != '\t' && line.data[i] != '\r')
                buf_append_secret(&text, &line.data[i], 1);
    }
    return false;
}

bool pem_next(struct pem_reader *r)
{
    while (r->rest.len > 0) {
        if (!read_begin(take_line(&r->rest), &r->type))
            continue;
        buf_wipe(&r->der);
        if (read_body(r))
            return true;
        r->skipped++;
    }
    return false;
}

bool pem_next_private_key(struct pem_reader *r)
{
    while (pem_next(r)) {
        struct bytes type = r->type;

        if (bytes_eq(type, BYTES_LIT("PRIVATE KEY")) ||
            strip_suffix(&type, BYTES_LIT(" PRIVATE KEY")))
            return true;
    }
    return false;
}

void pem_reader_fini(struct pem_reader *r)
{
    secret_fini(&r->der);
}
