/* See keys.h. */
#include "lib/stream/keys.h"

#include <ctype.h>
#include "lib/util/text/pasted.h"
#include "lib/util/text/text.h"

#define ALNUM "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
#define BASE64 ALNUM "+/="
#define BECH32 "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
#define BLANKS " \t"
#define SEPARATORS BLANKS ",;:|\"'`[]>-"
#define AGE_SECRET "AGE-SECRET-KEY-1"
#define PEM_TAIL "PRIVATE KEY-----"

enum {
    AGE_SECRET_CHARS = 74,
    WORD_CHARS_MAX = 20, /* More of an encoding's characters after a key's prefix are no comment. */
    RUN_CHARS_MAX = 50,  /* The same without a prefix. */
};

static bool starts_like(const char *text, const char *start)
{
    return strncasecmp(text, start, strlen(start)) == 0;
}

bool keys_has_private(const char *text)
{
    return strcasestr(text, "AGE-SECRET-KEY-") != NULL || strstr(text, "PRIVATE KEY") != NULL ||
           strstr(text, "AGE-PLUGIN-") != NULL;
}

/* ---- public keys ---- */

/* Where the base64 of a supported SSH key at `text` begins, or NULL. */
static const char *ssh_data(const char *text)
{
    if (!starts_with(text, "ssh-ed25519") && !starts_with(text, "ssh-rsa"))
        return NULL;
    text += strspn(text, ALNUM "-");
    text += strspn(text, BLANKS);
    return starts_with(text, "AAAA") ? text : NULL;
}

/* The end of a comment: where anything that looks like a key begins, even a damaged or unsupported one. */
static const char *find_key(const char *text)
{
    while (*text != '\0' && ssh_data(text) == NULL && strspn(text, BECH32) <= RUN_CHARS_MAX &&
           !((starts_like(text, "age1") || starts_with(text, "AAAA")) &&
             strspn(text, BASE64) > WORD_CHARS_MAX))
        text++;
    return text;
}

/* Keeps the comment, by which people tell their keys apart. Returns the rest, or NULL. */
static const char *take_ssh(const char *text, struct buf *ret)
{
    const char *data = ssh_data(text), *comment = data + strspn(data, BASE64);
    const char *next = find_key(comment), *end = isblank((uint8_t)*comment) ? next : comment;

    /* A key after a "#" may be meant, or be withdrawn. */
    if (*next != '\0' && memchr(comment, '#', (size_t)(next - comment)) != NULL)
        return NULL;
    while (end > comment && strchr(*next != '\0' ? SEPARATORS : BLANKS ",", end[-1]) != NULL)
        end--;
    buf_appendf(ret, "%.*s %.*s%c", (int)strcspn(text, BLANKS), text, (int)(end - data), data,
                '\0');
    return end;
}

static bool split_line(const char *at, struct buf *ret)
{
    at += strspn(at, BLANKS);
    if (starts_like(at, "# public key: age1")) /* as in age-keygen's file */
        at++;
    else if (*at == '#')
        return true;
    while (at != NULL && *(at += strspn(at, SEPARATORS)) != '\0') {
        if (starts_like(at, "public key:")) {
            at += strlen("public key:");
        } else if (starts_with(at, "\\n")) {
            at += strlen("\\n");
        } else if (starts_with(at, "age1")) {
            size_t len = strspn(at, ALNUM "-");

            buf_appendf(ret, "%.*s%c", (int)len, at, '\0');
            at += len;
        } else if (ssh_data(at) != NULL) {
            at = take_ssh(at, ret);
        } else {
            return *at == '#' && *find_key(at) == '\0';
        }
    }
    return at != NULL;
}

int keys_split_public(const char *text, struct buf *ret, struct io_error *e)
{
    CLEANUP(buf_fini_secret) struct buf clean = BUF_INIT;
    char *rest = pasted_clean(bytes_str(text), &clean), *line;
    size_t before = ret->len;

    if (keys_has_private(rest))
        return io_fail(e, IO_FAILED, "This is a private key, which must stay off the cluster");
    for (size_t number = 1; (line = strsep(&rest, "\n")) != NULL; number++)
        if (!split_line(line, ret)) {
            ret->len = before;
            return io_fail(
                e, IO_FAILED,
                "Line %zu has something other than whole keys of age, ssh-ed25519 or ssh-rsa",
                number);
        }
    return ret->len > before ? 0 : io_fail(e, IO_FAILED, "This has no key outside of comments");
}

/* ---- private keys ---- */

/* Skips what wrapping, a mail's quoting or JSON has put into a key. */
static const char *skip_breaks(const char *at)
{
    for (;; at += strlen("\\n")) {
        at += strspn(at, BLANKS "\n>");
        if (!starts_with(at, "\\n") && !starts_with(at, "\\r"))
            return at;
    }
}

static const char *take_age(const char *at, struct buf *ret)
{
    bool has_known_length = starts_like(at, AGE_SECRET);

    while (isalnum((uint8_t)*at) || (*at != '\0' && strchr("-_.+", *at) != NULL)) {
        buf_append_secret(ret, &(char){(char)toupper((uint8_t)*at++)}, 1);
        if (has_known_length && ret->len == AGE_SECRET_CHARS)
            break;
        if (has_known_length && !starts_like(skip_breaks(at), AGE_SECRET))
            at = skip_breaks(at);
    }
    return at;
}

/* The length of a line such as "-----BEGIN OPENSSH PRIVATE KEY-----" at `at`, or 0. */
static size_t pem_line_len(const char *at, const char *start)
{
    const char *tail =
        starts_with(at, start) ? memmem(at, strnlen(at, 48), PEM_TAIL, strlen(PEM_TAIL)) : NULL;

    return tail != NULL ? (size_t)(tail - at) + strlen(PEM_TAIL) : 0;
}

static const char *take_pem(const char *at, struct buf *ret)
{
    size_t len = pem_line_len(at, "-----BEGIN ");

    for (; len > 0; len = strspn(at, BASE64)) {
        buf_append_secret(ret, at, len);
        buf_append_secret(ret, "\n", 1);
        at = skip_breaks(at + len);
    }
    len = pem_line_len(at, "-----END ");
    buf_append_secret(ret, at, len);
    return at + len;
}

bool keys_next_private(struct key_scan *s, struct buf *ret)
{
    buf_wipe(ret);
    while (*s->at != '\0' && ret->len == 0) {
        const char *end = s->at + 1;

        s->key_line = s->line;
        s->is_commented = s->in_comment;
        if (pem_line_len(s->at, "-----BEGIN ") > 0)
            end = take_pem(s->at, ret);
        else if (starts_like(s->at, AGE_SECRET) ||
                 (starts_with(s->at, "AGE-PLUGIN-") && !s->in_comment) ||
                 starts_with(s->at, "-KEY-1") || starts_with(s->at, PEM_TAIL))
            end = take_age(s->at, ret);
        for (; s->at < end; s->at++) {
            s->line += *s->at == '\n';
            s->in_comment = *s->at == '#' || (s->in_comment && *s->at != '\n');
        }
    }
    if (ret->len > 0)
        buf_append_secret(ret, "\n", 1);
    return ret->len > 0;
}
