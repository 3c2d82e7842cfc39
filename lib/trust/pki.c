/* Keys and X.509 certificates. */
#include "lib/trust/pki.h"

#include <inttypes.h>
#include <openssl/err.h>
#include <openssl/hmac.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/x509v3.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include "lib/util/hash/sha256.h"
#include "lib/util/xmalloc.h"

enum {
    SERIAL_BITS = 127,
    SECURITY_BITS_MIN = 112,
    /* 2000-01-01. An authority made by a host whose clock is ahead must be valid for the others. */
    AUTHORITY_NOT_BEFORE = 946684800,
    MEMO_SLOTS = 2048,
    /* Unauthenticated callers choose some of the inputs, so the memory is bounded. */
    MEMO_TEXT_BYTES_MAX = 2048,
};

/* OpenSSL's error queue belongs to the thread, and a TLS call would take what is left for its own. */
static void key_freep(EVP_PKEY **key)
{
    EVP_PKEY_free(*key);
    ERR_clear_error();
}

static void cert_freep(X509 **cert)
{
    X509_free(*cert);
    ERR_clear_error();
}

static void bio_freep(BIO **bio)
{
    BIO_free(*bio);
}

/* ---- remembered results ---- */

/* OpenSSL 3.0 takes longer to decode a key or a certificate than to sign, and trustd asks the same in
 * every round. So a function whose result depends only on its arguments remembers it, by their hash. */
struct memo {
    uint8_t question[SHA256_BYTES];
    char *text;
    bool is_true;
    struct pki_facts facts;
};

static pthread_mutex_t memos_lock = PTHREAD_MUTEX_INITIALIZER;
static struct memo memos[MEMO_SLOTS];

static struct memo *slot_of(const struct memo *m)
{
    return &memos[(m->question[0] << 8 | m->question[1]) % MEMO_SLOTS];
}

static struct memo memo_copy(struct memo m)
{
    m.text = m.text != NULL ? xstrdup(m.text) : NULL;
    return m;
}

static struct bytes argument(const char *text)
{
    return bytes_str(text != NULL ? text : "");
}

/* Sets all of *ret, whose text is the caller's. After a miss, the caller adds the result and keeps it. */
static bool memo_find(const char *function, struct bytes a, struct bytes b, struct memo *ret)
{
    uint8_t parts[3][SHA256_BYTES];
    bool is_found;

    *ret = (struct memo){0};
    sha256_of(bytes_str(function), parts[0]);
    sha256_of(a, parts[1]);
    sha256_of(b, parts[2]);
    sha256_of(bytes_of(parts, sizeof(parts)), ret->question);
    pthread_mutex_lock(&memos_lock);
    is_found = memcmp(slot_of(ret)->question, ret->question, SHA256_BYTES) == 0;
    if (is_found)
        *ret = memo_copy(*slot_of(ret));
    pthread_mutex_unlock(&memos_lock);
    return is_found;
}

static void memo_keep(const struct memo *m)
{
    if (m->text != NULL && strlen(m->text) > MEMO_TEXT_BYTES_MAX)
        return;
    pthread_mutex_lock(&memos_lock);
    free(slot_of(m)->text);
    *slot_of(m) = memo_copy(*m);
    pthread_mutex_unlock(&memos_lock);
}

/* Returns `text`. A failure is not remembered. */
static char *memo_keep_text(struct memo *m, char *text)
{
    m->text = text;
    if (text != NULL)
        memo_keep(m);
    return text;
}

static bool memo_keep_truth(struct memo *m, bool is_true)
{
    m->is_true = is_true;
    memo_keep(m);
    return is_true;
}

/* ---- PEM ---- */

static int no_password(char *buffer, int size, int writing, void *user)
{
    return -1;
}

static EVP_PKEY *read_key(const char *pem)
{
    CLEANUP(bio_freep) BIO *in = BIO_new_mem_buf(pem, -1);

    return PEM_read_bio_PrivateKey(in, NULL, no_password, NULL);
}

