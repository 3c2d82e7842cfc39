/* See tls_curl.h. */
#include "lib/tls/tls_curl.h"

#include <stdio.h>
#include <stdlib.h>
#include "lib/tls/tls_internal.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

/* "" if there is none. free() */
static char *host_of_transfer(CURL *curl)
{
    CURLU *parsed = curl_url();
    char *url = NULL, *host = NULL, *copy;

    if (curl_easy_getinfo(curl, CURLINFO_EFFECTIVE_URL, &url) == CURLE_OK && url != NULL &&
        curl_url_set(parsed, CURLUPART_URL, url, 0) == CURLUE_OK)
        curl_url_get(parsed, CURLUPART_HOST, &host, 0);
    copy = xstrdup(host != NULL ? host : "");
    curl_free(host);
    curl_url_cleanup(parsed);
    return copy;
}

/* NULL: it matches. A handshake without a server name is with an address, which libcurl compares
 * correctly unless it falls back to the common name. */
static char *mismatch(const struct tls_curl *t, const SSL *ssl, X509 *leaf)
{
    CLEANUP(freep) char *host = host_of_transfer(t->curl);
    const char *name = t->has_tls_proxy ? SSL_get_servername(ssl, TLSEXT_NAMETYPE_host_name) : host;
    bool matches = name != NULL ? tls_cert_is_for(leaf, name) : tls_cert_has_names(leaf);

    return matches ? NULL : tls_cert_mismatch(leaf, name != NULL ? name : host);
}

static int verify(X509_STORE_CTX *store, void *arg)
{
    struct tls_curl *t = arg;
    const SSL *ssl = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
    X509 *leaf = X509_STORE_CTX_get0_cert(store);
    CLEANUP(freep) char *why = NULL;
    int code;

    tls_cert_ignore_key_usage(leaf);
    if (SSL_get_verify_mode(ssl) == SSL_VERIFY_NONE)
        return 1;
    code = tls_chain_verify(store, TLS_SERVER, &why);
    if (code == X509_V_OK && (why = mismatch(t, ssl, leaf)) != NULL)
        code = X509_V_ERR_HOSTNAME_MISMATCH;
    snprintf(t->why, sizeof(t->why), "%s", why != NULL ? why : "");
    X509_STORE_CTX_set_error(store, code);
    return code == X509_V_OK;
}

static bool is_given(const char *file)
{
    return file != NULL && *file != '\0';
}

static int load_files(const struct tls_curl *t, SSL_CTX *ssl, char **ret_error)
{
    size_t skipped;
    X509_STORE *empty;
    int r = 0;

    if (is_given(t->cert_file) && is_given(t->key_file))
        r = tls_load_key_pair(ssl, t->cert_file, t->key_file, ret_error);
    if (r < 0 || !is_given(t->ca_file))
        return r;
    empty = X509_STORE_new();
    if (empty == NULL)
        PANIC("OpenSSL is out of memory");
    SSL_CTX_set_cert_store(ssl, empty);
    return tls_load_authorities(ssl, t->ca_file, false, &skipped, ret_error);
}

static CURLcode on_context(CURL *curl, void *ssl, void *user)
{
    struct tls_curl *t = user;
    CLEANUP(freep) char *error = NULL;

    if (load_files(t, ssl, &error) < 0) {
        snprintf(t->why, sizeof(t->why), "%s", error != NULL ? error : "OpenSSL is out of memory");
        return CURLE_SSL_CERTPROBLEM;
    }
    SSL_CTX_set_cert_verify_callback(ssl, verify, user);
    return CURLE_OK;
}

void tls_curl_set_up(struct tls_curl *t, CURL *curl)
{
    t->curl = curl;
    if (curl_easy_setopt(curl, CURLOPT_SSL_CTX_FUNCTION, on_context) != CURLE_OK ||
        curl_easy_setopt(curl, CURLOPT_SSL_CTX_DATA, t) != CURLE_OK)
        PANIC("libcurl is not built with OpenSSL");
    curl_easy_setopt(curl, CURLOPT_SSL_VERIFYHOST, t->has_tls_proxy ? 2L : 0L);
}
