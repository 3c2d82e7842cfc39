/* See record.h. It runs for each write, so it uses neither printf nor a JSON library. */
#include "lib/audit/record.h"

#include "lib/util/text/digits.h"
#include "lib/util/text/utf8.h"

enum { SUMMARY_KEYS_MAX = 4 };

/* ---- text ---- */

/* C1 controls, and characters that break a line, reorder text or cannot be seen. */
static bool is_misleading(const uint8_t *p, size_t len)
{
    uint32_t c = p[0] & (0x7fU >> len);

    for (size_t i = 1; i < len; i++)
        c = c << 6 | (p[i] & 0x3fU);
    return c < 0xa0 || c == 0x61c || (c >= 0x200b && c <= 0x200f) || (c >= 0x2028 && c <= 0x202e) ||
           (c >= 0x2060 && c <= 0x2069) || c == 0xfeff;
}

struct writer {
    struct buf *out;
    bool is_json;
};

static uint8_t *store_backslash(const struct writer *w, uint8_t *to)
{
    if (w->is_json)
        *to++ = '\\';
    *to++ = '\\';
    return to;
}

/* The \xNN escapes are part of the string's value. JSON's own would not do: they cannot express a
 * byte that is not UTF-8, and `jq -r` would hand control characters to the terminal. */
static void put_string(const struct writer *w, struct bytes text)
{
    uint8_t *start = buf_reserve(w->out, 2 + text.len * strlen("\\\\xNN")), *to = start;

    *to++ = '"';
    for (size_t i = 0, len; i < text.len; i += len) {
        uint8_t c = text.data[i];

        len = c < 0x80 ? 1 : utf8_len(bytes_of(text.data + i, text.len - i));
        if (c == '\\') {
            to = store_backslash(w, store_backslash(w, to));
        } else if (c >= ' ' && c <= '~') {
            if (c == '"')
                *to++ = '\\';
            *to++ = c;
        } else if (len > 1 && !is_misleading(text.data + i, len)) {
            to = mempcpy(to, text.data + i, len);
        } else {
            len = 1;
            to = store_backslash(w, to);
            *to++ = 'x';
            *to++ = (uint8_t) "0123456789abcdef"[c >> 4];
            *to++ = (uint8_t) "0123456789abcdef"[c & 15];
        }
    }
    *to++ = '"';
    w->out->len += (size_t)(to - start);
}

/* ---- fields ---- */

static inline void put(const struct writer *w, const char *text)
{
    buf_append(w->out, text, strlen(text));
}

static inline void put_name(const struct writer *w, const char *name, const char *suffix)
{
    put(w, w->is_json ? ",\"" : " ");
    put(w, name);
    put(w, suffix);
    put(w, w->is_json ? "\":" : "=");
}

static inline void put_text(const struct writer *w, const char *name, struct bytes text)
{
    put_name(w, name, "");
    put_string(w, bytes_of(text.data, MIN(text.len, (size_t)AUDIT_TEXT_BYTES_MAX)));
    if (text.len > AUDIT_TEXT_BYTES_MAX) {
        put_name(w, name, "_bytes");
        digits_append(w->out, text.len, 10);
    }
}

static inline void put_text_if_any(const struct writer *w, const char *name, struct bytes text)
{
    if (text.len != 0)
        put_text(w, name, text);
}

/* A constant of the program, which needs no escapes. */
static inline void put_word(const struct writer *w, const char *name, const char *word)
{
    if (word == NULL)
        return;
    put_name(w, name, "");
    put(w, "\"");
    put(w, word);
    put(w, "\"");
}

static inline void put_flag(const struct writer *w, const char *name, bool is_set)
{
    if (!is_set)
        return;
    put_name(w, name, "");
    put(w, "true");
}

static inline void put_number(const struct writer *w, const char *name, uint64_t number)
{
    put_name(w, name, "");
    digits_append(w->out, number, 10);
}

/* In hexadecimal, as conclavectl shows it. A JSON number would lose its last digits in jq. */
static void put_id(const struct writer *w, const char *name, uint64_t id)
{
    if (id == 0)
        return;
    put_name(w, name, "");
    put(w, "\"");
    digits_append(w->out, id, 16);
    put(w, "\"");
}

/* ---- records ---- */

void audit_span_add(struct audit_span *span, const struct request_key *key)
{
    struct bytes to = key->range_end.len != 0 ? key->range_end : key->key, no_end = BYTES_LIT("\0");

    if (span->from.len == 0 || bytes_cmp(key->key, span->from) < 0)
        span->from = key->key;
    if (!bytes_eq(span->to, no_end) && (bytes_eq(to, no_end) || bytes_cmp(to, span->to) > 0))
        span->to = to;
}