static EVP_PKEY *read_public_key(const char *pem)
{
    CLEANUP(bio_freep) BIO *in = BIO_new_mem_buf(pem, -1);

    return PEM_read_bio_PUBKEY(in, NULL, no_password, NULL);
}

static X509 *read_cert(const char *pem)
{
    CLEANUP(bio_freep) BIO *in = BIO_new_mem_buf(pem, -1);

    return PEM_read_bio_X509(in, NULL, no_password, NULL);
}

static char *text_of(BIO *out)
{
    char *data;
    long len = BIO_get_mem_data(out, &data);

    return xstrndup(data, (size_t)len);
}

static char *write_public_key(const EVP_PKEY *key)
{
    CLEANUP(bio_freep) BIO *out = BIO_new(BIO_s_mem());

    return key != NULL && PEM_write_bio_PUBKEY(out, key) == 1 ? text_of(out) : NULL;
}

/* ---- keys ---- */

static void put_hex(const uint8_t data[SHA256_BYTES], char *ret, size_t size)
{
    for (size_t i = 0; i + 1 < size; i++)
        ret[i] = "0123456789abcdef"[(data[i / 2] >> (i % 2 == 0 ? 4 : 0)) & 15];
    ret[size - 1] = '\0';
}

void pki_random_hex(char *ret, size_t size)
{
    uint8_t data[SHA256_BYTES];

    if (size > PKI_ID_BYTES || RAND_priv_bytes(data, sizeof(data)) != 1)
        PANIC("OpenSSL has no random numbers");
    put_hex(data, ret, size);
}

void pki_hash_hex(struct bytes data, char ret[PKI_ID_BYTES])
{
    uint8_t hash[SHA256_BYTES];

    sha256_of(data, hash);
    put_hex(hash, ret, PKI_ID_BYTES);
}

bool pki_hash_matches(const char *secret, const char *hash)
{
    char own[PKI_ID_BYTES];

    pki_hash_hex(bytes_str(secret), own);
    return strlen(hash) == sizeof(own) - 1 && CRYPTO_memcmp(own, hash, sizeof(own)) == 0;
}

char *pki_key_new(void)
{
    CLEANUP(key_freep) EVP_PKEY *key = EVP_EC_gen("P-256");
    CLEANUP(bio_freep) BIO *out = BIO_new(BIO_s_secmem());

    if (key == NULL || PEM_write_bio_PrivateKey(out, key, NULL, NULL, 0, NULL, NULL) != 1)
        PANIC("OpenSSL cannot generate a P-256 key");
    return text_of(out);
}

char *pki_key_derive(const char *key, const char *purpose)
{
    /* ECPrivateKey (RFC 5915) without the public key, which OpenSSL computes. */
    static const uint8_t head[] = {0x30, 0x31, 0x02, 0x01, 0x01, 0x04, SHA256_BYTES};
    static const uint8_t curve[] = {0xa0, 0x0a, 0x06, 0x08, 0x2a, 0x86,
                                    0x48, 0xce, 0x3d, 0x03, 0x01, 0x07};
    uint8_t der[sizeof(head) + SHA256_BYTES + sizeof(curve)], *scalar = der + sizeof(head);
    CLEANUP(bio_freep) BIO *out = BIO_new(BIO_s_secmem());
    CLEANUP(key_freep) EVP_PKEY *derived = NULL;
    const unsigned char *at = der;
    struct memo m;

    if (memo_find(__func__, argument(key), argument(purpose), &m))
        return m.text;
    memcpy(der, head, sizeof(head));
    memcpy(scalar + SHA256_BYTES, curve, sizeof(curve));
    if (HMAC(EVP_sha256(), key, (int)strlen(key), (const unsigned char *)purpose, strlen(purpose),
             scalar, NULL) == NULL)
        PANIC("OpenSSL cannot compute an HMAC");
    scalar[0] &= 0x7f; /* below the order of the curve */
    derived = d2i_PrivateKey(EVP_PKEY_EC, NULL, &at, sizeof(der));
    OPENSSL_cleanse(der, sizeof(der));
    if (derived == NULL || PEM_write_bio_PrivateKey(out, derived, NULL, NULL, 0, NULL, NULL) != 1)
        PANIC("OpenSSL cannot derive a P-256 key");
    return memo_keep_text(&m, text_of(out));
}

