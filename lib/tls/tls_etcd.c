/* See tls_etcd.h. */
#include "lib/tls/tls_etcd.h"

#include <dirent.h>
#include <fnmatch.h>
#include <openssl/err.h>
#include <string.h>
#include "lib/tls/tls_internal.h"
#include "lib/util/text/pem.h"
#include "lib/util/xmalloc.h"

static bool go_reads(struct bytes text, struct bytes der)
{
    CLEANUP(pem_reader_fini) struct pem_reader pem = {.rest = text};

    while (pem_next(&pem))
        if (!pem.go_skips && bytes_eq(buf_bytes(&pem.der), der))
            return true;
    return false;
}

/* Counts from 1; 0: none. An operator may have appended a skipped CA again to make it work. */
static size_t find_skipped_block(struct bytes text, bool is_bundle)
{
    CLEANUP(pem_reader_fini) struct pem_reader pem = {.rest = text};

    for (size_t intact = 1; pem_next(&pem); intact++) {
        if (pem.go_skips && !(is_bundle && go_reads(text, buf_bytes(&pem.der))))
            return intact + pem.skipped;
        if (!is_bundle)
            break;
    }
    return 0;
}

char *tls_etcd_skips_block(const char *pem_file, bool is_bundle)
{
    CLEANUP(buf_fini_secret) struct buf data = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    size_t number;

    if (tls_read_file(pem_file, &data, &error) < 0 ||
        (number = find_skipped_block(buf_bytes(&data), is_bundle)) == 0)
        return NULL;
    return xasprintf(
        "etcd skips PEM block %zu of %s, because a byte order mark precedes it or one of its lines "
        "ends in a control or non-ASCII character, and Conclave would trust it. Delete that block, "
        "or only those characters if it should be trusted",
        number, pem_file);
}

/* A TRUSTED CERTIFICATE is a certificate with OpenSSL's trust settings after it. */
static bool has_as_plain_certificate(struct bytes text, struct bytes der)
{
    CLEANUP(pem_reader_fini) struct pem_reader pem = {.rest = text};

    while (pem_next(&pem))
        if (!pem.go_skips && bytes_eq(pem.type, BYTES_LIT("CERTIFICATE")) && pem.der.len != 0 &&
            bytes_has_prefix(der, buf_bytes(&pem.der)))
            return true;
    return false;
}

static bool begins_with_der_certificate(struct bytes data)
{
    const unsigned char *at = data.data;
    X509 *certificate = data.len != 0 ? d2i_X509(NULL, &at, (long)data.len) : NULL;
    bool found = certificate != NULL;

    X509_free(certificate);
    ERR_clear_error();
    return found;
}

char *tls_etcd_skips_system_ca(const char *pem_file)
{
    CLEANUP(buf_fini_secret) struct buf data = BUF_INIT;
    CLEANUP(pem_reader_fini) struct pem_reader pem = {0};
    CLEANUP(freep) char *error = NULL;

    if (pem_file == NULL)
        pem_file = X509_get_default_cert_file();
    if (tls_read_file(pem_file, &data, &error) < 0)
        return NULL;
    pem.rest = buf_bytes(&data);
    if (begins_with_der_certificate(pem.rest))
        return xasprintf(
            "etcd skips %s, because it is not PEM, and Conclave could trust it. Delete "
            "it, or convert it with openssl x509 if it should be trusted",
            pem_file);
    for (size_t intact = 1; pem_next(&pem); intact++)
        if (pem_is_of_kind(pem.type, PEM_KIND_CERTIFICATE) &&
            !bytes_eq(pem.type, BYTES_LIT("CERTIFICATE")) &&
            !has_as_plain_certificate(buf_bytes(&data), buf_bytes(&pem.der)))
            return xasprintf("etcd skips PEM block %zu of %s, because it does not begin with BEGIN "
                             "CERTIFICATE, and Conclave would trust it. Delete that block, or "
                             "convert it with openssl x509 if it should be trusted",
                             intact + pem.skipped, pem_file);
    return tls_etcd_skips_block(pem_file, true);
}

/* Go reads every file of the directory, and OpenSSL only those that a subject's hash names. */
static char *skips_hashed_ca_in(const char *path)
{
    DIR *dir = opendir(path);
    char *why = NULL;

    if (dir == NULL)
        return NULL;
    for (const struct dirent *e; why == NULL && (e = readdir(dir)) != NULL;) {
        CLEANUP(freep) char *file = xasprintf("%s/%s", path, e->d_name);

        if (strspn(e->d_name, "0123456789abcdefABCDEF") == 8 &&
            fnmatch(".[0-9]*", e->d_name + 8, 0) == 0)
            why = tls_etcd_skips_system_ca(file);
    }
    closedir(dir);
    return why;
}

char *tls_etcd_skips_hashed_ca(const char *dirs)
{
    CLEANUP(freep) char *list = xstrdup(dirs != NULL ? dirs : X509_get_default_cert_dir());
    char *why = NULL;

    for (char *rest = list; why == NULL && rest != NULL;)
        why = skips_hashed_ca_in(strsep(&rest, ":"));
    return why;
}

/* Go's ParseRevocationList, which etcd has since 3.6, ignores what follows the first list. */
static bool begins_with_der_crl_2(struct bytes data)
{
    const unsigned char *at = data.data;
    X509_CRL *crl = d2i_X509_CRL(NULL, &at, (long)data.len);
    bool found = crl != NULL && X509_CRL_get_version(crl) == X509_CRL_VERSION_2;

    X509_CRL_free(crl);
    return found;
}

static bool is_one_der_crl(struct bytes data)
{
    const unsigned char *at = data.data;
    X509_CRL *crl = d2i_X509_CRL(NULL, &at, (long)data.len);
    bool is_whole = crl != NULL && at == data.data + data.len;

    X509_CRL_free(crl);
    return is_whole;
}

/* Go's ParseCRL takes a file for PEM only by its very first bytes. */
static bool begins_with_pem_crl(struct bytes text)
{
    CLEANUP(pem_reader_fini) struct pem_reader pem = {.rest = text};

    return bytes_has_prefix(text, BYTES_LIT("-----BEGIN X509 CRL")) && pem_next(&pem) &&
           !pem.go_skips && bytes_eq(pem.type, BYTES_LIT("X509 CRL"));
}

char *tls_etcd_cannot_read_crl(const char *crl_file, bool is_3_6_or_later)
{
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    CLEANUP(freep) char *error = NULL;

    if (tls_read_file(crl_file, &data, &error) < 0)
        return NULL;
    if (is_3_6_or_later ? begins_with_der_crl_2(buf_bytes(&data))
                        : begins_with_pem_crl(buf_bytes(&data)) || is_one_der_crl(buf_bytes(&data)))
        return NULL;
    ERR_clear_error();
    return xasprintf(
        "etcd cannot read %s, and then refuses every certificate, which Conclave would not. Save "
        "it as %s",
        crl_file,
        is_3_6_or_later
            ? "a CRL of version 2 in DER, the only form that etcd 3.6 and later read"
            : "PEM in plain ASCII, with no byte order mark or text before BEGIN X509 CRL");
}
