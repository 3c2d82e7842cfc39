/* See s3_client.h. One handle serves all requests, so that its connection is reused. */
#include "archive/store/s3_client.h"

#include <curl/curl.h>
#include <errno.h>
#include <fcntl.h>
#include <openssl/evp.h>
#include <openssl/x509_vfy.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include "archive/store/backend.h"
#include "archive/store/outage.h"
#include "archive/store/xml.h"
#include "lib/util/clock.h"
#include "lib/util/text/mask.h"
#include "lib/util/xmalloc.h"

enum {
    ATTEMPTS = 6,
    STALL_S = 20,
    STALLS_MAX = 2, /* of one request, so that a hung server is reported within a minute */
    PROGRESS_BYTES = 1024,
    BACKOFF_MS = 200,
    BACKOFF_MS_MAX = 10000,
    RETRY_AFTER_S_MAX = 300,
    LAST_WORD_MS = 5000,
    CANCELLED_LAST_WORD_MS = 1000,
    SKEW_S = 60, /* Servers tolerate 5 to 15 minutes. */
};

struct s3_client {
    const struct s3_target *target;
    const atomic_bool *cancel;
    unsigned int attempts, stall_s;
    bool awaits_outages;
    CURL *curl;
    char error[CURL_ERROR_SIZE];
    /* Once the server has refused our time, requests are dated by its clock. That is kept relative
     * to the boot time, so a later step of the host's clock does not matter. */
    bool uses_server_clock;
    time_t server_boot_time;
    bool has_seen_versions;

    /* the current attempt */
    const struct s3_request *request;
    time_t signed_time;
    curl_off_t moved_bytes;
    uint64_t moved_ms;
    bool has_stalled, has_response;
};

static time_t uptime_s(void)
{
    return (time_t)(clock_ns(CLOCK_BOOTTIME) / 1000000000);
}

static bool is_cancelled(const struct s3_client *c)
{
    return c->cancel != NULL && atomic_load(c->cancel);
}

static size_t on_body(char *data, size_t size, size_t count, void *user)
{
    struct buf *body = user;

    if (body->len + size * count > S3_BODY_BYTES_MAX)
        return 0;
    buf_append(body, data, size * count);
    return size * count;
}

/* libcurl calls this at least once a second. */
static int on_progress(void *user, curl_off_t down_total, curl_off_t down, curl_off_t up_total,
                       curl_off_t up)
{
    struct s3_client *c = user;
    bool is_slow = c->request->is_slow;
    uint64_t now_ms = clock_monotonic_ms();

    (void)down_total;
    (void)up_total;
    if (llabs(down + up - c->moved_bytes) >= (is_slow ? 1 : PROGRESS_BYTES)) {
        c->moved_bytes = down + up;
        c->moved_ms = now_ms;
    }
    c->has_stalled = now_ms - c->moved_ms >= (uint64_t)c->stall_s * (is_slow ? 3000 : 1000);
    return c->has_stalled || (is_cancelled(c) && !c->request->is_last_word);
}

static int on_socket(void *user, curl_socket_t fd, curlsocktype purpose)
{
    (void)user;
    (void)purpose;
    fcntl(fd, F_SETFD, FD_CLOEXEC);
    return CURL_SOCKOPT_OK;
}

static int set_cas(CURL *curl, const char *bundle, struct io_error *e)
{
    struct curl_blob blob = {(void *)(uintptr_t)bundle, strlen(bundle), CURL_BLOB_COPY};
    bool is_text = strstr(bundle, "-----BEGIN ") != NULL;

    if (!is_text && access(bundle, R_OK) != 0)
        return io_fail(e, IO_FAILED, "cannot read the CA bundle %s: %s", bundle, strerror(errno));
    curl_easy_setopt(curl, CURLOPT_CAPATH, NULL);
    curl_easy_setopt(curl, CURLOPT_CAINFO, is_text ? NULL : bundle);
    if (is_text)
        curl_easy_setopt(curl, CURLOPT_CAINFO_BLOB, &blob);
    return 0;
}

static void set_proxy(CURL *curl, const struct s3_target *target, const struct store_options *o)
{
    if (!target->is_loopback && store_is_given(o->proxy)) {
        curl_easy_setopt(curl, CURLOPT_PROXY, o->proxy);
        curl_easy_setopt(curl, CURLOPT_NOPROXY, o->no_proxy != NULL ? o->no_proxy : "");
        if (store_is_given(o->proxy_credentials))
            curl_easy_setopt(curl, CURLOPT_PROXYUSERPWD, o->proxy_credentials);
    } else if (target->is_loopback || store_is_given(o->no_proxy)) {
        curl_easy_setopt(curl, CURLOPT_PROXY, "");
    }
}

