/*
 * The rules for one certificate, whatever chain it is in. They are those of Go's crypto/x509, whose
 * parser refuses some things that OpenSSL decodes, and which knows fewer algorithms. The one rule
 * of our own is the strength of a key.
 *
 * Extensions are decoded here and not read from OpenSSL's cache of them, which is void as soon as
 * one of them breaks a rule of RFC 5280 that Go does not enforce.
 */
#include "lib/tls/tls_internal.h"

#include <openssl/core_names.h>
#include <openssl/rsa.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/text/utf8.h"
#include "lib/util/xmalloc.h"

enum { RSA_EXPONENT_BITS_MAX = 31, OID_CHARS_MAX = 80 };

static char *oid_text(const ASN1_OBJECT *oid, char text[OID_CHARS_MAX])
{
    OBJ_obj2txt(text, OID_CHARS_MAX, oid, 0);
    return text;
}

/* ---- form ---- */

/* No surrogates and no noncharacters. */
static bool is_ucs2(const uint8_t *text, size_t len)
{
    for (size_t i = 0; i + 1 < len; i += 2) {
        int c = text[i] << 8 | text[i + 1];

        if ((c >= 0xd800 && c <= 0xdfff) || (c >= 0xfdd0 && c <= 0xfdef) || c >= 0xfffe)
            return false;
    }
    return len % 2 == 0;
}

static bool has_valid_text(const ASN1_STRING *value)
{
    const char *text = (const char *)ASN1_STRING_get0_data(value);
    size_t len = (size_t)ASN1_STRING_length(value);

    switch (ASN1_STRING_type(value)) {
    case V_ASN1_PRINTABLESTRING:
        return strspn(text, TLS_ALPHANUMERIC " '()+,-./:=?*&") == len;
    case V_ASN1_NUMERICSTRING:
        return strspn(text, "0123456789 ") == len;
    case V_ASN1_IA5STRING:
        return tls_is_ascii(value);
    case V_ASN1_UTF8STRING:
        return utf8_valid(bytes_of(text, len));
    case V_ASN1_BMPSTRING:
        return is_ucs2(ASN1_STRING_get0_data(value), len);
    case V_ASN1_T61STRING:
        return true;
    default:
        return false;
    }
}

static bool is_valid_name(const X509_NAME *name)
{
    for (int i = 0; i < X509_NAME_entry_count(name); i++)
        if (!has_valid_text(X509_NAME_ENTRY_get_data(X509_NAME_get_entry(name, i))))
            return false;
    return true;
}

static bool has_fraction(const ASN1_TIME *time)
{
    return memchr(ASN1_STRING_get0_data(time), '.', (size_t)ASN1_STRING_length(time)) != NULL;
}

/* Only UTCTime may lack the seconds, and no offset of zero may stand for Z. */
static bool is_valid_time(const ASN1_TIME *time)
{
    const char *text = (const char *)ASN1_STRING_get0_data(time);
    size_t digits = strspn(text, "0123456789");

    return ASN1_TIME_check(time) == 1 &&
           (ASN1_STRING_type(time) == V_ASN1_UTCTIME || digits == strlen("YYYYMMDDHHMMSS")) &&
           strcmp(text + digits + 1, "0000") != 0;
}

