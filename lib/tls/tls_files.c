/*
 * What the files hold. They are read whole and first, so that a file is open only as long as it
 * takes, and an error names the file.
 */
#include "lib/tls/tls_internal.h"

#include <ctype.h>
#include <errno.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include "lib/util/text/pem.h"
#include "lib/util/xmalloc.h"

enum { FILE_BYTES_MAX = 16 << 20 }; /* the largest revocation lists have a few megabytes */

static void bio_freep(BIO **bio)
{
    BIO_free(*bio);
}

static void cert_freep(X509 **cert)
{
    X509_free(*cert);
}

static void key_freep(EVP_PKEY **key)
{
    EVP_PKEY_free(*key);
}

/* No prompt for a passphrase: a key that has one cannot be used. */
static int no_passphrase(char *to, int size, int writing, void *user)
{
    return 0;
}

static int open_failed(const char *path, int error, char **ret_error)
{
    CLEANUP(freep) char *why = xstrdup(strerror(error));

    if (why[0] >= 'A' && why[0] <= 'Z')
        why[0] = (char)(why[0] - 'A' + 'a');
    *ret_error = xasprintf("open %s: %s", path, why);
    return -error;
}

int tls_read_file(const char *path, struct buf *ret, char **ret_error)
{
    FILE *f = fopen(path, "re");
    size_t n;

    if (f == NULL)
        return open_failed(path, errno, ret_error);
    do {
        n = fread(buf_reserve(ret, 16384), 1, 16384, f);
        ret->len += n;
    } while (n > 0 && ret->len <= FILE_BYTES_MAX);
    if (ferror(f) != 0) {
        int error = errno != 0 ? errno : EIO;

        fclose(f);
        return open_failed(path, error, ret_error);
    }
    fclose(f);
    if (ret->len > FILE_BYTES_MAX) {
        *ret_error = xasprintf("%s: larger than %d bytes", path, FILE_BYTES_MAX);
        return -EFBIG;
    }
    return 0;
}

static int open_bio(const char *path, struct buf *data, BIO **ret, char **ret_error)
{
    int r = tls_read_file(path, data, ret_error);

    if (r < 0)
        return r;
    *ret = BIO_new_mem_buf(data->len > 0 ? (const void *)data->data : "", (int)data->len);
    return *ret != NULL ? 0 : -ENOMEM;
}

static int refuse(char **ret_error, const char *path, const char *why)
{
    ERR_clear_error();
    *ret_error = xasprintf("%s: %s", path, why);
    return -EINVAL;
}

static bool holds(const struct buf *data, const char *text)
{
    return data->len > 0 && memmem(data->data, data->len, text, strlen(text)) != NULL;
}

/* `lead` may be NULL. */
static int refuse_content(char **ret_error, const char *path, const char *lead,
                          const struct buf *data, enum pem_kind wanted)
{
    CLEANUP(freep) char *cause = pem_explain(buf_bytes(data), wanted);
    CLEANUP(freep) char *why = lead != NULL ? xasprintf("%s: %s", lead, cause) : TAKE(cause);

    return refuse(ret_error, path, why);
}

/* What else it is, in Go's words where it has some: both messages begin as people search them. */
static int refuse_cert(char **ret_error, const char *path, const struct buf *data)
{
    if (!holds(data, "-----BEGIN "))
        return refuse_content(ret_error, path,
                              "tls: failed to find any PEM data in certificate input", data,
                              PEM_KIND_CERTIFICATE);
    if (holds(data, "CERTIFICATE-----") || pem_is_damaged(buf_bytes(data)))
        return refuse_content(ret_error, path, NULL, data, PEM_KIND_CERTIFICATE);
    if (holds(data, "PRIVATE KEY-----"))
        return refuse(ret_error, path,
                      "tls: failed to find certificate PEM data in certificate input, but did find "
                      "a private key; PEM inputs may have been switched");
    if (holds(data, "CERTIFICATE REQUEST-----"))
        return refuse(ret_error, path,
                      "it holds a certificate request, not the certificate that "
                      "an authority made from it");
    return refuse_content(ret_error, path, "there is no certificate in it", data,
                          PEM_KIND_CERTIFICATE);
}

static int refuse_key(char **ret_error, const char *path, const struct buf *data)
{
    if (!holds(data, "-----BEGIN "))
        return refuse_content(ret_error, path, "tls: failed to find any PEM data in key input",
                              data, PEM_KIND_PRIVATE_KEY);
    if (holds(data, "PRIVATE KEY-----") || pem_is_damaged(buf_bytes(data)))
        return refuse_content(ret_error, path, NULL, data, PEM_KIND_PRIVATE_KEY);
    if (holds(data, "-----BEGIN CERTIFICATE-----"))
        return refuse(ret_error, path,
                      "tls: found a certificate rather than a key in the PEM for the private key; "
                      "PEM inputs may have been switched");
    return refuse_content(ret_error, path, "there is no private key in it", data,
                          PEM_KIND_PRIVATE_KEY);
}