static void put_key(const struct writer *w, const struct audit_key *key)
{
    static const char *const ops[] = {[REQUEST_KEY_READ] = "read",
                                      [REQUEST_KEY_PUT] = "put",
                                      [REQUEST_KEY_DELETE] = "delete",
                                      [REQUEST_KEY_LOCK] = "lock"};

    put(w, w->is_json ? "{\"op\":\"" : " op=\"");
    put(w, ops[key->named.use]);
    put(w, "\"");
    put_text(w, "key", key->named.key);
    put_text_if_any(w, "range_end", key->named.range_end);
    put_flag(w, "recursive", key->is_recursive);
    put_id(w, "lease", (uint64_t)key->named.lease);
    put_flag(w, "ignore_lease", key->named.keeps_lease);
    if (key->has_deleted)
        put_number(w, "deleted", key->deleted);
    put(w, w->is_json ? "}" : "");
}

static void put_keys(const struct writer *w, const struct audit_record *r, size_t line_start)
{
    size_t count = MIN(r->key_count, (size_t)(w->is_json ? AUDIT_KEYS_MAX : SUMMARY_KEYS_MAX)), i;
    struct audit_span omitted = r->omitted;

    for (i = 0; i < count && w->out->len - line_start < AUDIT_LINE_BYTES; i++) {
        if (w->is_json)
            put(w, i == 0 ? ",\"keys\":[" : ",");
        put_key(w, &r->keys[i]);
    }
    if (w->is_json && i > 0)
        put(w, "]");
    if (i < r->key_count + r->omitted_count)
        put_number(w, "keys_omitted", r->key_count + r->omitted_count - i);
    if (!w->is_json)
        return;
    for (; i < count; i++)
        audit_span_add(&omitted, &r->keys[i].named);
    put_text_if_any(w, "omitted_from", omitted.from);
    put_text_if_any(w, "omitted_to", omitted.to);
}

static void put_record(const struct writer *w, const struct audit_record *r, size_t line_start)
{
    static const char *const results[] = {[AUDIT_OK] = "ok",
                                          [AUDIT_FAILED] = "failed",
                                          [AUDIT_DENIED] = "denied",
                                          [AUDIT_UNKNOWN] = "unknown"};

    put_text(w, "user", r->user);
    put_text_if_any(w, "certificate", r->certificate);
    put_text(w, "client", r->client);
    put_text_if_any(w, "proxy", r->proxy);
    put_word(w, "protocol", r->protocol);
    put_flag(w, "console", r->is_console);
    put_word(w, "method", r->method);
    put_word(w, "route", r->route);
    put_word(w, "action", r->action);
    put_text_if_any(w, "target_user", r->target_user);
    put_text_if_any(w, "target_role", r->target_role);
    put_text_if_any(w, "change", r->change);
    put_word(w, "permission", r->permission);
    put_text_if_any(w, "permission_key", r->permission_key);
    put_text_if_any(w, "permission_range_end", r->permission_end);
    put_id(w, "member", r->member);
    put_text_if_any(w, "peer_url", r->peer_url);
    put_id(w, "lease", (uint64_t)r->lease);
    if (r->compact_revision != 0)
        put_number(w, "compact_revision", r->compact_revision);
    put_keys(w, r, line_start);
    if (r->has_ended_keys)
        put_number(w, "deleted", r->key_count + r->omitted_count);
    if (r->revision != 0)
        put_number(w, "revision", r->revision);
    put_word(w, "result", results[r->result]);
    if (r->error != NULL)
        put_text(w, "error", bytes_str(r->error));
    if (r->status != 0)
        put_number(w, "status", (uint64_t)r->status);
}

static void begin_line(const struct writer *w, struct audit_stamp *stamp, struct timespec now,
                       const char *kind)
{
    char fraction[] = "000000Z\"";
    struct tm tm;

    if (now.tv_sec != stamp->second || stamp->text[0] == '\0') {
        stamp->second = now.tv_sec;
        strftime(stamp->text, sizeof(stamp->text), "%Y-%m-%dT%H:%M:%S.",
                 gmtime_r(&now.tv_sec, &tm));
    }
    for (long us = now.tv_nsec / 1000, at = 5; us != 0; us /= 10)
        fraction[at--] = (char)('0' + us % 10);
    put(w, "{\"time\":\"");
    put(w, stamp->text);
    put(w, fraction);
    put_text(w, "server", bytes_str(stamp->server));
    put_word(w, "kind", kind);
}

void audit_put_line(struct buf *out, struct audit_stamp *stamp, struct timespec now,
                    const struct audit_record *record)
{
    static const char *const kinds[] = {[AUDIT_READ] = "read",
                                        [AUDIT_WRITE] = "write",
                                        [AUDIT_ADMIN] = "admin",
                                        [AUDIT_LOGIN] = "login",
                                        [AUDIT_EXPIRY] = "expiry"};
    const struct writer w = {.out = out, .is_json = true};
    size_t start = out->len;

    begin_line(&w, stamp, now, kinds[record->kind]);
    put_record(&w, record, start);
    put(&w, "}\n");
}

void audit_put_mark(struct buf *out, struct audit_stamp *stamp, struct timespec now,
                    const char *kind, const char *field, uint64_t number)
{
    const struct writer w = {.out = out, .is_json = true};

    begin_line(&w, stamp, now, kind);
    put_number(&w, field, number);
    put(&w, "}\n");
}

void audit_put_summary(struct buf *out, const struct audit_record *record)
{
    put_record(&(struct writer){.out = out}, record, out->len);
}
