/* See tls_etcd.h. */
#include "lib/tls/tls_etcd.h"

#include <openssl/err.h>
#include "lib/tls/tls_internal.h"
#include "lib/util/pem.h"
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

char *tls_etcd_skips_system_ca(const char *pem_file)
{
    CLEANUP(buf_fini_secret) struct buf data = BUF_INIT;
    CLEANUP(pem_reader_fini) struct pem_reader pem = {0};
    CLEANUP(freep) char *error = NULL;

    if (tls_read_file(pem_file, &data, &error) < 0)
        return NULL;
    pem.rest = buf_bytes(&data);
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

char *tls_etcd_cannot_read_crl(const char *crl_file)
{
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    CLEANUP(freep) char *error = NULL;

    if (tls_read_file(crl_file, &data, &error) < 0 || begins_with_pem_crl(buf_bytes(&data)) ||
        is_one_der_crl(buf_bytes(&data)))
        return NULL;
    ERR_clear_error();
    return xasprintf(
        "etcd cannot read %s, and then refuses every certificate, which Conclave would not. Save "
        "it as PEM in plain ASCII, with no byte order mark or text before BEGIN X509 CRL",
        crl_file);
}