/* If the first block of a chain is corrupt, the key is compared with the certificate of its CA. */
static int refuse_mismatch(char **ret_error, const char *cert_file, const char *key_file,
                           bool has_skipped)
{
    CLEANUP(freep) char *why = xasprintf(
        "a PEM block in it is cut off or malformed, and the certificate after it does not match the key %s",
        key_file);

    return has_skipped ? refuse(ret_error, cert_file, why)
                       : refuse(ret_error, key_file, "tls: private key does not match public key");
}

/* OpenSSL's security level applies to the certificates that we send, too. */
static int refuse_weak(char **ret_error, const char *path, SSL_CTX *ssl, X509 *cert)
{
    const char *reason = ERR_reason_error_string(ERR_peek_last_error());
    bool is_weakly_signed = ERR_GET_REASON(ERR_peek_last_error()) == SSL_R_CA_MD_TOO_WEAK;
    CLEANUP(freep) char *defect = tls_cert_weak_key(cert, SSL_CTX_get_security_level(ssl));
    CLEANUP(freep) char *name = tls_subject(cert), *why = NULL;

    if (defect == NULL && is_weakly_signed)
        defect = tls_cert_explain_signature(cert);
    why =
        xasprintf("the certificate \"%s\" %s: %s", name, defect != NULL ? defect : "cannot be used",
                  reason != NULL ? reason : "refused by OpenSSL");
    return refuse(ret_error, path, why);
}

static bool is_cert_block(const struct pem_reader *pem)
{
    return bytes_eq(pem->type, BYTES_LIT("CERTIFICATE")) ||
           bytes_eq(pem->type, BYTES_LIT("X509 CERTIFICATE"));
}

/* A block of another type counts only if it is a certificate and nothing more: what follows one in a
 * TRUSTED CERTIFICATE may say that it is not to be trusted. */
static X509 *decode_cert(const struct pem_reader *pem)
{
    const unsigned char *at = pem->der.data;
    CLEANUP(cert_freep) X509 *cert =
        pem->der.len > 0 ? d2i_X509(NULL, &at, (long)pem->der.len) : NULL;

    return cert != NULL && (is_cert_block(pem) || at == pem->der.data + pem->der.len) ? TAKE(cert)
                                                                                      : NULL;
}

/* NULL: there is none, or it is malformed. */
static X509 *next_cert(struct pem_reader *pem)
{
    while (pem_next(pem))
        if (is_cert_block(pem))
            return decode_cert(pem);
    return NULL;
}

/* *ret_has_skipped: a corrupt block precedes the certificate. */
static int load_cert(SSL_CTX *ssl, const char *path, bool *ret_has_skipped, char **ret_error)
{
    CLEANUP(buf_fini_secret) struct buf data = BUF_INIT; /* the file may hold the key too */
    CLEANUP(cert_freep) X509 *cert = NULL;
    X509 *next;
    int r = tls_read_file(path, &data, ret_error);
    CLEANUP(pem_reader_fini) struct pem_reader pem = {.rest = buf_bytes(&data)};

    if (r < 0)
        return r;
    cert = next_cert(&pem);
    if (cert == NULL)
        return refuse_cert(ret_error, path, &data);
    *ret_has_skipped = pem.skipped > 0;
    tls_cert_ignore_key_usage(cert);
    if (SSL_CTX_use_certificate(ssl, cert) != 1)
        return refuse_weak(ret_error, path, ssl, cert);
    while ((next = next_cert(&pem)) != NULL) {
        if (SSL_CTX_add0_chain_cert(ssl, next) != 1) {
            r = refuse_weak(ret_error, path, ssl, next);
            X509_free(next);
            return r;
        }
    }
    ERR_clear_error();
    return 0;
}

/* The first of the file; NULL: there is none. */
static X509 *read_cert(const char *cert_file)
{
    CLEANUP(buf_fini_secret) struct buf data = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    int r = tls_read_file(cert_file, &data, &error);
    CLEANUP(pem_reader_fini) struct pem_reader pem = {.rest = buf_bytes(&data)};
    X509 *cert = r == 0 ? next_cert(&pem) : NULL;

    ERR_clear_error();
    return cert;
}

char *tls_cert_common_name(const char *cert_file)
{
    CLEANUP(cert_freep) X509 *cert = read_cert(cert_file);
    CLEANUP(freep) char *name = cert != NULL ? tls_common_name(cert) : NULL;

    return name != NULL && *name != '\0' ? TAKE(name) : NULL;
}

