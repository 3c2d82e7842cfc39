/*
 * Whether a certificate is encoded in DER, as far as Go's parser insists on it. OpenSSL also decodes
 * BER, in which the two could read different things. Like Go, this accepts default values that are
 * written out, unsorted sets, and anything in an unknown extension.
 */
#include "lib/tls/tls_internal.h"

#include <limits.h>
#include <string.h>
#include "lib/util/macros.h"

enum {
    TAG_NUMBER = 0x1f,
    TAG_CLASS = 0xc0,
    TAG_SEQUENCE = V_ASN1_CONSTRUCTED | V_ASN1_SEQUENCE,
    TAG_EXTENSIONS = V_ASN1_CONTEXT_SPECIFIC | V_ASN1_CONSTRUCTED | 3,
    TAG_VERSION = V_ASN1_CONTEXT_SPECIFIC | V_ASN1_CONSTRUCTED,
    LENGTH_BYTES_MAX = 4,
    DEPTH_MAX = 16,
};

struct element {
    uint8_t tag;
    struct bytes content;
};

static void skip(struct bytes *b, size_t count)
{
    *b = bytes_of(b->data + count, b->len - count);
}

/* Takes the first element off `rest`. False: it has a long tag, or no shortest definite length. */
static bool take(struct bytes *rest, struct element *ret)
{
    size_t head = 2, len;

    if (rest->len < head || (rest->data[0] & TAG_NUMBER) == TAG_NUMBER)
        return false;
    len = rest->data[1];
    if (len >= 0x80) {
        head += len - 0x80;
        if (head == 2 || head > 2 + LENGTH_BYTES_MAX || head > rest->len || rest->data[2] == 0)
            return false;
        len = 0;
        for (size_t i = 2; i < head; i++)
            len = len << 8 | rest->data[i];
        if (len < 0x80)
            return false;
    }
    if (len > rest->len - head)
        return false;
    *ret = (struct element){rest->data[0], bytes_of(rest->data + head, len)};
    skip(rest, head + len);
    return true;
}

/* Go keeps the numbers of an OID in 31 bits, except in those of policies. */
static bool has_small_arcs(struct bytes oid)
{
    uint64_t arc = 0;

    for (size_t i = 0; i < oid.len && arc <= INT32_MAX; i++)
        arc = (i > 0 && oid.data[i - 1] >= 0x80 ? arc << 7 : 0) | (oid.data[i] & 0x7f);
    return arc <= INT32_MAX;
}

static bool is_canonical(struct element e, bool allows_large_arcs)
{
    const uint8_t *c = e.content.data;
    size_t len = e.content.len;

    switch (e.tag) {
    case V_ASN1_BOOLEAN:
        return len == 1 && (c[0] == 0 || c[0] == 0xff);
    case V_ASN1_INTEGER:
        return len == 1 || (len > 1 && c[0] != (c[1] >= 0x80 ? 0xff : 0));
    case V_ASN1_BIT_STRING:
        return len > 0 && c[0] < 8 && (len > 1 ? (c[len - 1] & ((1 << c[0]) - 1)) == 0 : c[0] == 0);
    case V_ASN1_OBJECT:
        return allows_large_arcs || has_small_arcs(e.content);
    default:
        return (e.tag & TAG_CLASS) != V_ASN1_UNIVERSAL ||
               ((e.tag & V_ASN1_CONSTRUCTED) != 0) ==
                   ((e.tag & TAG_NUMBER) == V_ASN1_SEQUENCE || (e.tag & TAG_NUMBER) == V_ASN1_SET);
    }
}

/* Takes an element off `rest`, and checks it and `depth` levels below it. */
static bool take_strictly(struct bytes *rest, int depth, bool allows_large_arcs)
{
    struct element e;

    if (!take(rest, &e) || !is_canonical(e, allows_large_arcs))
        return false;
    while (depth > 0 && (e.tag & V_ASN1_CONSTRUCTED) != 0 && e.content.len > 0)
        if (!take_strictly(&e.content, depth - 1, allows_large_arcs))
            return false;
    return true;
}

bool tls_der_has_strict_frame(struct bytes der)
{
    struct element cert, body;

    return take(&der, &cert) && der.len == 0 && take(&cert.content, &body) &&
           take_strictly(&cert.content, DEPTH_MAX, false) && take_strictly(&cert.content, 0, false);
}

/* ---- what is signed ---- */

/* How many levels of an extension's value Go reads; negative for none. */
static int depth_of_extension(int nid)
{
    switch (nid) {
    case NID_key_usage:
    case NID_subject_key_identifier:
    case NID_inhibit_any_policy:
        return 0;
    case NID_basic_constraints:
    case NID_ext_key_usage:
    case NID_subject_alt_name:
    case NID_authority_key_identifier:
    case NID_policy_constraints:
        return 1;
    case NID_certificate_policies:
    case NID_policy_mappings:
    case NID_info_access:
        return 2;
    case NID_name_constraints:
        return 3;
    case NID_crl_distribution_points:
        return 4;
    default:
        return -1;
    }
}

/* Only the schema tells whether an element with an implicit tag should be constructed, so those
 * values have to be what OpenSSL encodes. Go ignores what follows one, unless it has constraints. */
static bool has_right_forms(int nid, struct bytes value)
{
    const ASN1_ITEM *item = ASN1_ITEM_ptr(X509V3_EXT_get_nid(nid)->it);
    const unsigned char *at = value.data;
    ASN1_VALUE *decoded = ASN1_item_d2i(NULL, &at, (long)value.len, item);
    unsigned char *der = NULL;
    int len = decoded != NULL ? ASN1_item_i2d(decoded, &der, item) : 0;
    bool is_same = len > 0 && len == at - value.data && memcmp(der, value.data, (size_t)len) == 0;

    OPENSSL_free(der);
    ASN1_item_free(decoded, item);
    return is_same && (nid != NID_name_constraints || (size_t)len == value.len);
}