char *pki_public_key(const char *key)
{
    CLEANUP(key_freep) EVP_PKEY *pair = NULL;
    struct memo m;

    if (memo_find(__func__, argument(key), argument(NULL), &m))
        return m.text;
    pair = read_key(key);
    return memo_keep_text(&m, write_public_key(pair));
}

char *pki_public_key_from_der(struct bytes der)
{
    const unsigned char *at = der.data;
    CLEANUP(key_freep) EVP_PKEY *key = NULL;
    struct memo m;

    if (memo_find(__func__, der, argument(NULL), &m))
        return m.text;
    key = d2i_PUBKEY(NULL, &at, (long)der.len);
    return memo_keep_text(&m, write_public_key(key));
}

char *pki_public_key_from_request(const char *request)
{
    CLEANUP(bio_freep) BIO *in = BIO_new_mem_buf(request, -1);
    X509_REQ *req = PEM_read_bio_X509_REQ(in, NULL, no_password, NULL);
    CLEANUP(key_freep) EVP_PKEY *key = req != NULL ? X509_REQ_get_pubkey(req) : NULL;
    bool is_signed = key != NULL && X509_REQ_verify(req, key) == 1;

    X509_REQ_free(req);
    return is_signed ? write_public_key(key) : NULL;
}

static bool id_of(const EVP_PKEY *key, char ret[PKI_ID_BYTES])
{
    unsigned char *der = NULL;
    int len = key != NULL ? i2d_PUBKEY(key, &der) : 0;

    if (len > 0)
        pki_hash_hex((struct bytes){der, (size_t)len}, ret);
    OPENSSL_free(der);
    return len > 0;
}

bool pki_key_id(const char *public_key, char ret[PKI_ID_BYTES])
{
    CLEANUP(key_freep) EVP_PKEY *key = NULL;
    struct memo m;

    if (!memo_find(__func__, argument(public_key), argument(NULL), &m)) {
        key = read_public_key(public_key);
        if (!id_of(key, m.facts.key_id))
            return false;
        memo_keep(&m);
    }
    memcpy(ret, m.facts.key_id, PKI_ID_BYTES);
    return true;
}

bool pki_is_strong(const char *public_key)
{
    CLEANUP(key_freep) EVP_PKEY *key = read_public_key(public_key);

    return key != NULL && EVP_PKEY_get_security_bits(key) >= SECURITY_BITS_MIN;
}

/* ---- making certificates ---- */

static int64_t seconds_of(const ASN1_TIME *time)
{
    struct tm tm;

    return ASN1_TIME_to_tm(time, &tm) == 1 ? timegm(&tm) : 0;
}

static X509 *cert_new(EVP_PKEY *key, int64_t not_before, int64_t not_after)
{
    CLEANUP(cert_freep) X509 *cert = X509_new();
    BIGNUM *serial = BN_new();
    bool ok = key != NULL && X509_set_version(cert, X509_VERSION_3) == 1 &&
              BN_rand(serial, SERIAL_BITS, BN_RAND_TOP_ONE, BN_RAND_BOTTOM_ANY) == 1 &&
              BN_to_ASN1_INTEGER(serial, X509_get_serialNumber(cert)) != NULL &&
              ASN1_TIME_set(X509_getm_notBefore(cert), not_before) != NULL &&
              ASN1_TIME_set(X509_getm_notAfter(cert), not_after) != NULL &&
              X509_set_pubkey(cert, key) == 1;

    BN_free(serial);
    return ok ? TAKE(cert) : NULL;
}

static bool add_name(X509 *cert, const char *field, const char *value)
{
    return X509_NAME_add_entry_by_txt(X509_get_subject_name(cert), field, MBSTRING_UTF8,
                                      (const unsigned char *)value, -1, -1, 0) == 1;
}

