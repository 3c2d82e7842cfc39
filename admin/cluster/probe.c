#include "admin/cluster/probe.h"

#include <curl/curl.h>
#include "lib/tls/tls_curl.h"
#include "lib/util/xmalloc.h"

enum { PROBE_MS = 3000, BODY_BYTES_MAX = 8 << 20 };

static size_t on_body(char *data, size_t size, size_t count, void *user)
{
    struct buf *body = user;

    if (body->len + size * count > BODY_BYTES_MAX)
        return 0;
    buf_append(body, data, size * count);
    return size * count;
}

/* Without a CA in the settings, as with auto-tls, there is nothing to verify against. */
static void set_up_tls(CURL *curl, struct tls_curl *tls, const struct admin_settings *s)
{
    const char *ca = admin_setting(s, "trusted-ca-file");

    curl_easy_setopt(curl, CURLOPT_SSL_VERIFYPEER, *ca != '\0' ? 1L : 0L);
    if (*ca == '\0')
        return;
    curl_easy_setopt(curl, CURLOPT_CAINFO, NULL);
    curl_easy_setopt(curl, CURLOPT_CAPATH, NULL);
    tls->ca_file = ca;
    tls->cert_file = admin_setting(s, "cert-file");
    tls->key_file = admin_setting(s, "key-file");
}

bool probe_get(const struct admin_settings *settings, const char *url, const char *path,
               struct buf *body)
{
    CLEANUP(freep) char *target = xasprintf("%.*s%s", (int)strcspn(url, ","), url, path);
    CURL *curl = curl_easy_init();
    struct tls_curl tls = {0};
    long status = 0;
    CURLcode code;

    if (curl == NULL)
        PANIC("libcurl cannot be initialized");
    buf_clear(body);
    curl_easy_setopt(curl, CURLOPT_URL, target);
    curl_easy_setopt(curl, CURLOPT_PROTOCOLS_STR, "http,https");
    curl_easy_setopt(curl, CURLOPT_PROXY, "");
    curl_easy_setopt(curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(curl, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    curl_easy_setopt(curl, CURLOPT_TIMEOUT_MS, (long)PROBE_MS);
    curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, on_body);
    curl_easy_setopt(curl, CURLOPT_WRITEDATA, body);
    tls_curl_set_up(&tls, curl);
    set_up_tls(curl, &tls, settings);
    code = curl_easy_perform(curl);
    curl_easy_getinfo(curl, CURLINFO_RESPONSE_CODE, &status);
    curl_easy_cleanup(curl);
    if (code != CURLE_OK) {
        buf_clear(body);
        buf_appendf(body, "%s", *tls.why != '\0' ? tls.why : curl_easy_strerror(code));
    }
    buf_append_u8(body, '\0');
    return code == CURLE_OK && status == 200;
}
