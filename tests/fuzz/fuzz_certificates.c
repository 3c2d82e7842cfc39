/*
 * The rules for a TLS peer's certificates. The input replaces the link of a valid chain that its first
 * byte chooses, and is signed again. OpenSSL must confirm the signatures and times of an accepted chain.
 */
#include <assert.h>
#include <openssl/err.h>

#include "lib/tls/tls_internal.h"
#include "tests/fuzz/fuzz_chain.h"

enum { SIGNATURE_BYTES = 64, SECURITY_LEVEL = 2 };

static X509 *valid_link(enum fuzz_link link)
{
    static X509 *chain[FUZZ_LINKS];

    if (chain[link] == NULL)
        chain[link] = fuzz_chain_new(link);
    return chain[link];
}

/* In place, because X509_sign would also repair the encoding. */
static void sign(struct buf *der)
{
    const uint8_t *at = der->data, *start;
    uint8_t signature[SIGNATURE_BYTES];
    EVP_MD_CTX *ctx;
    int tag, class;
    long len;

    if (der->len < SIGNATURE_BYTES ||
        ASN1_get_object(&at, &len, &tag, &class, (long)der->len) != V_ASN1_CONSTRUCTED)
        return;
    start = at;
    if (ASN1_get_object(&at, &len, &tag, &class, len) != V_ASN1_CONSTRUCTED)
        return;
    ctx = EVP_MD_CTX_new();
    EVP_DigestSignInit(ctx, NULL, NULL, NULL, fuzz_chain_key());
    EVP_DigestSign(ctx, signature, &(size_t){SIGNATURE_BYTES}, start, (size_t)(at + len - start));
    EVP_MD_CTX_free(ctx);
    memcpy(der->data + der->len - SIGNATURE_BYTES, signature, SIGNATURE_BYTES);
}

static void check_accepted(const STACK_OF(X509) * chain, const X509 *root)
{
    int top = sk_X509_num(chain) - 1;

    assert(X509_cmp(sk_X509_value(chain, top), root) == 0);
    for (int i = 0; i < top; i++) {
        X509 *cert = sk_X509_value(chain, i);

        assert(X509_verify(cert, X509_get0_pubkey(sk_X509_value(chain, i + 1))) == 1);
        assert(X509_cmp_current_time(X509_get0_notAfter(cert)) >= 0);
    }
}

static bool verify_with(X509 *cert, enum fuzz_link link)
{
    X509 *chain[] = {valid_link(FUZZ_LEAF), valid_link(FUZZ_INTERMEDIATE), valid_link(FUZZ_ROOT)};
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    X509_STORE *trusted = X509_STORE_new();
    STACK_OF(X509) *sent = sk_X509_new_null();
    CLEANUP(freep) char *why = NULL;
    int code;

    chain[link] = cert;
    X509_STORE_add_cert(trusted, chain[FUZZ_ROOT]);
    sk_X509_push(sent, chain[FUZZ_INTERMEDIATE]);
    X509_STORE_CTX_init(ctx, trusted, chain[FUZZ_LEAF], sent);
    X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(ctx), SECURITY_LEVEL);
    code = tls_chain_verify(ctx, TLS_CLIENT, &why);
    assert((code == X509_V_OK) == (why == NULL));
    if (code == X509_V_OK)
        check_accepted(X509_STORE_CTX_get0_chain(ctx), chain[FUZZ_ROOT]);
    X509_STORE_CTX_free(ctx);
    X509_STORE_free(trusted);
    sk_X509_free(sent);
    return code == X509_V_OK;
}

static void find_role(X509 *cert)
{
    static struct tls_trust trust;
    static struct tls_context ctx = {.trust = &trust};
    static struct tls_stream stream = {.ctx = &ctx};
    const char *why;

    if (ctx.ssl == NULL) {
        ctx.ssl = SSL_CTX_new(TLS_method());
        stream.ssl = SSL_new(ctx.ssl);
    }
    tls_trust_verify(&stream, cert, &why);
}

