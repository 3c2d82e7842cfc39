/* See s3_target.h. No error quotes a value that it refuses, since that may be a misplaced secret. */
#include "archive/store/s3_target.h"

#include <curl/curl.h>
#include <stdio.h>
#include <stdlib.h>
#include "archive/store/backend.h"
#include "lib/util/text/text.h"
#include "lib/util/text/utf8.h"
#include "lib/util/xmalloc.h"

#define HOST_LABEL "abcdefghijklmnopqrstuvwxyz0123456789-"
#define NAME HOST_LABEL "ABCDEFGHIJKLMNOPQRSTUVWXYZ._"

static bool consists_of(const char *text, const char *set)
{
    return text[strspn(text, set)] == '\0';
}

static bool has_byte_below(const char *text, char limit)
{
    for (; text != NULL && *text != '\0'; text++)
        if ((uint8_t)*text < (uint8_t)limit)
            return true;
    return false;
}

static bool ends_with(const char *text, const char *end)
{
    return strlen(text) >= strlen(end) && strcmp(text + strlen(text) - strlen(end), end) == 0;
}

static int refuse_credentials(const char *what, struct io_error *e)
{
    return io_fail(e, IO_FAILED,
                   "the %s must not contain credentials or parameters; set AWS_ACCESS_KEY_ID and "
                   "AWS_SECRET_ACCESS_KEY",
                   what);
}

/* The prefix is taken literally, as other S3 tools take it. */
static int parse_location(struct s3_target *t, const char *rest, struct io_error *e)
{
    size_t len = strcspn(rest, "/");
    const char *query = strchr(rest, '?');
    CLEANUP(freep) char *path = xasprintf("%s/", rest + len);

    t->bucket = xstrndup(rest, len);
    t->prefix = xstrdup(path + 1);
    if ((!consists_of(t->bucket, NAME) && strchr(rest, '@')) || (query && strchr(query, '=')))
        return refuse_credentials("URL", e);
    if (len == 0 || t->bucket[0] == '.' || !consists_of(t->bucket, NAME))
        return io_fail(e, IO_FAILED,
                       "the URL must be s3://BUCKET/PREFIX; the name of a bucket has only letters, "
                       "digits, dots and dashes, and the server belongs in AWS_ENDPOINT_URL");
    if (strstr(path, "//") || strstr(path, "/./") || strstr(path, "/../") ||
        has_byte_below(path, ' ') || !utf8_valid(bytes_str(path)))
        return io_fail(e, IO_FAILED,
                       "the prefix must be UTF-8 without control characters, and no part of it may "
                       "be empty, \".\" or \"..\"");
    return 0;
}

/* "" if there is none. free() */
static char *url_part(CURLU *url, CURLUPart which)
{
    char *part = NULL, *copy;

    curl_url_get(url, which, &part, CURLU_NO_DEFAULT_PORT);
    copy = xstrdup(part != NULL ? part : "");
    curl_free(part);
    return copy;
}

static int set_address(struct s3_target *t, CURLU *url, const char *style, struct io_error *e)
{
    CLEANUP(freep) char *host = url_part(url, CURLUPART_HOST);
    CLEANUP(freep) char *port = url_part(url, CURLUPART_PORT);
    CLEANUP(freep) char *path = url_part(url, CURLUPART_PATH);
    bool is_address = host[0] == '[' || consists_of(host, "0123456789.");
    bool is_virtual = strcmp(style, "virtual") == 0;

    /* Amazon's certificates do not cover a bucket with dots in its name. */
    if (*style == '\0' || strcmp(style, "auto") == 0)
        is_virtual = (ends_with(host, ".amazonaws.com") || ends_with(host, ".amazonaws.com.cn")) &&
                     consists_of(t->bucket, HOST_LABEL);
    else if (!is_virtual && strcmp(style, "path") != 0)
        return io_fail(e, IO_FAILED, "the addressing style must be path or virtual");
    if (is_virtual && is_address)
        return io_fail(e, IO_FAILED, "virtual addressing needs an endpoint with a host name");
    if (ends_with(path, "/"))
        path[strlen(path) - 1] = '\0';
    t->scheme = url_part(url, CURLUPART_SCHEME);
    t->host = xasprintf("%s%s%s%s%s", is_virtual ? t->bucket : "", is_virtual ? "." : "", host,
                        *port != '\0' ? ":" : "", port);
    t->path = is_virtual ? TAKE(path) : xasprintf("%s/%s", path, t->bucket);
    t->is_loopback = strcmp(host, "localhost") == 0 || ends_with(host, ".localhost") ||
                     strcmp(host, "[::1]") == 0 || (is_address && starts_with(host, "127."));
    return 0;
}