static bool is_strict_value(int nid, struct bytes value)
{
    bool has_policies = nid == NID_certificate_policies || nid == NID_policy_mappings;
    bool has_implicit_tags = nid == NID_subject_alt_name || nid == NID_name_constraints ||
                             nid == NID_crl_distribution_points || nid == NID_policy_constraints;
    struct bytes rest = value;

    return depth_of_extension(nid) < 0 ||
           (take_strictly(&rest, depth_of_extension(nid), has_policies) &&
            (!has_implicit_tags || has_right_forms(nid, value)));
}

/* The values come from the encoding, because tls_cert_ignore_key_usage changes a decoded one. */
static bool has_strict_extensions(const X509 *cert, struct bytes explicit)
{
    struct element list, extension, field = {0};

    if (!take(&explicit, &list))
        return false;
    for (int i = 0; i < tls_extension_count(cert); i++) {
        if (!take(&list.content, &extension))
            return false;
        while (take(&extension.content, &field))
            continue;
        if (!is_strict_value(OBJ_obj2nid(X509_EXTENSION_get_object(X509_get_ext(cert, i))),
                             field.content))
            return false;
    }
    return true;
}

static bool is_positive(struct element e)
{
    return e.tag == V_ASN1_INTEGER && is_canonical(e, false) && e.content.data[0] < 0x80;
}

static bool has_strict_key(const X509 *cert, struct bytes key_info)
{
    struct element algorithm, bits, key, modulus, exponent;
    const EVP_PKEY *decoded = X509_get0_pubkey(cert);

    if (!take(&key_info, &algorithm) || !take(&key_info, &bits) || bits.content.data[0] != 0)
        return false;
    skip(&bits.content, 1);
    return decoded == NULL || EVP_PKEY_get_base_id(decoded) != EVP_PKEY_RSA ||
           (take(&bits.content, &key) && take(&key.content, &modulus) && is_positive(modulus) &&
            take(&key.content, &exponent) && is_positive(exponent));
}

static bool has_strict_fields(const X509 *cert, struct bytes fields)
{
    enum { SEQUENCES_BEFORE_KEY = 4 /* algorithm, issuer, validity, subject */ };
    int sequence_count = 0;
    struct element e;

    while (take(&fields, &e)) {
        if (e.tag == TAG_SEQUENCE) {
            if (sequence_count++ == SEQUENCES_BEFORE_KEY && !has_strict_key(cert, e.content))
                return false;
        } else if (e.tag == TAG_EXTENSIONS) {
            return has_strict_extensions(cert, e.content);
        } else if (e.tag != TAG_VERSION && (e.tag & V_ASN1_CONSTRUCTED) != 0) {
            return false; /* Go would not see the extensions after such a unique ID. */
        }
    }
    return true;
}

/* OpenSSL keeps the encoding of the signed part, and makes the rest again. */
bool tls_der_is_strict(X509 *cert)
{
    unsigned char *data = NULL;
    int len = i2d_X509(cert, &data);
    struct bytes der = bytes_of(data, (size_t)MAX(len, 0)), rest = der;
    struct element whole, body;
    bool is_strict = take_strictly(&rest, DEPTH_MAX, false) && take(&der, &whole) &&
                     take(&whole.content, &body) && has_strict_fields(cert, body.content);

    OPENSSL_free(data);
    return is_strict;
}

/* ---- as a peer has sent it ---- */

/* A TLS vector, whose length has `width` bytes. OpenSSL refuses a message in which one is cut off. */
static struct bytes take_vector(struct bytes *rest, size_t width)
{
    struct bytes content;
    size_t len = 0;

    width = MIN(width, rest->len);
    for (size_t i = 0; i < width; i++)
        len = len << 8 | rest->data[i];
    skip(rest, width);
    content = bytes_of(rest->data, MIN(len, rest->len));
    skip(rest, content.len);
    return content;
}

/* RFC 8446 section 4.4.2, and RFC 5246 section 7.4.2. The verification comes next. */
static void on_message(int is_sent, int version, int type, const void *data, size_t len, SSL *ssl,
                       void *user)
{
    struct bytes rest = bytes_of(data, len), list;
    bool is_tls13 = SSL_version(ssl) >= TLS1_3_VERSION;

    if (is_sent || type != SSL3_RT_HANDSHAKE || len < SSL3_HM_HEADER_LENGTH ||
        rest.data[0] != SSL3_MT_CERTIFICATE)
        return;
    skip(&rest, SSL3_HM_HEADER_LENGTH);
    if (is_tls13)
        take_vector(&rest, 1);
    for (list = take_vector(&rest, 3); list.len > 0;) {
        if (!tls_der_has_strict_frame(take_vector(&list, 3)))
            SSL_set_verify_result(ssl, X509_V_ERR_CERT_REJECTED);
        if (is_tls13)
            take_vector(&list, 2);
    }
    SSL_set_msg_callback(ssl, NULL);
}

void tls_der_watch(SSL_CTX *ssl)
{
#ifdef SSL_OP_NO_RX_CERTIFICATE_COMPRESSION
    SSL_CTX_set_options(ssl, SSL_OP_NO_RX_CERTIFICATE_COMPRESSION);
#endif
    SSL_CTX_set_msg_callback(ssl, on_message);
}

bool tls_der_was_sent_strictly(X509_STORE_CTX *store)
{
    const SSL *ssl = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());

    return ssl == NULL || SSL_get_verify_result(ssl) != X509_V_ERR_CERT_REJECTED;
}