static const char *key_encoding_defect(X509 *cert)
{
    const char *undecoded = X509_get0_pubkey(cert) == NULL ? "has a malformed key" : NULL;
    const unsigned char *point;
    ASN1_OBJECT *algorithm;
    X509_ALGOR *identifier;
    const void *parameter;
    int len, type, curve;

    X509_PUBKEY_get0_param(&algorithm, &point, &len, &identifier, X509_get_X509_PUBKEY(cert));
    X509_ALGOR_get0(NULL, &type, &parameter, identifier);
    switch (OBJ_obj2nid(algorithm)) {
    case NID_X9_62_id_ecPublicKey:
        break;
    case NID_rsaEncryption:
        return type != V_ASN1_NULL ? "has an RSA key without the NULL parameter" : undecoded;
    case NID_ED25519:
    case NID_X25519:
        return undecoded;
    case NID_dsa:
        return "has a DSA key";
    default:
        return NULL;
    }
    curve = type == V_ASN1_OBJECT ? OBJ_obj2nid(parameter) : NID_undef;
    if (curve != NID_secp224r1 && curve != NID_X9_62_prime256v1 && curve != NID_secp384r1 &&
        curve != NID_secp521r1)
        return "has a key that is not on one of the named curves P-224, P-256, P-384 and P-521";
    return len > 0 && point[0] == POINT_CONVERSION_UNCOMPRESSED ? undecoded
                                                                : "has a key in compressed form";
}

static int compare_oids(const ASN1_OBJECT *const *a, const ASN1_OBJECT *const *b)
{
    return OBJ_cmp(*a, *b);
}

/* It sorts the list, because an unauthenticated peer can send over 10,000. */
static const ASN1_OBJECT *find_duplicate(STACK_OF(ASN1_OBJECT) * oids)
{
    sk_ASN1_OBJECT_sort(oids);
    for (int i = 1; i < sk_ASN1_OBJECT_num(oids); i++)
        if (OBJ_cmp(sk_ASN1_OBJECT_value(oids, i - 1), sk_ASN1_OBJECT_value(oids, i)) == 0)
            return sk_ASN1_OBJECT_value(oids, i);
    return NULL;
}

static void add_oid(STACK_OF(ASN1_OBJECT) * oids, ASN1_OBJECT *oid)
{
    if (sk_ASN1_OBJECT_push(oids, oid) <= 0)
        PANIC("OpenSSL is out of memory");
}

/* The OID that a sequence begins with, or NULL. The caller frees it. */
static ASN1_OBJECT *first_oid(const ASN1_TYPE *entry)
{
    const unsigned char *at;
    int tag, class;
    long len;

    if (ASN1_TYPE_get(entry) != V_ASN1_SEQUENCE)
        return NULL;
    at = ASN1_STRING_get0_data(entry->value.sequence);
    if (ASN1_get_object(&at, &len, &tag, &class, ASN1_STRING_length(entry->value.sequence)) !=
        V_ASN1_CONSTRUCTED)
        return NULL;
    return d2i_ASN1_OBJECT(NULL, &at, len);
}

/* Of a policy or an access description, Go reads only the OID. OpenSSL would also refuse what
 * follows it, such as a URI in the wrong string type. NULL: malformed. The list owns its OIDs. */
static STACK_OF(ASN1_OBJECT) * read_oids(const ASN1_OCTET_STRING *value)
{
    const unsigned char *at = ASN1_STRING_get0_data(value);
    ASN1_SEQUENCE_ANY *entries = d2i_ASN1_SEQUENCE_ANY(NULL, &at, ASN1_STRING_length(value));
    STACK_OF(ASN1_OBJECT) *oids = entries != NULL ? sk_ASN1_OBJECT_new(compare_oids) : NULL;

    for (int i = 0; oids != NULL && i < sk_ASN1_TYPE_num(entries); i++) {
        ASN1_OBJECT *oid = first_oid(sk_ASN1_TYPE_value(entries, i));

        if (oid != NULL)
            add_oid(oids, oid);
        else
            sk_ASN1_OBJECT_pop_free(TAKE(oids), ASN1_OBJECT_free);
    }
    sk_ASN1_TYPE_pop_free(entries, ASN1_TYPE_free);
    return oids;
}

static bool is_list_of_oids(const ASN1_OCTET_STRING *value, bool may_repeat)
{
    STACK_OF(ASN1_OBJECT) *oids = read_oids(value);
    bool is_valid = oids != NULL && (may_repeat || find_duplicate(oids) == NULL);

    sk_ASN1_OBJECT_pop_free(oids, ASN1_OBJECT_free);
    return is_valid;
}