char *tls_cert_expiry(const char *cert_file, unsigned int days)
{
    CLEANUP(cert_freep) X509 *cert = read_cert(cert_file);
    time_t now = time(NULL), soon = now + (time_t)days * 24 * 3600;
    const ASN1_TIME *end;
    struct tm tm;
    char text[32];

    if (cert == NULL)
        return NULL;
    end = X509_get0_notAfter(cert);
    if (X509_cmp_time(end, &soon) >= 0 || ASN1_TIME_to_tm(end, &tm) != 1)
        return NULL;
    strftime(text, sizeof(text), "%Y-%m-%d %H:%M:%S UTC", &tm);
    return xasprintf("%s on %s", X509_cmp_time(end, &now) < 0 ? "expired" : "expires", text);
}

/* As in Go, the content decides the format, not the block's type. */
static EVP_PKEY *decode_key(struct bytes data)
{
    CLEANUP(pem_reader_fini) struct pem_reader pem = {.rest = data};
    const unsigned char *at;

    if (!pem_next_private_key(&pem) || pem.der.len == 0)
        return NULL;
    at = pem.der.data;
    return d2i_AutoPrivateKey(NULL, &at, (long)pem.der.len);
}

int tls_load_key_pair(SSL_CTX *ssl, const char *cert_file, const char *key_file, char **ret_error)
{
    CLEANUP(buf_fini_secret) struct buf data = BUF_INIT;
    CLEANUP(bio_freep) BIO *bio = NULL;
    CLEANUP(key_freep) EVP_PKEY *key = NULL;
    bool has_skipped = false;
    int r = load_cert(ssl, cert_file, &has_skipped, ret_error);

    if (r == 0)
        r = open_bio(key_file, &data, &bio, ret_error);
    if (r < 0)
        return r;
    key = decode_key(buf_bytes(&data));
    if (key == NULL) /* one that only OpenSSL reads, as with an empty passphrase */
        key = PEM_read_bio_PrivateKey(bio, NULL, no_passphrase, NULL);
    if (key == NULL)
        return refuse_key(ret_error, key_file, &data);
    if (SSL_CTX_use_PrivateKey(ssl, key) != 1 || SSL_CTX_check_private_key(ssl) != 1)
        return refuse_mismatch(ret_error, cert_file, key_file, has_skipped);
    return 0;
}

int tls_load_authorities(SSL_CTX *ssl, const char *ca_file, bool server, size_t *ret_skipped,
                         char **ret_error)
{
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    X509_STORE *store = SSL_CTX_get_cert_store(ssl);
    size_t count = 0;
    int r = tls_read_file(ca_file, &data, ret_error);
    CLEANUP(pem_reader_fini) struct pem_reader pem = {.rest = buf_bytes(&data)};

    if (r < 0)
        return r;
    while (pem_next(&pem)) {
        CLEANUP(cert_freep) X509 *cert = decode_cert(&pem);

        if (cert == NULL && is_cert_block(&pem))
            return refuse(ret_error, ca_file, TLS_MALFORMED_CA);
        if (cert == NULL)
            continue;
        if (X509_STORE_add_cert(store, cert) != 1 ||
            (server ? SSL_CTX_add_client_CA(ssl, cert) != 1
                    : !tls_name_managed_authority(ssl, cert)))
            return refuse(ret_error, ca_file, "one of its certificates cannot be used");
        count++;
    }
    if (count == 0)
        return refuse_content(ret_error, ca_file, "there is no certificate in it", &data,
                              PEM_KIND_CERTIFICATE);
    ERR_clear_error();
    *ret_skipped = pem.skipped;
    return 0;
}

/* Each request has a context of its own, and decoding the pair would cost as much as the handshake. */
static bool use_keyed_pair(SSL_CTX *ssl, const struct tls_keyed *keyed)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static struct {
        char *text;
        X509 *cert;
        EVP_PKEY *key;
    } last;
    CLEANUP(pem_reader_fini) struct pem_reader own = {.rest = bytes_str(keyed->cert)};
    CLEANUP(freep) char *text = xasprintf("%s%s", keyed->cert, keyed->key);
    bool ok;

    pthread_mutex_lock(&lock);
    if (last.cert == NULL || last.key == NULL || strcmp(last.text, text) != 0) {
        free(last.text);
        X509_free(last.cert);
        EVP_PKEY_free(last.key);
        last.text = TAKE(text);
        last.cert = next_cert(&own);
        last.key = decode_key(bytes_str(keyed->key));
    }
    ok = last.cert != NULL && last.key != NULL &&
         SSL_CTX_use_cert_and_key(ssl, last.cert, last.key, NULL, 1) == 1;
    pthread_mutex_unlock(&lock);
    return ok;
}