static bool add_extension(X509 *cert, X509 *issuer, int nid, const char *value)
{
    X509_EXTENSION *extension;
    X509V3_CTX ctx;
    bool ok;

    X509V3_set_ctx(&ctx, issuer, cert, NULL, NULL, 0);
    extension = X509V3_EXT_conf_nid(NULL, &ctx, nid, value);
    ok = extension != NULL && X509_add_ext(cert, extension, -1) == 1;
    X509_EXTENSION_free(extension);
    return ok;
}

static char *sign(X509 *cert, bool is_authority, X509 *issuer, EVP_PKEY *issuer_key)
{
    CLEANUP(bio_freep) BIO *out = BIO_new(BIO_s_mem());
    bool ok = issuer_key != NULL &&
              X509_set_issuer_name(cert, X509_get_subject_name(issuer)) == 1 &&
              add_extension(cert, issuer, NID_basic_constraints,
                            is_authority ? "critical,CA:TRUE" : "critical,CA:FALSE") &&
              add_extension(cert, issuer, NID_key_usage,
                            is_authority ? "critical,keyCertSign,cRLSign"
                                         : "critical,digitalSignature") &&
              add_extension(cert, issuer, NID_subject_key_identifier, "hash") &&
              (issuer == cert ||
               add_extension(cert, issuer, NID_authority_key_identifier, "keyid:always")) &&
              X509_sign(cert, issuer_key, EVP_sha256()) > 0 && PEM_write_bio_X509(out, cert) == 1;

    return ok ? text_of(out) : NULL;
}

char *pki_self_signed(const char *key)
{
    CLEANUP(key_freep) EVP_PKEY *pair = NULL;
    CLEANUP(cert_freep) X509 *cert = NULL;
    struct memo m;

    if (memo_find(__func__, argument(key), argument(NULL), &m))
        return m.text;
    pair = read_key(key);
    cert = cert_new(pair, AUTHORITY_NOT_BEFORE, INT32_MAX);
    if (cert == NULL || !add_name(cert, "O", "conclave"))
        return NULL;
    return memo_keep_text(&m, sign(cert, false, cert, pair));
}

char *pki_authority(const char *key, const char *cluster, int64_t generation, int64_t expires)
{
    CLEANUP(key_freep) EVP_PKEY *pair = read_key(key);
    CLEANUP(cert_freep) X509 *cert = cert_new(pair, AUTHORITY_NOT_BEFORE, expires);
    char id[PKI_ID_BYTES], name[64];

    if (cert == NULL || !id_of(pair, id))
        return NULL;
    /* Verifiers look an issuer up by its name, and two members may rotate at the same time. */
    snprintf(name, sizeof(name), "Conclave CA %" PRId64 " %.8s", generation, id);
    if (!add_name(cert, "O", "conclave") || !add_name(cert, "OU", cluster) ||
        !add_name(cert, "CN", name))
        return NULL;
    return sign(cert, true, cert, pair);
}

char *pki_cross_sign(const char *authority, const struct pki_issuer *issuer)
{
    CLEANUP(cert_freep) X509 *own = read_cert(authority);
    CLEANUP(cert_freep) X509 *parent = read_cert(issuer->certificate);
    CLEANUP(key_freep) EVP_PKEY *parent_key = read_key(issuer->key);
    CLEANUP(cert_freep) X509 *cert = NULL;

    if (own == NULL || parent == NULL)
        return NULL;
    cert =
        cert_new(X509_get0_pubkey(own), AUTHORITY_NOT_BEFORE, seconds_of(X509_get0_notAfter(own)));
    if (cert == NULL || X509_set_subject_name(cert, X509_get_subject_name(own)) != 1)
        return NULL;
    return sign(cert, true, parent, parent_key);
}

/* OpenSSL parses this text, so the caller has checked that name and address have no comma. */
static char *alternative_names(const struct pki_subject *s)
{
    const char *role = trust_role_name(s->role);

    if (!trust_role_serves(s->role))
        return xasprintf("URI:urn:conclave:%s:%s", role, s->name);
    return xasprintf("URI:urn:conclave:%s:%s,%s:%s", role, s->name,
                     trust_is_ip(s->address) ? "IP" : "DNS", s->address);
}