static char *repeated_extension(X509 *cert)
{
    STACK_OF(ASN1_OBJECT) *oids = sk_ASN1_OBJECT_new(compare_oids);
    const ASN1_OBJECT *oid;
    char name[OID_CHARS_MAX];

    for (int i = 0; i < tls_extension_count(cert); i++)
        add_oid(oids, X509_EXTENSION_get_object(X509_get_ext(cert, i)));
    oid = find_duplicate(oids);
    sk_ASN1_OBJECT_free(oids);
    return oid != NULL ? xasprintf("has the extension %s twice", oid_text(oid, name)) : NULL;
}

static bool has_full_names(const CRL_DIST_POINTS *points)
{
    for (int i = 0; i < sk_DIST_POINT_num(points); i++) {
        const DIST_POINT_NAME *name = sk_DIST_POINT_value(points, i)->distpoint;

        if (name != NULL && name->type != 0)
            return false;
    }
    return true;
}

static bool is_absent_or_small(const ASN1_INTEGER *number)
{
    int64_t value;

    return number == NULL || ASN1_INTEGER_get_int64(&value, number) == 1;
}

static bool is_valid_value(int nid, const void *value)
{
    const BASIC_CONSTRAINTS *basic = value;
    const POLICY_CONSTRAINTS *policy = value;

    switch (nid) {
    case NID_basic_constraints:
        return basic->pathlen == NULL || ASN1_INTEGER_get(basic->pathlen) >= 0;
    case NID_policy_constraints:
        return is_absent_or_small(policy->requireExplicitPolicy) &&
               is_absent_or_small(policy->inhibitPolicyMapping);
    case NID_inhibit_any_policy:
        return is_absent_or_small(value);
    case NID_subject_alt_name:
        return tls_alt_names_are_valid(value);
    case NID_name_constraints:
        return tls_constraints_are_valid(value);
    case NID_crl_distribution_points:
        return has_full_names(value);
    default:
        return true;
    }
}

enum support { UNKNOWN, NOT_CRITICAL, SUPPORTED };

static enum support support_of(int nid)
{
    switch (nid) {
    case NID_authority_key_identifier:
    case NID_subject_key_identifier:
    case NID_info_access:
        return NOT_CRITICAL;
    case NID_basic_constraints:
    case NID_key_usage:
    case NID_ext_key_usage:
    case NID_subject_alt_name:
    case NID_name_constraints:
    case NID_crl_distribution_points:
    case NID_certificate_policies:
    case NID_policy_constraints:
    case NID_policy_mappings:
    case NID_inhibit_any_policy:
        return SUPPORTED;
    default:
        return UNKNOWN;
    }
}

static bool is_well_formed(X509_EXTENSION *extension, int nid)
{
    void *value;
    bool is_valid;

    if (nid == NID_certificate_policies || nid == NID_info_access)
        return is_list_of_oids(X509_EXTENSION_get_data(extension), nid == NID_info_access);
    value = X509V3_EXT_d2i(extension);
    is_valid = value != NULL && is_valid_value(nid, value);
    if (value != NULL)
        ASN1_item_free(value, ASN1_ITEM_ptr(X509V3_EXT_get(extension)->it));
    return is_valid;
}

static char *extension_defect(X509 *cert, int index)
{
    X509_EXTENSION *extension = X509_get_ext(cert, index);
    const ASN1_OBJECT *oid = X509_EXTENSION_get_object(extension);
    int nid = OBJ_obj2nid(oid);
    char name[OID_CHARS_MAX];

    if (support_of(nid) == NOT_CRITICAL && X509_EXTENSION_get_critical(extension))
        return xasprintf("must not mark %s as critical", oid_text(oid, name));
    if (support_of(nid) != UNKNOWN && !is_well_formed(extension, nid))
        return xasprintf("has a malformed extension %s", oid_text(oid, name));
    return NULL;
}

