/* Blocking JSON requests, by libcurl, to a member's admin socket and to one trustd. */
#include "lib/trust/call.h"

#include <curl/curl.h>
#include <stdlib.h>
#include "lib/api/grpc_code.h"
#include "lib/util/json_fields.h"
#include "lib/trust/pki.h"
#include "lib/util/base64.h"
#include "lib/util/xmalloc.h"

enum { CONNECT_MS = 2000, RESPONSE_BYTES_MAX = 32 << 20 };

static size_t on_body(char *data, size_t size, size_t count, void *user)
{
    struct buf *body = user;

    if (body->len + size * count > RESPONSE_BYTES_MAX)
        return 0;
    buf_append_secret(body, data, size * count);
    return size * count;
}

static CURL *handle_new(void)
{
    CURL *curl = curl_easy_init();

    if (curl == NULL)
        PANIC("libcurl cannot be initialized");
    return curl;
}

static void handle_freep(CURL **curl)
{
    curl_easy_cleanup(*curl);
}

/* Returns the HTTP status. *ret is NULL if the body is no JSON object. */
static int exchange(CURL *curl, const char *url, const char *where, const json_t *request,
                    long timeout_ms, json_t **ret, struct trust_error *e)
{
    CLEANUP(freep) char *text = request != NULL ? json_dumps(request, JSON_COMPACT) : NULL;
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct curl_slist *headers = curl_slist_append(NULL, "Content-Type: application/json");
    char why[CURL_ERROR_SIZE] = "";
    long status = 0, error = 0;
    CURLcode code;

    headers = curl_slist_append(headers, "Expect:");
    curl_easy_setopt(curl, CURLOPT_URL, url);
    curl_easy_setopt(curl, CURLOPT_PROXY, "");
    curl_easy_setopt(curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(curl, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    curl_easy_setopt(curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(curl, CURLOPT_TIMEOUT_MS, timeout_ms);
    curl_easy_setopt(curl, CURLOPT_CONNECTTIMEOUT_MS,
                     MIN(timeout_ms, MAX(timeout_ms / 4, (long)CONNECT_MS)));
    curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, on_body);
    curl_easy_setopt(curl, CURLOPT_WRITEDATA, &body);
    curl_easy_setopt(curl, CURLOPT_ERRORBUFFER, why);
    if (text != NULL)
        curl_easy_setopt(curl, CURLOPT_POSTFIELDS, text);
    code = curl_easy_perform(curl);
    curl_easy_getinfo(curl, CURLINFO_RESPONSE_CODE, &status);
    curl_easy_getinfo(curl, CURLINFO_OS_ERRNO, &error);
    curl_easy_setopt(curl, CURLOPT_ERRORBUFFER, NULL);
    curl_slist_free_all(headers);
    *ret = code == CURLE_OK ? json_loadb((const char *)body.data, body.len, 0, NULL) : NULL;
    buf_wipe(&body);
    if (*ret != NULL && !json_is_object(*ret))
        json_decref(TAKE(*ret));
    if (code == CURLE_OK)
        return (int)status;
    if (code == CURLE_COULDNT_CONNECT && error != 0)
        return trust_fail(e, TRUST_UNREACHABLE, "%s: %s", where, strerror((int)error));
    return trust_fail(e,
                      code == CURLE_PEER_FAILED_VERIFICATION ||
                              code == CURLE_SSL_PINNEDPUBKEYNOTMATCH
                          ? TRUST_UNVERIFIED
                          : TRUST_UNREACHABLE,
                      "%s: %s", where, *why != '\0' ? why : curl_easy_strerror(code));
}

static enum trust_code code_from_grpc(int64_t code)
{
    switch (code) {
    case GRPC_NOT_FOUND:
        return TRUST_NOT_FOUND;
    case GRPC_INVALID_ARGUMENT:
        return TRUST_INVALID;
    case GRPC_PERMISSION_DENIED:
    case GRPC_UNAUTHENTICATED:
        return TRUST_DENIED;
    default:
        return TRUST_BUSY;
    }
}

int trust_call_member(const char *socket, const char *path, const json_t *request, long timeout_ms,
                      json_t **ret, struct trust_error *e)
{
    CLEANUP(handle_freep) CURL *curl = handle_new();
    CLEANUP(freep) char *url = xasprintf("http://localhost%s", path);
    json_auto_t *response = NULL;
    int status;

    curl_easy_setopt(curl, CURLOPT_UNIX_SOCKET_PATH, socket);
    status = exchange(curl, url, socket, request, timeout_ms, &response, e);
    if (status < 0)
        return -1;
    if (status != 200 && *field_text(response, "message") != '\0')
        return trust_fail(e, code_from_grpc(field_number(response, "code")), "%s",
                          field_text(response, "message"));
    if (status != 200 || response == NULL)
        return trust_fail(e, status >= 500 ? TRUST_BUSY : TRUST_FAILED,
                          "%s: %s has the HTTP status %d", socket, path, status);
    if (ret != NULL)
        *ret = TAKE(response);
    return 0;
}

static bool set_blob(CURL *curl, CURLoption option, const char *text)
{
    CLEANUP(freep) char *copy = xstrdup(text);
    struct curl_blob blob = {.data = copy, .len = strlen(copy), .flags = CURL_BLOB_COPY};

    return curl_easy_setopt(curl, option, &blob) == CURLE_OK;
}

static bool pin(CURL *curl, const char *key_id)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    uint8_t hash[PKI_ID_BYTES / 2];

    if (strlen(key_id) != 2 * sizeof(hash))
        return false;
    for (size_t i = 0; i < sizeof(hash); i++)
        hash[i] = (uint8_t)strtoul((char[]){key_id[2 * i], key_id[2 * i + 1], '\0'}, NULL, 16);
    buf_appendf(&text, "sha256//");
    base64_encode(&text, (struct bytes){hash, sizeof(hash)});
    buf_append_u8(&text, '\0');
    return curl_easy_setopt(curl, CURLOPT_PINNEDPUBLICKEY, (const char *)text.data) == CURLE_OK;
}

static bool set_up_tls(CURL *curl, const struct trust_peer *peer)
{
    CLEANUP(freep) char *certificate = pki_self_signed(peer->own_key);
    bool by_authority = peer->key_id == NULL && peer->authorities != NULL;

    /* The system's authorities must not count. */
    return certificate != NULL && curl_easy_setopt(curl, CURLOPT_CAINFO, NULL) == CURLE_OK &&
           curl_easy_setopt(curl, CURLOPT_CAPATH, NULL) == CURLE_OK &&
           curl_easy_setopt(curl, CURLOPT_SSLVERSION, (long)CURL_SSLVERSION_TLSv1_3) == CURLE_OK &&
           curl_easy_setopt(curl, CURLOPT_SSL_VERIFYPEER, by_authority ? 1L : 0L) == CURLE_OK &&
           curl_easy_setopt(curl, CURLOPT_SSL_VERIFYHOST, by_authority ? 2L : 0L) == CURLE_OK &&
           set_blob(curl, CURLOPT_SSLCERT_BLOB, certificate) &&
           set_blob(curl, CURLOPT_SSLKEY_BLOB, peer->own_key) &&
           (!by_authority || set_blob(curl, CURLOPT_CAINFO_BLOB, peer->authorities)) &&
           (peer->key_id == NULL || pin(curl, peer->key_id));
}

static bool is_revoked(CURL *curl, const char *revoked)
{
    struct curl_certinfo *chain = NULL;
    struct pki_facts facts;

    if (curl_easy_getinfo(curl, CURLINFO_CERTINFO, &chain) != CURLE_OK || chain == NULL ||
        chain->num_of_certs < 1)
        return true;
    for (const struct curl_slist *line = chain->certinfo[0]; line != NULL; line = line->next)
        if (strncmp(line->data, "Cert:", strlen("Cert:")) == 0)
            return !pki_read(line->data + strlen("Cert:"), &facts) ||
                   strstr(revoked, facts.key_id) != NULL;
    return true;
}

int trust_call(const struct trust_peer *peer, const char *operation, const json_t *request,
               long timeout_ms, json_t **ret, struct trust_error *e)
{
    CLEANUP(handle_freep) CURL *curl = handle_new();
    CLEANUP(freep) char *base = trust_url(peer->address, peer->port);
    CLEANUP(freep) char *url = xasprintf("%s/v1/%s", base, operation);
    const char *where = base + strlen("https://");
    json_auto_t *empty = json_object();
    int status;

    *ret = NULL;
    if (!set_up_tls(curl, peer))
        return trust_fail(e, TRUST_FAILED, "this host's key or authorities cannot be used for TLS");
    curl_easy_setopt(curl, CURLOPT_CERTINFO, peer->revoked != NULL ? 1L : 0L);
    status = exchange(curl, url, where, request != NULL ? request : empty, timeout_ms, ret, e);
    if (status < 0)
        return -1;
    if (peer->revoked != NULL && is_revoked(curl, peer->revoked)) {
        json_decref(TAKE(*ret));
        return trust_fail(e, TRUST_UNREACHABLE, "%s was removed from the cluster", where);
    }
    if (status == 200 && *ret != NULL)
        return 0;
    if (*field_text(*ret, "message") == '\0')
        return trust_fail(e, TRUST_UNREACHABLE, "%s: unexpected response with the HTTP status %d",
                          where, status);
    return trust_fail(e, trust_code_parse(field_text(*ret, "code")), "%s",
                      field_text(*ret, "message"));
}
