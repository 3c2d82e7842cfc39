/* The files of a TLS context. A PEM block that OpenSSL writes again must be read as the same. */
#include <assert.h>
#include <openssl/err.h>
#include <openssl/pem.h>

#include "lib/tls/tls_etcd.h"
#include "lib/tls/tls_internal.h"
#include "lib/util/text/pem.h"
#include "tests/fuzz/fuzz_chain.h"

enum part { BLOCKS, KEY_PAIR, CRL, REVOKED };

static struct bytes content_of(BIO *memory)
{
    char *data;
    long len = BIO_get_mem_data(memory, &data);

    return bytes_of(data, (size_t)len);
}

static void check_round_trip(struct bytes der)
{
    CLEANUP(pem_reader_fini) struct pem_reader pem = {0};
    BIO *out = BIO_new(BIO_s_mem());
    bool is_found;

    PEM_write_bio(out, "X", "", der.data, (long)der.len);
    pem.rest = content_of(out);
    is_found = pem_next(&pem);
    assert(is_found && !pem.go_skips && bytes_eq(buf_bytes(&pem.der), der));
    BIO_free(out);
}

static void read_blocks(struct bytes input)
{
    CLEANUP(pem_reader_fini) struct pem_reader pem = {.rest = input}, key = {.rest = input};

    while (pem_next(&pem))
        check_round_trip(buf_bytes(&pem.der));
    assert(pem.skipped == 0 || pem_is_damaged(input));
    pem_next_private_key(&key);
    for (enum pem_kind kind = 0; kind <= PEM_KIND_CRL; kind++)
        free(pem_explain(input, kind));
}

static void read_key_pair(struct bytes input)
{
    const char *path = fuzz_file("pair.pem", input);
    const struct tls_args args = {.cert_file = path, .key_file = path, .ca_file = path};
    CLEANUP(freep) char *why = NULL;
    struct tls_context *ctx = NULL;
    int r = tls_context_new(&args, &ctx, &why);

    assert((r == 0) == (why == NULL));
    if (r == 0)
        tls_context_verify_cas(ctx, &why);
    tls_context_free(ctx);
    free(tls_cert_expiry(path, 30));
    free(tls_etcd_skips_block(path, true));
    free(tls_etcd_skips_system_ca(path));
    ERR_clear_error();
}

static void read_crl(struct bytes input)
{
    static SSL_CTX *ssl;
    const char *path = fuzz_file("list.crl", input);
    CLEANUP(freep) char *why = NULL;
    struct tls_crls *crls = NULL;
    int r;

    if (ssl == NULL) {
        X509 *root = fuzz_chain_new(FUZZ_ROOT);

        ssl = SSL_CTX_new(TLS_method());
        X509_STORE_add_cert(SSL_CTX_get_cert_store(ssl), root);
        X509_free(root);
    }
    r = tls_crls_load(path, ssl, NULL, &crls, &why);
    assert((r == 0) == (why == NULL));
    tls_crls_free(crls);
    free(tls_etcd_cannot_read_crl(path, false));
    free(tls_etcd_cannot_read_crl(path, true));
    ERR_clear_error();
}

/* If the file is accepted, each of its lines must be in effect. */
static void read_revoked(struct bytes input)
{
    struct tls_trust *t = tls_trust_new(fuzz_dir(), NULL);
    CLEANUP(freep) char *why = NULL;
    int r;

    fuzz_file("revoked", input);
    r = tls_trust_load(t, &t->own, &why);
    assert((r == 0) == (why == NULL));
    while (r == 0 && input.len > 0) {
        bool is_line_end = input.data[0] == '\n' || input.data[0] == '\0';
        size_t length = is_line_end ? 1 : TLS_KEY_ID_CHARS;

        assert(length <= input.len);
        assert(is_line_end || tls_trust_is_revoked(t, (const char *)input.data));
        input.data += length;
        input.len -= length;
        assert(is_line_end || input.len == 0 || input.data[0] == '\n' || input.data[0] == '\0');
    }
    tls_trust_free(t);
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {[BLOCKS] = read_blocks,
                                       [KEY_PAIR] = read_key_pair,
                                       [CRL] = read_crl,
                                       [REVOKED] = read_revoked};

    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

/* ---- seeds ---- */

static void add_written(struct fuzz_corpus *c, enum part part, BIO *out)
{
    fuzz_add_kind(c, part, content_of(out));
    fuzz_add_kind(c, BLOCKS, content_of(out));
    (void)BIO_reset(out);
}

static void seed(struct fuzz_corpus *c)
{
    CLEANUP(freep) char *revoked = xasprintf("%064x\n\n%064x\n", 0xbeefU, 1U);
    X509 *root = fuzz_chain_new(FUZZ_ROOT);
    X509_CRL *crl = X509_CRL_new();
    BIO *out = BIO_new(BIO_s_mem());

    PEM_write_bio_X509(out, root);
    PEM_write_bio_PrivateKey(out, fuzz_chain_key(), NULL, NULL, 0, NULL, NULL);
    add_written(c, KEY_PAIR, out);
    X509_CRL_set_version(crl, X509_CRL_VERSION_2);
    X509_CRL_set_issuer_name(crl, X509_get_subject_name(root));
    X509_CRL_set1_lastUpdate(crl, X509_get0_notBefore(root));
    X509_CRL_sign(crl, fuzz_chain_key(), NULL);
    PEM_write_bio_X509_CRL(out, crl);
    add_written(c, CRL, out);
    i2d_X509_CRL_bio(out, crl);
    add_written(c, CRL, out);
    fuzz_add_kind(
        c, BLOCKS,
        BYTES_LIT("\xef\xbb\xbf-----BEGIN EC PRIVATE KEY-----\r\nProc-Type: 4,ENCRYPTED\r\n"
                  "\r\nYW Jj\r\nYQ==\r\n-----END EC PRIVATE KEY-----\r\n"));
    fuzz_add_kind(c, REVOKED, bytes_str(revoked));
    BIO_free(out);
    X509_CRL_free(crl);
    X509_free(root);
}

const struct fuzz_target fuzz_pem = {
    .name = "pem", .runs = 900, .long_runs = 9000, .seed = seed, .run = run};