char *tls_cert_malformed(X509 *cert)
{
    const char *defect = key_encoding_defect(cert);
    long version = X509_get_version(cert);
    const X509_ALGOR *outer;
    char *why;

    X509_get0_signature(NULL, &outer, cert);
    if (defect != NULL)
        return xstrdup(defect);
    if (version < X509_VERSION_1 || version > X509_VERSION_3)
        return xstrdup("has a wrong version number");
    if (has_fraction(X509_get0_notBefore(cert)) || has_fraction(X509_get0_notAfter(cert)))
        return xstrdup("has a validity period with a fraction of a second");
    if (!is_valid_time(X509_get0_notBefore(cert)) || !is_valid_time(X509_get0_notAfter(cert)))
        return xstrdup("has a malformed validity period");
    if (ASN1_STRING_type(X509_get0_serialNumber(cert)) == V_ASN1_NEG_INTEGER)
        return xstrdup("has a negative serial number");
    if (X509_ALGOR_cmp(outer, X509_get0_tbs_sigalg(cert)) != 0)
        return xstrdup("names two different signature algorithms");
    if (!is_valid_name(X509_get_subject_name(cert)) || !is_valid_name(X509_get_issuer_name(cert)))
        return xstrdup("has a subject or issuer with characters that its string type forbids");
    why = repeated_extension(cert);
    for (int i = 0; why == NULL && i < tls_extension_count(cert); i++)
        why = extension_defect(cert, i);
    if (why == NULL && !tls_der_is_strict(cert))
        return xstrdup("is not encoded in DER, or has an OID with a number above 31 bits");
    return why;
}

/* ---- use ---- */

/* With an exponent of 1, anybody can sign. */
static bool has_usable_exponent(const EVP_PKEY *key)
{
    BIGNUM *exponent = NULL;
    bool is_usable = EVP_PKEY_get_bn_param(key, OSSL_PKEY_PARAM_RSA_E, &exponent) == 1 &&
                     BN_num_bits(exponent) <= RSA_EXPONENT_BITS_MAX && BN_is_odd(exponent) &&
                     !BN_is_one(exponent);

    BN_free(exponent);
    return is_usable;
}

char *tls_cert_weak_key(X509 *cert, int security_level)
{
    /* OpenSSL's levels, except that level 0 keeps Go's minimum, RSA with 1,024 bits. */
    static const int bits_by_level[] = {80, 80, 112, 128, 192, 256};
    int level = MIN(MAX(security_level, 0), (int)ARRAY_LEN(bits_by_level) - 1);
    const EVP_PKEY *key = X509_get0_pubkey(cert);

    if (key == NULL || EVP_PKEY_get_security_bits(key) >= bits_by_level[level])
        return NULL;
    return xasprintf("has a key that is too weak for OpenSSL's security level %d (%s, %d bits)",
                     level, EVP_PKEY_get0_type_name(key), EVP_PKEY_get_bits(key));
}

static bool is_understood(X509 *cert, int nid)
{
    if (nid == NID_subject_alt_name)
        return tls_has_known_alt_name(cert);
    if (nid == NID_name_constraints)
        return tls_has_only_known_constraints(cert);
    return support_of(nid) != UNKNOWN;
}

char *tls_cert_unusable(X509 *cert, int security_level)
{
    const EVP_PKEY *key = X509_get0_pubkey(cert);
    int type = key != NULL ? EVP_PKEY_get_base_id(key) : NID_undef;
    char *why = tls_cert_malformed(cert), name[OID_CHARS_MAX];

    if (why != NULL)
        return why;
    if (type != EVP_PKEY_RSA && type != EVP_PKEY_EC && type != EVP_PKEY_ED25519)
        return xstrdup("has a key that is not a valid RSA, ECDSA or Ed25519 key");
    if (type == EVP_PKEY_RSA && !has_usable_exponent(key))
        return xstrdup("has an RSA key whose public exponent is too large, even or 1");
    for (int i = 0; i < tls_extension_count(cert); i++) {
        X509_EXTENSION *extension = X509_get_ext(cert, i);
        const ASN1_OBJECT *oid = X509_EXTENSION_get_object(extension);

        if (X509_EXTENSION_get_critical(extension) && !is_understood(cert, OBJ_obj2nid(oid)))
            return xasprintf("has an unhandled critical extension, %s", oid_text(oid, name));
    }
    return tls_cert_weak_key(cert, security_level);
}