static int parse_endpoint(struct s3_target *t, const struct store_options *o, struct io_error *e)
{
    CLEANUP(freep)
    char *endpoint = store_is_given(o->endpoint)
                         ? xstrdup(o->endpoint)
                         : xasprintf("https://s3.%s.amazonaws.com%s", t->region,
                                     starts_with(t->region, "cn-") ? ".cn" : "");
    CURLU *url;
    int r;

    if (strpbrk(endpoint, "@?#") != NULL)
        return refuse_credentials("endpoint", e);
    url = curl_url();
    if ((starts_with(endpoint, "https://") || starts_with(endpoint, "http://")) &&
        curl_url_set(url, CURLUPART_URL, endpoint, 0) == CURLUE_OK)
        r = set_address(t, url, o->addressing != NULL ? o->addressing : "", e);
    else
        r = io_fail(e, IO_FAILED, "the endpoint must be https://HOST[:PORT] or http://HOST[:PORT]");
    curl_url_cleanup(url);
    return r;
}

int s3_target_init(struct s3_target *t, const char *location, const struct store_options *o,
                   struct io_error *e)
{
    if (parse_location(t, location + strlen("s3://"), e) < 0)
        return -1;
    t->region = xstrdup(store_is_given(o->region) ? o->region : "us-east-1");
    if (!consists_of(t->region, NAME))
        return io_fail(e, IO_FAILED, "the region must be a name such as us-east-1");
    if (parse_endpoint(t, o, e) < 0)
        return -1;
    if (!store_is_given(o->access_key_id) || !store_is_given(o->secret_access_key))
        return io_fail(e, IO_DENIED,
                       "no credentials for %s; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
                       location);
    if (has_byte_below(o->access_key_id, '!') || has_byte_below(o->secret_access_key, ' ') ||
        has_byte_below(o->session_token, '!'))
        return io_fail(e, IO_DENIED, "the credentials contain a space or a line break");
    t->access_key_id = xstrdup(o->access_key_id);
    t->secret_access_key = xstrdup(o->secret_access_key);
    t->session_token = store_is_given(o->session_token) ? xstrdup(o->session_token) : NULL;
    return 0;
}

void s3_target_fini(struct s3_target *t)
{
    char *texts[] = {t->bucket, t->prefix,        t->region,        t->scheme,           t->host,
                     t->path,   t->access_key_id, t->session_token, t->secret_access_key};

    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        if (texts[i] != NULL)
            explicit_bzero(texts[i], strlen(texts[i]));
        free(texts[i]);
    }
}

/* Leaves a NUL after the end. */
static void append_encoded(struct buf *to, const char *text, bool keep_slashes)
{
    for (; *text != '\0'; text++) {
        if (strchr(NAME "~", *text) != NULL || (keep_slashes && *text == '/'))
            buf_append_u8(to, (uint8_t)*text);
        else
            buf_appendf(to, "%%%02X", (uint8_t)*text);
    }
    *buf_reserve(to, 1) = '\0';
}

void s3_query_add(struct buf *query, const char *name, const char *value)
{
    buf_appendf(query, "%s%s=", query->len != 0 ? "&" : "", name);
    append_encoded(query, value, false);
}