int tls_load_keyed(SSL_CTX *ssl, const struct tls_keyed *keyed, char **ret_error)
{
    CLEANUP(pem_reader_fini)
    struct pem_reader cas = {.rest = bytes_str(keyed->ca != NULL ? keyed->ca : "")};
    size_t count = 0;

    if (!use_keyed_pair(ssl, keyed))
        return refuse(ret_error, "this host's key", "it cannot be used for TLS");
    for (X509 *ca; (ca = next_cert(&cas)) != NULL; X509_free(ca))
        count += X509_STORE_add_cert(SSL_CTX_get_cert_store(ssl), ca) == 1;
    if (keyed->ca != NULL && count == 0)
        return refuse(ret_error, "this host's CAs", "there is no certificate in them");
    return 0;
}

/* A certificate that comes alone is sent with the intermediate CAs that are trusted here. OpenSSL would
 * add a root too, possibly another one of that name, which can get a good certificate refused: for its
 * weak key, or for a serial number that is on a revocation list. */
void tls_complete_chain(SSL_CTX *ssl)
{
    STACK_OF(X509) *chain = NULL;

    SSL_CTX_get0_chain_certs(ssl, &chain);
    if (SSL_CTX_get0_certificate(ssl) != NULL && sk_X509_num(chain) <= 0)
        (void)SSL_CTX_build_cert_chain(ssl, SSL_BUILD_CHAIN_FLAG_NO_ROOT |
                                                SSL_BUILD_CHAIN_FLAG_IGNORE_ERROR);
    ERR_clear_error();
}

/* Adds the lists that follow each other in `der`. False: there is none, or something else follows. */
static bool decode_crls(struct bytes der, STACK_OF(X509_CRL) * crls)
{
    size_t done = 0;

    while (done < der.len) {
        const unsigned char *at = der.data + done;
        X509_CRL *crl = d2i_X509_CRL(NULL, &at, (long)(der.len - done));

        if (crl == NULL)
            return false;
        if (sk_X509_CRL_push(crls, crl) <= 0)
            PANIC("OpenSSL is out of memory");
        sk_X509_REVOKED_sort(X509_CRL_get_REVOKED(crl));
        done = (size_t)(at - der.data);
        while (done < der.len && isspace(der.data[done]))
            done++;
    }
    return done > 0;
}

static int refuse_next_crl(char **ret_error, const char *path, STACK_OF(X509_CRL) * crls)
{
    CLEANUP(freep) char *why =
        xasprintf("revocation list %d is cut off or malformed", sk_X509_CRL_num(crls) + 1);

    return refuse(ret_error, path, why);
}

/* Unlike a CA file, this one admits more with each part that is skipped, so none may be. */
static int read_crls(const char *path, const struct buf *data, STACK_OF(X509_CRL) * crls,
                     char **ret_error)
{
    struct bytes text = buf_bytes(data);
    CLEANUP(pem_reader_fini) struct pem_reader pem = {.rest = text};
    bool is_binary = pem_is_binary(text);

    if (is_binary && decode_crls(text, crls))
        return 0;
    if (is_binary && holds(data, "-----BEGIN "))
        return refuse(ret_error, path,
                      "it mixes PEM with binary data; convert all revocation lists to PEM");
    if (is_binary && text.data[0] == 0x30)
        return refuse_next_crl(ret_error, path, crls);
    if (pem_is_damaged(text))
        return refuse(ret_error, path,
                      "a PEM block in it is cut off or malformed, or its BEGIN line is indented");
    while (pem_next(&pem))
        if (!decode_crls(buf_bytes(&pem.der), crls) && pem_is_of_kind(pem.type, PEM_KIND_CRL))
            return refuse_next_crl(ret_error, path, crls);
    if (sk_X509_CRL_num(crls) == 0)
        return refuse_content(ret_error, path, "there is no revocation list in it", data,
                              PEM_KIND_CRL);
    return 0;
}

int tls_read_crls(const char *crl_file, STACK_OF(X509_CRL) * *ret, char **ret_error)
{
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    STACK_OF(X509_CRL) * crls;
    int r = tls_read_file(crl_file, &data, ret_error);

    if (r < 0)
        return r;
    crls = sk_X509_CRL_new_null();
    r = read_crls(crl_file, &data, crls, ret_error);
    if (r < 0) {
        sk_X509_CRL_pop_free(crls, X509_CRL_free);
        return r;
    }
    ERR_clear_error();
    *ret = crls;
    return 0;
}