static bool is_valid(const struct pki_subject *s)
{
    return trust_is_name(s->name) && (!trust_role_serves(s->role) || trust_is_address(s->address));
}

char *pki_issue(const struct pki_subject *s, int64_t now, int64_t lifetime_s,
                const struct pki_issuer *issuer)
{
    CLEANUP(cert_freep) X509 *parent = read_cert(issuer->certificate);
    CLEANUP(key_freep) EVP_PKEY *parent_key = read_key(issuer->key);
    CLEANUP(key_freep) EVP_PKEY *key = read_public_key(s->public_key);
    CLEANUP(cert_freep) X509 *cert = NULL;
    CLEANUP(freep) char *names = NULL;

    if (parent == NULL || key == NULL || !is_valid(s))
        return NULL;
    cert = cert_new(key, now - PKI_BACKDATE_S,
                    MIN(now + lifetime_s, seconds_of(X509_get0_notAfter(parent))));
    names = alternative_names(s);
    /* A common name is a user, which a host must not be. */
    if (cert == NULL || !add_name(cert, "O", "conclave") ||
        !add_name(cert, s->role == TRUST_CLIENT ? "CN" : "OU", s->name) ||
        !add_extension(cert, parent, NID_subject_alt_name, names) ||
        !add_extension(cert, parent, NID_ext_key_usage,
                       trust_role_serves(s->role) ? "serverAuth,clientAuth" : "clientAuth"))
        return NULL;
    return sign(cert, false, parent, parent_key);
}

/* ---- reading certificates ---- */

char *pki_first_certificate(const char *text)
{
    CLEANUP(cert_freep) X509 *cert = NULL;
    CLEANUP(bio_freep) BIO *out = BIO_new(BIO_s_mem());
    struct memo m;

    if (memo_find(__func__, argument(text), argument(NULL), &m))
        return m.text;
    cert = read_cert(text);
    if (cert == NULL || PEM_write_bio_X509(out, cert) != 1)
        return NULL;
    return memo_keep_text(&m, text_of(out));
}

bool pki_read(const char *certificate, struct pki_facts *ret)
{
    CLEANUP(cert_freep) X509 *cert = NULL;
    struct memo m;

    if (!memo_find(__func__, argument(certificate), argument(NULL), &m)) {
        cert = read_cert(certificate);
        if (cert == NULL || !id_of(X509_get0_pubkey(cert), m.facts.key_id))
            return false;
        m.facts.issued = seconds_of(X509_get0_notBefore(cert)) + PKI_BACKDATE_S;
        m.facts.expires = seconds_of(X509_get0_notAfter(cert));
        memo_keep(&m);
    }
    *ret = m.facts;
    return true;
}

bool pki_is_key_of(const char *key, const char *certificate)
{
    CLEANUP(key_freep) EVP_PKEY *pair = NULL;
    CLEANUP(cert_freep) X509 *cert = NULL;
    struct memo m;

    if (memo_find(__func__, argument(key), argument(certificate), &m))
        return m.is_true;
    pair = read_key(key);
    cert = read_cert(certificate);
    return pair != NULL && cert != NULL &&
           memo_keep_truth(&m, X509_check_private_key(cert, pair) == 1);
}

static bool has_issued(X509 *parent, X509 *cert)
{
    return X509_check_issued(parent, cert) == X509_V_OK &&
           X509_verify(cert, X509_get0_pubkey(parent)) == 1;
}

bool pki_is_issued_by(const char *certificate, const char *authority)
{
    CLEANUP(cert_freep) X509 *cert = NULL;
    CLEANUP(cert_freep) X509 *parent = NULL;
    struct memo m;

    if (memo_find(__func__, argument(certificate), argument(authority), &m))
        return m.is_true;
    cert = read_cert(certificate);
    parent = read_cert(authority);
    return cert != NULL && parent != NULL && memo_keep_truth(&m, has_issued(parent, cert));
}