static bool has_no_parameter(const X509_ALGOR *hash)
{
    return hash != NULL && (hash->parameter == NULL || hash->parameter->type == V_ASN1_NULL);
}

/* OpenSSL ignores the parameters of the two hashes. */
static bool has_plain_pss_hashes(X509 *cert)
{
    RSA_PSS_PARAMS *pss = ASN1_TYPE_unpack_sequence(ASN1_ITEM_rptr(RSA_PSS_PARAMS),
                                                    X509_get0_tbs_sigalg(cert)->parameter);
    X509_ALGOR *mask_hash = pss != NULL && pss->maskGenAlgorithm != NULL
                                ? ASN1_TYPE_unpack_sequence(ASN1_ITEM_rptr(X509_ALGOR),
                                                            pss->maskGenAlgorithm->parameter)
                                : NULL;
    bool are_plain = has_no_parameter(mask_hash) && has_no_parameter(pss->hashAlgorithm);

    X509_ALGOR_free(mask_hash);
    RSA_PSS_PARAMS_free(pss);
    return are_plain;
}

char *tls_cert_weak_signature(X509 *cert)
{
    char name[OID_CHARS_MAX];
    uint32_t flags = 0;

    switch (X509_get_signature_nid(cert)) {
    case NID_sha256WithRSAEncryption:
    case NID_sha384WithRSAEncryption:
    case NID_sha512WithRSAEncryption:
    case NID_ecdsa_with_SHA256:
    case NID_ecdsa_with_SHA384:
    case NID_ecdsa_with_SHA512:
    case NID_ED25519:
        return NULL;
    case NID_rsassaPss:
        /* TLS and Go allow the same parameters. */
        if (X509_get_signature_info(cert, NULL, NULL, NULL, &flags) == 1 &&
            (flags & X509_SIG_INFO_TLS) != 0 && has_plain_pss_hashes(cert))
            return NULL;
        return xstrdup("has an RSA-PSS signature without SHA-2 or with a salt of another length");
    default:
        return xasprintf("is signed with an insecure or unsupported algorithm, %s",
                         oid_text(X509_get0_tbs_sigalg(cert)->algorithm, name));
    }
}

/* For TLS 1.2, OpenSSL demands digitalSignature of a server's ECDSA certificate, on both sides and
 * with no option against it. So the bit is set in the decoded copy, before OpenSSL caches it. What is
 * sent and verified is the original encoding, which the object keeps. */
void tls_cert_ignore_key_usage(X509 *cert)
{
    static const unsigned char digital_signature[] = {V_ASN1_BIT_STRING, 2, 7, 0x80};
    const EVP_PKEY *key = X509_get0_pubkey(cert);
    int index = X509_get_ext_by_NID(cert, NID_key_usage, -1);

    if (key != NULL && EVP_PKEY_get_base_id(key) == EVP_PKEY_EC && index >= 0 &&
        is_well_formed(X509_get_ext(cert, index), NID_key_usage))
        ASN1_OCTET_STRING_set(X509_EXTENSION_get_data(X509_get_ext(cert, index)), digital_signature,
                              sizeof(digital_signature));
}

STACK_OF(ASN1_OBJECT) * tls_cert_policies(X509 *cert)
{
    const ASN1_OCTET_STRING *value = tls_extension(cert, NID_certificate_policies);

    return value != NULL ? read_oids(value) : NULL;
}
