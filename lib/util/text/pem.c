/* See pem.h. */
#include "lib/util/text/pem.h"

#include "lib/util/text/base64.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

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

/* base64_decode would also take the URL alphabet, and missing padding. */
static bool decode(struct buf *der, struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] == '-' || text.data[i] == '_')
            return false;
    return text.len % 4 == 0 && base64_decode(der, text) == 0;
}

/* Whether Go refuses what take_line has dropped between `line` and `after`. It takes a carriage
 * return anywhere among base64, but on a boundary line only before the line feed. */
static bool has_stray_end(struct bytes line, struct bytes after, bool is_boundary)
{
    for (const uint8_t *at = line.data + line.len; at < after.data; at++) {
        bool is_return = *at == '\r' && (!is_boundary || (at + 1 < after.data && at[1] == '\n'));

        if (*at != ' ' && *at != '\t' && *at != '\n' && !is_return)
            return true;
    }
    return false;
}

/* Reads what follows a BEGIN line, and stops before the next one. */
static bool read_body(struct pem_reader *r)
{
    CLEANUP(buf_fini_secret) struct buf text = BUF_INIT;
    bool in_headers = true;

    while (r->rest.len > 0) {
        struct bytes after = r->rest, line = take_line(&after), type;

        if (read_begin(line, &type))
            return false;
        r->rest = after;
        if (read_boundary(line, BYTES_LIT("-----END "), &type)) {
            r->go_skips |= has_stray_end(line, after, true);
            return bytes_eq(type, r->type) && decode(&r->der, buf_bytes(&text));
        }
        in_headers = in_headers && memchr(line.data, ':', line.len) != NULL;
        r->go_skips |= !in_headers && has_stray_end(line, after, false);
        for (size_t i = 0; !in_headers && i < line.len; i++)
            if (line.data[i] != ' ' && line.data[i] != '\t' && line.data[i] != '\r')
                buf_append_secret(&text, &line.data[i], 1);
    }
    return false;
}

bool pem_next(struct pem_reader *r)
{
    while (r->rest.len > 0) {
        struct bytes line = take_line(&r->rest);

        if (!read_begin(line, &r->type))
            continue;
        r->go_skips = line.data[0] != '-' || has_stray_end(line, r->rest, true);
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
    buf_fini_secret(&r->der);
}

/* ---- what is wrong with a file ---- */

static const struct {
    const char *type_suffix, *name;
} kinds[] = {
    [PEM_KIND_CERTIFICATE] = {"CERTIFICATE", "certificate"},
    [PEM_KIND_PRIVATE_KEY] = {"PRIVATE KEY", "private key"},
    [PEM_KIND_PUBLIC_KEY] = {"PUBLIC KEY", "public key"},
    [PEM_KIND_REQUEST] = {"CERTIFICATE REQUEST", "certificate request"},
    [PEM_KIND_CRL] = {"CRL", "revocation list"},
};

static size_t count_of(struct bytes text, const char *part)
{
    size_t count = 0, len = strlen(part);
    const uint8_t *at;

    while (text.len > 0 && (at = memmem(text.data, text.len, part, len)) != NULL) {
        text = bytes_of(at + len, text.len - (size_t)(at + len - text.data));
        count++;
    }
    return count;
}

bool pem_is_binary(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] < '\t')
            return true;
    return false;
}

static bool is_blank(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] > ' ' || text.data[i] < '\t')
            return false;
    return true;
}

static bool ends_within_begin(struct bytes text)
{
    const uint8_t *end = text.len > 0 ? memrchr(text.data, '\n', text.len) : NULL;
    struct bytes last =
        end != NULL ? bytes_of(end + 1, text.len - (size_t)(end + 1 - text.data)) : text;

    return last.len > 0 && bytes_has_prefix(BYTES_LIT("-----BEGIN "), last);
}

bool pem_is_damaged(struct bytes text)
{
    CLEANUP(pem_reader_fini) struct pem_reader pem = {.rest = text};
    size_t intact = 0;

    while (pem_next(&pem))
        intact++;
    return count_of(text, "-----BEGIN ") > intact || count_of(text, "-----END ") > intact ||
           ends_within_begin(text);
}

static bool lacks_line_breaks(struct bytes text)
{
    while (text.len > 0) {
        struct bytes line = take_line(&text);

        if (bytes_has_prefix(line, BYTES_LIT("-----BEGIN ")) && count_of(line, "-----END ") > 0)
            return true;
    }
    return false;
}

/* NULL: the text is a series of intact blocks, or has none. */
static const char *explain_form(struct bytes text)
{
    if (is_blank(text))
        return "the file is empty";
    if (bytes_has_prefix(text, BYTES_LIT("\xff\xfe")) ||
        bytes_has_prefix(text, BYTES_LIT("\xfe\xff")))
        return "the file is in UTF-16; save it as ASCII";
    if (text.data[0] == 0x30 && pem_is_binary(text))
        return "the file is binary, probably DER or PKCS #12; convert it to PEM with openssl";
    if (bytes_has_prefix(text, BYTES_LIT("LS0tLS1CRUdJTi")))
        return "the file is PEM that was encoded again; decode it with base64 -d";
    if (!pem_is_damaged(text))
        return NULL;
    if (lacks_line_breaks(text))
        return "a PEM block in it has lost its line breaks";
    if (count_of(text, " -----BEGIN ") + count_of(text, "\t-----BEGIN ") > 0)
        return "a PEM block in it is indented";
    return "a PEM block in it is cut off or malformed";
}

bool pem_is_of_kind(struct bytes type, enum pem_kind kind)
{
    return strip_suffix(&type, bytes_str(kinds[kind].type_suffix));
}

static char *explain_block(struct bytes type, enum pem_kind wanted)
{
    enum { TYPE_BYTES_SHOWN = 40 };

    if (pem_is_of_kind(type, wanted) && !bytes_has_prefix(type, BYTES_LIT("TRUSTED ")))
        return xasprintf("the %s in it is malformed, or of an unsupported kind",
                         kinds[wanted].name);
    if (pem_is_of_kind(type, PEM_KIND_CERTIFICATE) && wanted == PEM_KIND_PUBLIC_KEY)
        return xstrdup("the certificate in it is malformed");
    for (size_t kind = 0; kind < ARRAY_LEN(kinds); kind++)
        if (kind != wanted && pem_is_of_kind(type, kind))
            return xasprintf("it holds a %s instead", kinds[kind].name);
    return xasprintf("it holds a PEM block of the type \"%.*s\" instead",
                     (int)MIN(type.len, (size_t)TYPE_BYTES_SHOWN), (const char *)type.data);
}

char *pem_explain(struct bytes text, enum pem_kind wanted)
{
    CLEANUP(pem_reader_fini) struct pem_reader pem = {.rest = text};
    const char *form = explain_form(text);
    struct bytes type;

    if (form != NULL)
        return xstrdup(form);
    if (wanted == PEM_KIND_PRIVATE_KEY && count_of(text, "ENCRYPTED") > 0)
        return xstrdup("the private key is encrypted, and nobody is there to type its passphrase: "
                       "openssl pkey -in FILE -out NEWFILE writes it without one");
    if (!pem_next(&pem))
        return xstrdup("the file is not in PEM form");
    type = pem.type;
    while (!pem_is_of_kind(type, wanted) && pem_next(&pem))
        if (pem_is_of_kind(pem.type, wanted))
            type = pem.type;
    return explain_block(type, wanted);
}