char *s3_target_path(const struct s3_target *t, const char *key)
{
    struct buf path = BUF_INIT;

    buf_appendf(&path, "%s%s", t->path, key != NULL || *t->path == '\0' ? "/" : "");
    append_encoded(&path, key != NULL ? key : "", true);
    return (char *)path.data;
}

struct hex {
    char text[2 * SHA256_BYTES + 1];
};

static struct hex hex_of(const uint8_t digest[SHA256_BYTES])
{
    struct hex hex;

    for (size_t i = 0; i < SHA256_BYTES; i++)
        snprintf(hex.text + 2 * i, 3, "%02x", digest[i]);
    return hex;
}

static struct hex hash_of(struct bytes data)
{
    uint8_t digest[SHA256_BYTES];

    sha256_of(data, digest);
    return hex_of(digest);
}

/* The key is derived by one HMAC for each part of the scope; the last one signs. */
static struct hex signature_of(const struct s3_target *t, const char *day, struct bytes text)
{
    const struct bytes steps[] = {bytes_str(day), bytes_str(t->region), BYTES_LIT("s3"),
                                  BYTES_LIT("aws4_request"), text};
    CLEANUP(buf_fini_secret) struct buf key = BUF_INIT;
    uint8_t digest[SHA256_BYTES];

    buf_append_secret(&key, "AWS4", 4);
    buf_append_secret(&key, t->secret_access_key, strlen(t->secret_access_key));
    for (size_t i = 0; i < ARRAY_LEN(steps); i++) {
        sha256_hmac(buf_bytes(&key), steps[i], digest);
        buf_wipe(&key);
        buf_append_secret(&key, digest, sizeof(digest));
    }
    return hex_of(digest);
}

void s3_target_sign(const struct s3_target *t, const struct s3_signing *r, struct buf *headers)
{
    CLEANUP(buf_fini_secret) struct buf canonical = BUF_INIT;
    CLEANUP(buf_fini) struct buf names = BUF_INIT, text = BUF_INIT;
    CLEANUP(freep) char *scope = NULL;
    struct hex payload = hash_of(r->body), request, signature;
    char stamp[32], day[16];
    const char *const fields[][2] = {{"content-md5", r->content_md5},
                                     {"content-type", r->content_type},
                                     {"host", t->host},
                                     {"x-amz-content-sha256", payload.text},
                                     {"x-amz-date", stamp},
                                     {"x-amz-security-token", t->session_token}};
    struct tm tm = {0};

    gmtime_r(&r->time, &tm);
    strftime(stamp, sizeof(stamp), "%Y%m%dT%H%M%SZ", &tm);
    strftime(day, sizeof(day), "%Y%m%d", &tm);
    scope = xasprintf("%s/%s/s3/aws4_request", day, t->region);
    buf_appendf(&canonical, "%s\n%s\n%s\n", r->method, r->path, r->query);
    for (size_t i = 0; i < ARRAY_LEN(fields); i++) {
        if (fields[i][1] == NULL)
            continue;
        buf_appendf(&canonical, "%s:%s\n", fields[i][0], fields[i][1]);
        buf_appendf(&names, "%s%s", names.len != 0 ? ";" : "", fields[i][0]);
        buf_appendf(headers, "%s: %s%c", fields[i][0], fields[i][1], '\0');
    }
    buf_appendf(&canonical, "\n%.*s\n%s", (int)names.len, names.data, payload.text);
    request = hash_of(buf_bytes(&canonical));
    buf_appendf(&text, "AWS4-HMAC-SHA256\n%s\n%s\n%s", stamp, scope, request.text);
    signature = signature_of(t, day, buf_bytes(&text));
    buf_appendf(
        headers,
        "Authorization: AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%.*s, Signature=%s%c",
        t->access_key_id, scope, (int)names.len, names.data, signature.text, '\0');
}
