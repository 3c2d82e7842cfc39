/* Makes libcurl verify a server as the rest of this folder does. */
#ifndef CONCLAVE_TLS_TLS_CURL_H
#define CONCLAVE_TLS_TLS_CURL_H

#include <curl/curl.h>
#include <stdbool.h>

struct tls_curl {
    /* A handshake may then be with the proxy instead of the URL's host. Only libcurl knows which, so
     * it compares the names too. */
    bool has_tls_proxy;
    /* Read as this folder reads them, which libcurl would not. NULL or "": none. */
    const char *cert_file, *key_file;
    const char *ca_file; /* replaces libcurl's CAs */
    char why[512];       /* why the last handshake refused a certificate or file; or "" */
    CURL *curl;          /* private */
};

/* `t` must outlive the handle's transfers. The caller sets CURLOPT_SSL_VERIFYPEER. */
void tls_curl_set_up(struct tls_curl *t, CURL *curl);

#endif