struct s3_client *s3_client_new(const struct s3_target *target, const struct store_options *o,
                                struct io_error *e)
{
    struct s3_client *c = xcalloc(1, sizeof(*c));

    c->target = target;
    c->cancel = o->cancel;
    c->attempts = o->attempts != 0 ? o->attempts : ATTEMPTS;
    c->awaits_outages = o->attempts == 0;
    c->stall_s = o->stall_s != 0 ? o->stall_s : STALL_S;
    /* Unlike the initialization that a first handle implies, this one is safe in any thread. */
    if (curl_global_init(CURL_GLOBAL_DEFAULT) != CURLE_OK || (c->curl = curl_easy_init()) == NULL)
        PANIC("libcurl cannot be initialized");
    curl_easy_setopt(c->curl, CURLOPT_ERRORBUFFER, c->error);
    curl_easy_setopt(c->curl, CURLOPT_USERAGENT, "conclave");
    curl_easy_setopt(c->curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(c->curl, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    curl_easy_setopt(c->curl, CURLOPT_PATH_AS_IS, 1L);
    curl_easy_setopt(c->curl, CURLOPT_CONNECTTIMEOUT, (long)c->stall_s);
    curl_easy_setopt(c->curl, CURLOPT_WRITEFUNCTION, on_body);
    curl_easy_setopt(c->curl, CURLOPT_SOCKOPTFUNCTION, on_socket);
    curl_easy_setopt(c->curl, CURLOPT_XFERINFOFUNCTION, on_progress);
    curl_easy_setopt(c->curl, CURLOPT_XFERINFODATA, c);
    curl_easy_setopt(c->curl, CURLOPT_NOPROGRESS, 0L);
#if LIBCURL_VERSION_NUM >= 0x075700
    curl_easy_setopt(c->curl, CURLOPT_QUICK_EXIT, 1L); /* does not wait for a hung name lookup */
#endif
    set_proxy(c->curl, target, o);
    if (store_is_given(o->ca_bundle) && set_cas(c->curl, o->ca_bundle, e) < 0) {
        s3_client_free(c);
        return NULL;
    }
    return c;
}

void s3_client_free(struct s3_client *c)
{
    if (c != NULL)
        curl_easy_cleanup(c->curl);
    free(c);
}

const char *s3_client_header(struct s3_client *c, const char *name)
{
    struct curl_header *h;

    return curl_easy_header(c->curl, name, 0, CURLH_HEADER, -1, &h) == CURLHE_OK ? h->value : "";
}

bool s3_client_has_seen_versions(const struct s3_client *c)
{
    return c->has_seen_versions;
}

static void note_versions(struct s3_client *c)
{
    const char *id = s3_client_header(c, "x-amz-version-id");

    c->has_seen_versions |= *id != '\0' && strcmp(id, "null") != 0;
}

time_t s3_client_date(struct s3_client *c)
{
    return curl_getdate(s3_client_header(c, "Date"), NULL);
}

/* Buckets with Object Lock demand this checksum. A host in FIPS mode has no MD5. */
static const char *content_md5(struct bytes body, char text[32])
{
    uint8_t digest[EVP_MAX_MD_SIZE];
    unsigned int len;

    if (EVP_Digest(body.data, body.len, digest, &len, EVP_md5(), NULL) != 1)
        return NULL;
    EVP_EncodeBlock((uint8_t *)text, digest, (int)len);
    return text;
}

static struct curl_slist *make_headers(struct s3_client *c, const char *path, bool has_body)
{
    const struct s3_request *r = c->request;
    CLEANUP(buf_fini_secret) struct buf lines = BUF_INIT;
    struct curl_slist *list = NULL;
    char md5[32];

    c->signed_time = c->uses_server_clock ? c->server_boot_time + uptime_s() : time(NULL);
    s3_target_sign(
        c->target,
        &(struct s3_signing){.method = r->method,
                             .path = path,
                             .query = r->query != NULL ? r->query : "",
                             .body = r->body,
                             .content_md5 =
                                 strcmp(r->method, "PUT") == 0 ? content_md5(r->body, md5) : NULL,
                             .content_type = has_body ? "application/octet-stream" : NULL,
                             .time = c->signed_time},
        &lines);
    for (size_t at = 0; at < lines.len; at += strlen((char *)lines.data + at) + 1)
        if ((list = curl_slist_append(list, (char *)lines.data + at)) == NULL)
            PANIC("libcurl is out of memory");
    return list;
}

static CURLcode transfer(struct s3_client *c, struct s3_response *response)
{
    const struct s3_request *r = c->request;
    bool has_body = strcmp(r->method, "PUT") == 0 || strcmp(r->method, "POST") == 0;
    CLEANUP(freep) char *path = s3_target_path(c->target, r->key);
    CLEANUP(freep)
    char *url = xasprintf("%s://%s%s%s%s", c->target->scheme, c->target->host, path,
                          r->query != NULL ? "?" : "", r->query != NULL ? r->query : "");
    struct curl_slist *headers = make_headers(c, path, has_body);
    long last_word_ms = is_cancelled(c) ? CANCELLED_LAST_WORD_MS : LAST_WORD_MS;
    CURLcode code;

    curl_easy_setopt(c->curl, CURLOPT_URL, url);
    curl_easy_setopt(c->curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(c->curl, CURLOPT_CUSTOMREQUEST, r->method);
    curl_easy_setopt(c->curl, CURLOPT_RANGE, r->range);
    curl_easy_setopt(c->curl, CURLOPT_TIMEOUT_MS, r->is_last_word ? last_word_ms : 0L);
    curl_easy_setopt(c->curl, CURLOPT_WRITEDATA, &response->body);
    curl_easy_setopt(c->curl, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)r->body.len);
    curl_easy_setopt(c->curl, CURLOPT_POSTFIELDS, r->body.len ? (const char *)r->body.data : "");
    if (!has_body)
        curl_easy_setopt(c->curl, CURLOPT_HTTPGET, 1L);
    buf_clear(&response->body);
    c->moved_bytes = 0;
    c->moved_ms = clock_monotonic_ms();
    c->has_stalled = false;
    code = curl_easy_perform(c->curl);
    c->has_stalled |= code == CURLE_OPERATION_TIMEDOUT;
    curl_easy_getinfo(c->curl, CURLINFO_RESPONSE_CODE, &response->status);
    curl_easy_setopt(c->curl, CURLOPT_HTTPHEADER, NULL);
    curl_slist_free_all(headers);
    return code;
}

static int fail_transfer(struct s3_client *c, CURLcode code, struct io_error *e)
{
    const char *host = c->target->host, *why = *c->error ? c->error : curl_easy_strerror(code);
    long verdict = X509_V_OK;

    if (store_check_cancel(c->cancel, e) < 0)
        return -1;
    if (c->has_stalled)
        return io_fail(e, IO_TRANSIENT, "%s made no progress for %u s", host, c->stall_s);
    switch (code) {
    case CURLE_PEER_FAILED_VERIFICATION:
        curl_easy_getinfo(c->curl, CURLINFO_SSL_VERIFYRESULT, &verdict);
        return io_fail(e, IO_FAILED, "the TLS certificate of %s is not accepted: %s; %s", host, why,
                       verdict == X509_V_ERR_CERT_HAS_EXPIRED ||
                               verdict == X509_V_ERR_CERT_NOT_YET_VALID
                           ? "is this host's clock right?"
                           : "check the endpoint and the CA bundle (AWS_CA_BUNDLE)");
    case CURLE_SSL_CACERT_BADFILE:
        return io_fail(e, IO_FAILED, "the CA bundle has no usable certificate: %s", why);
    case CURLE_SSL_CONNECT_ERROR:
        return io_fail(e, IO_TRANSIENT, "the TLS handshake with %s failed: %s", host, why);
    case CURLE_WRITE_ERROR:
        return io_fail(e, IO_FAILED, "%s sent a larger response than was requested", host);
    default:
        return io_fail(e, IO_TRANSIENT, "no response from %s: %s", host, why);
    }
}

/* A server's text, fit for a log: one line, without the credentials that it may repeat. free() */
static char *quote(const struct s3_target *t, const char *text)
{
    const char *const secrets[] = {t->session_token, t->secret_access_key, t->access_key_id};
    struct buf out = BUF_INIT;

    while (*text != '\0' && out.len < 300) {
        size_t len = 0;

        for (size_t i = 0; i < ARRAY_LEN(secrets) && len == 0; i++)
            if (secrets[i] != NULL && strncmp(text, secrets[i], strlen(secrets[i])) == 0)
                len = strlen(secrets[i]);
        if (len != 0)
            buf_append_bytes(&out, BYTES_LIT(MASK));
        else
            buf_append_u8(&out, *text >= ' ' && *text <= '~' ? (uint8_t)*text : ' ');
        text += MAX(len, 1);
    }
    buf_append_u8(&out, '\0');
    return (char *)out.data;
}

static const struct known_error {
    const char *name;
    enum io_code code;
    const char *text; /* NULL: the server's message */
} known_errors[] = {
    {"AccessDenied", IO_DENIED, "the access key lacks the permission"},
    {"BadDigest", IO_TRANSIENT, NULL},
    {"ExpiredToken", IO_DENIED, "the session token has expired"},
    {"IncompleteBody", IO_TRANSIENT, NULL},
    {"InternalError", IO_TRANSIENT, NULL},
    {"InvalidAccessKeyId", IO_DENIED, "the server does not know the access key ID"},
    {"InvalidObjectState", IO_CORRUPT,
     "the object is in an archive storage class, and must be retrieved before it can be read"},
    {"InvalidToken", IO_DENIED, "the session token is not valid"},
    {"NoSuchBucket", IO_FAILED, "the bucket does not exist"},
    {"NoSuchKey", IO_NOT_FOUND, "no such object"},
    {"OperationAborted", IO_TRANSIENT, NULL},
    {"RequestTimeTooSkewed", IO_FAILED, "this host's clock is too far from the server's"},
    {"RequestTimeout", IO_TRANSIENT, NULL},
    {"ServiceUnavailable", IO_TRANSIENT, NULL},
    {"SignatureDoesNotMatch", IO_DENIED, "the secret access key is wrong"},
    {"SlowDown", IO_TRANSIENT, "the server throttles requests"},
    {"XAmzContentSHA256Mismatch", IO_TRANSIENT, NULL},
};

static enum io_code code_of_status(long status)
{
    if ((status >= 500 && status != 501) || status == 408 || status == 429)
        return IO_TRANSIENT;
    return status == 401 || status == 403 ? IO_DENIED : IO_FAILED;
}

static int fail_response(struct s3_client *c, struct s3_response *response, struct io_error *e)
{
    CLEANUP(freep) char *name = quote(c->target, xml_text(response->xml, "Code"));
    CLEANUP(freep) char *message = quote(c->target, xml_text(response->xml, "Message"));
    CLEANUP(freep) char *region = quote(c->target, xml_text(response->xml, "Region"));
    struct known_error known = {.code = code_of_status(response->status)};
    long status = response->status;

    snprintf(response->code, sizeof(response->code), "%s", name);
    c->has_seen_versions |= strcmp(name, "MaxVersionsExceeded") == 0;
    if (*region == '\0' && status >= 300 && status <= 400) {
        free(region);
        region = quote(c->target, s3_client_header(c, "x-amz-bucket-region"));
    }
    if (*region != '\0' && strcmp(region, c->target->region) != 0 && status >= 300 && status <= 400)
        return io_fail(e, IO_FAILED, "the bucket is in the region %s, not %s (AWS_REGION)", region,
                       c->target->region);
    if (*name != '\0' || status == 429)
        outage_record_contact();
    if (*name == '\0')
        return io_fail(e, status < 300 ? IO_TRANSIENT : known.code,
                       "%s responded with HTTP %ld, but not as an S3 server does", c->target->host,
                       status);
    for (size_t i = 0; i < ARRAY_LEN(known_errors); i++)
        if (strcmp(name, known_errors[i].name) == 0)
            known = known_errors[i];
    if (known.code == IO_NOT_FOUND &&
        strcmp(s3_client_header(c, "x-amz-delete-marker"), "true") == 0)
        return io_fail(e, known.code, "%s (%s, HTTP %ld): " STORE_DELETED_ADVICE, known.text, name,
                       status);
    /* Amazon's message names the action and the policy. */
    if (strcmp(name, "AccessDenied") == 0 && *message != '\0')
        return io_fail(e, known.code, "%s: %s (%s, HTTP %ld)", known.text, message, name, status);
    return io_fail(e, known.code, "%s (%s, HTTP %ld)", known.text != NULL ? known.text : message,
                   name, status);
}

static int attempt(struct s3_client *c, struct s3_response *response, struct io_error *e)
{
    const char *result = c->request->result;
    CURLcode code = transfer(c, response);

    response->code[0] = '\0';
    xml_free(TAKE(response->xml));
    c->has_response = code == CURLE_OK;
    if (code != CURLE_OK)
        return fail_transfer(c, code, e);
    note_versions(c);
    if (response->status / 100 != 2 || result != NULL)
        response->xml = xml_parse(buf_bytes(&response->body));
    /* S3 sends 200 before it completes an upload, and then an error as the body. */
    if (response->status / 100 != 2 || (result && !xml_is(response->xml, result)))
        return fail_response(c, response, e);
    outage_record_contact();
    return 0;
}

/* Servers name a wrong time in many ways, but all send their own. */
static bool adopt_server_clock(struct s3_client *c, long status)
{
    time_t date = status == 400 || status == 401 || status == 403 ? s3_client_date(c) : -1;

    if (date < 0 || llabs(date - c->signed_time) < SKEW_S)
        return false;
    c->uses_server_clock = true;
    c->server_boot_time = date - uptime_s();
    return true;
}

/* RFC 9110 §10.2.3: seconds or a date. 0 if there is none. */
static uint64_t retry_after_ms(struct s3_client *c)
{
    time_t now = s3_client_date(c);
    const char *text = s3_client_header(c, "Retry-After");
    time_t date = curl_getdate(text, NULL);
    int64_t seconds = date > 0 && now > 0 ? date - now : strtoll(text, NULL, 10);

    return seconds > 0 ? (uint64_t)MIN(seconds, RETRY_AFTER_S_MAX) * 1000 : 0;
}

/* With jitter, so that the members of a throttled bucket do not return together. */
static uint64_t backoff_ms(unsigned int failures)
{
    uint64_t wait_ms = (uint64_t)BACKOFF_MS << MIN(failures - 1, 10U);

    wait_ms = MIN(wait_ms, BACKOFF_MS_MAX);
    return wait_ms - (uint64_t)clock_ns(CLOCK_MONOTONIC) / 1000 % (wait_ms / 2);
}

/* A web page in place of a response, and a full server, need somebody's attention. */
static bool is_outage(const struct s3_client *c, const struct s3_response *response)
{
    return !c->has_response ||
           (response->status != 507 && (response->status >= 400 || *response->code != '\0'));
}

struct retries {
    uint64_t start_ms; /* of the first failure */
    unsigned int failures, stalls;
};

/* Counts a transient failure. Returns the pause before the next attempt, or 0 to give up. */
static uint64_t plan_retry(struct s3_client *c, const struct s3_response *response,
                           struct retries *r, const struct io_error *e)
{
    uint64_t asked_ms = retry_after_ms(c), wait_ms = backoff_ms(++r->failures);

    wait_ms = MAX(wait_ms, asked_ms);
    r->stalls += c->has_stalled;
    if (r->failures == 1)
        r->start_ms = c->moved_ms;
    if (asked_ms != 0)
        outage_record_contact();
    if (c->awaits_outages && outage_is_awaited() && is_outage(c, response))
        return outage_grant_pause(r->start_ms, wait_ms, e->text);
    return r->failures < c->attempts && r->stalls < STALLS_MAX ? MIN(wait_ms, BACKOFF_MS_MAX) : 0;
}

static int back_off(struct s3_client *c, uint64_t wait_ms, struct io_error *e)
{
    uint64_t end_ms = clock_monotonic_ms() + wait_ms;

    while (clock_monotonic_ms() < end_ms && !is_cancelled(c))
        usleep(20000);
    return store_check_cancel(c->cancel, e);
}

int s3_client_call(struct s3_client *c, const struct s3_request *r, struct s3_response *response,
                   struct io_error *e)
{
    struct retries retries = {0};
    uint64_t wait_ms;
    bool has_adopted_clock = false;

    c->request = r;
    if (!r->is_last_word && store_check_cancel(c->cancel, e) < 0)
        return -1;
    while (attempt(c, response, e) < 0) {
        if (!has_adopted_clock && adopt_server_clock(c, response->status)) {
            has_adopted_clock = true;
            continue;
        }
        if (e->code != IO_TRANSIENT || r->is_last_word)
            return -1;
        wait_ms = plan_retry(c, response, &retries, e);
        if (wait_ms == 0 || back_off(c, wait_ms, e) < 0)
            return -1;
    }
    return 0;
}