bool pki_leads_to(const char *chain, const char *authority)
{
    CLEANUP(bio_freep) BIO *in = BIO_new_mem_buf(chain, -1);
    CLEANUP(cert_freep) X509 *anchor = read_cert(authority);
    CLEANUP(cert_freep) X509 *child = NULL;

    while (anchor != NULL) {
        CLEANUP(cert_freep) X509 *cert = PEM_read_bio_X509(in, NULL, no_password, NULL);

        if (cert == NULL || X509_check_ca(cert) != 1 || (child != NULL && !has_issued(cert, child)))
            return false;
        if (has_issued(anchor, cert))
            return true;
        X509_free(child);
        child = TAKE(cert);
    }
    return false;
}

bool pki_is_for(const char *certificate, const struct pki_subject *s)
{
    CLEANUP(cert_freep) X509 *cert = NULL;
    CLEANUP(key_freep) EVP_PKEY *key = NULL;
    CLEANUP(freep) char *names = alternative_names(s);
    CLEANUP(freep) char *subject = xasprintf("%s\n%s", names, s->public_key);
    X509_EXTENSION *has, *wanted;
    struct memo m;
    bool is_same;

    if (!is_valid(s))
        return false;
    if (memo_find(__func__, argument(certificate), argument(subject), &m))
        return m.is_true;
    cert = read_cert(certificate);
    key = read_public_key(s->public_key);
    if (cert == NULL || key == NULL || EVP_PKEY_eq(X509_get0_pubkey(cert), key) != 1)
        return false;
    has = X509_get_ext(cert, X509_get_ext_by_NID(cert, NID_subject_alt_name, -1));
    wanted = X509V3_EXT_conf_nid(NULL, NULL, NID_subject_alt_name, names);
    is_same =
        has != NULL && wanted != NULL &&
        ASN1_OCTET_STRING_cmp(X509_EXTENSION_get_data(has), X509_EXTENSION_get_data(wanted)) == 0;
    X509_EXTENSION_free(wanted);
    return memo_keep_truth(&m, is_same);
}

/* ---- signatures ---- */

enum { SIGNATURE_BYTES_MAX = 72 }; /* ECDSA P-256 in DER */

char *pki_sign(const char *key, const char *text)
{
    CLEANUP(key_freep) EVP_PKEY *pair = read_key(key);
    EVP_MD_CTX *ctx = EVP_MD_CTX_new();
    uint8_t signature[SIGNATURE_BYTES_MAX];
    char hex[2 * SIGNATURE_BYTES_MAX + 1];
    size_t len = sizeof(signature);
    bool ok = pair != NULL && ctx != NULL &&
              EVP_DigestSignInit(ctx, NULL, EVP_sha256(), NULL, pair) == 1 &&
              EVP_DigestSign(ctx, signature, &len, (const uint8_t *)text, strlen(text)) == 1 &&
              OPENSSL_buf2hexstr_ex(hex, sizeof(hex), NULL, signature, len, '\0') == 1;

    EVP_MD_CTX_free(ctx);
    return ok ? xstrdup(hex) : NULL;
}

bool pki_has_signed(const char *certificate, const char *text, const char *signature)
{
    CLEANUP(cert_freep) X509 *cert = read_cert(certificate);
    EVP_MD_CTX *ctx = EVP_MD_CTX_new();
    uint8_t raw[SIGNATURE_BYTES_MAX];
    size_t len;
    bool ok = cert != NULL && ctx != NULL && X509_get0_pubkey(cert) != NULL &&
              OPENSSL_hexstr2buf_ex(raw, sizeof(raw), &len, signature, '\0') == 1 &&
              EVP_DigestVerifyInit(ctx, NULL, EVP_sha256(), NULL, X509_get0_pubkey(cert)) == 1 &&
              EVP_DigestVerify(ctx, raw, len, (const uint8_t *)text, strlen(text)) == 1;

    EVP_MD_CTX_free(ctx);
    return ok;
}
