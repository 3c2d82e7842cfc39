/* What makes one certificate unusable, whatever chain it is in, in words for an operator. */
#include "lib/tls/tls_internal.h"

#include <openssl/core_names.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { OID_CHARS_MAX = 80 };

static char *oid_text(const ASN1_OBJECT *oid, char text[OID_CHARS_MAX])
{
    OBJ_obj2txt(text, OID_CHARS_MAX, oid, 0);
    return text;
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

/* With such an RSA key, anybody can sign. */
static bool has_exponent_1(const EVP_PKEY *key)
{
    BIGNUM *exponent = NULL;
    bool is_one =
        EVP_PKEY_get_bn_param(key, OSSL_PKEY_PARAM_RSA_E, &exponent) == 1 && BN_is_one(exponent);

    BN_free(exponent);
    return is_one;
}

char *tls_cert_unusable(X509 *cert, int security_level)
{
    const EVP_PKEY *key = X509_get0_pubkey(cert);
    char name[OID_CHARS_MAX];

    if (key == NULL || has_exponent_1(key))
        return xstrdup("has a malformed or unsupported key");
    if ((X509_get_extension_flags(cert) & EXFLAG_INVALID) != 0)
        return xstrdup("has a malformed, empty or repeated extension");
    /* etcd ignores them, so they must not make a CA or name a host here. */
    if (X509_get_version(cert) != X509_VERSION_3 && X509_get_ext_count(cert) > 0)
        return xstrdup("has extensions, but is not of version 3");
    for (int i = 0; i < X509_get_ext_count(cert); i++) {
        X509_EXTENSION *extension = X509_get_ext(cert, i);

        if (X509_EXTENSION_get_critical(extension) && !X509_supported_extension(extension))
            return xasprintf("has an unhandled critical extension, %s",
                             oid_text(X509_EXTENSION_get_object(extension), name));
    }
    return tls_cert_weak_key(cert, security_level);
}

char *tls_cert_explain_signature(X509 *cert)
{
    char name[OID_CHARS_MAX];

    return xasprintf("is signed with an insecure or unsupported algorithm, %s",
                     oid_text(X509_get0_tbs_sigalg(cert)->algorithm, name));
}

/* For TLS 1.2, OpenSSL demands digitalSignature of a server's ECDSA certificate, on both sides and
 * with no option against it. So the bit is set in the decoded copy, before OpenSSL caches it. What is
 * sent and verified is the original encoding, which the object keeps. */
void tls_cert_ignore_key_usage(X509 *cert)
{
    static const unsigned char digital_signature[] = {V_ASN1_BIT_STRING, 2, 7, 0x80};
    const EVP_PKEY *key = X509_get0_pubkey(cert);
    ASN1_BIT_STRING *usage = X509_get_ext_d2i(cert, NID_key_usage, NULL, NULL);
    int index = X509_get_ext_by_NID(cert, NID_key_usage, -1);

    if (usage != NULL && key != NULL && EVP_PKEY_get_base_id(key) == EVP_PKEY_EC)
        ASN1_OCTET_STRING_set(X509_EXTENSION_get_data(X509_get_ext(cert, index)), digital_signature,
                              sizeof(digital_signature));
    ASN1_BIT_STRING_free(usage);
}