static void match_names(X509 *cert)
{
    static const char *const hosts[] = {"h.a.test", "10.0.0.1", "fd00::1"};

    free(tls_common_name(cert));
    free(tls_subject(cert));
    tls_cert_has_names(cert);
    for (size_t i = 0; i < ARRAY_LEN(hosts); i++)
        if (!tls_cert_is_for(cert, hosts[i]))
            free(tls_cert_mismatch(cert, hosts[i]));
}

static void run(struct bytes input)
{
    enum fuzz_link link = fuzz_take_byte(&input) % FUZZ_LINKS;
    CLEANUP(buf_fini) struct buf der = BUF_INIT;
    X509 *cert;

    buf_append_bytes(&der, input);
    sign(&der);
    cert = d2i_X509(NULL, &(const uint8_t *){der.data}, (long)der.len);
    if (cert != NULL) {
        if (link == FUZZ_LEAF)
            tls_cert_ignore_key_usage(cert);
        if (verify_with(cert, link))
            find_role(cert);
        free(tls_cert_explain_signature(cert));
        match_names(cert);
    }
    X509_free(cert);
    ERR_clear_error();
}

/* ---- seeds ---- */

static void add_certificate(struct fuzz_corpus *c, enum fuzz_link link, const X509 *cert)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    uint8_t *der = NULL;
    int len = i2d_X509(cert, &der);

    buf_append_u8(&b, link);
    buf_append(&b, der, (size_t)len);
    OPENSSL_free(der);
    fuzz_add(c, buf_bytes(&b));
}

static void add_leaf_with_key(struct fuzz_corpus *c, int algorithm, ASN1_OBJECT *curve,
                              struct bytes key)
{
    X509 *cert = fuzz_chain_new(FUZZ_LEAF);

    X509_PUBKEY_set0_param(X509_get_X509_PUBKEY(cert), OBJ_nid2obj(algorithm),
                           curve != NULL ? V_ASN1_OBJECT : V_ASN1_NULL, curve,
                           OPENSSL_memdup(key.data, key.len), (int)key.len);
    X509_sign(cert, fuzz_chain_key(), NULL);
    add_certificate(c, FUZZ_LEAF, cert);
    X509_free(cert);
}

/* A leaf signs nothing here, so any point and any odd modulus will do. */
static void add_other_keys(struct fuzz_corpus *c)
{
    EC_GROUP *group = EC_GROUP_new_by_curve_name(NID_X9_62_prime256v1);
    CLEANUP(buf_fini) struct buf rsa = BUF_INIT;
    uint8_t point[65];

    EC_POINT_point2oct(group, EC_GROUP_get0_generator(group), POINT_CONVERSION_UNCOMPRESSED, point,
                       sizeof(point), NULL);
    EC_GROUP_free(group);
    add_leaf_with_key(c, NID_X9_62_id_ecPublicKey, OBJ_nid2obj(NID_X9_62_prime256v1),
                      bytes_of(point, sizeof(point)));
    buf_append_bytes(&rsa, BYTES_LIT("\x30\x82\1\x0a\2\x82\1\1\0"));
    for (int i = 0; i < 256; i++)
        buf_append_u8(&rsa, 0xc5);
    buf_append_bytes(&rsa, BYTES_LIT("\2\3\1\0\1"));
    add_leaf_with_key(c, NID_rsaEncryption, NULL, buf_bytes(&rsa));
}

static void seed(struct fuzz_corpus *c)
{
    if (!verify_with(valid_link(FUZZ_LEAF), FUZZ_LEAF))
        PANIC("the unchanged chain is refused");
    for (enum fuzz_link link = 0; link < FUZZ_LINKS; link++)
        add_certificate(c, link, valid_link(link));
    add_other_keys(c);
}

const struct fuzz_target fuzz_certificates = {
    .name = "certificates", .runs = 1000, .long_runs = 10000, .seed = seed, .run = run};
