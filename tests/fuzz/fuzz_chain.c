/* See fuzz_chain.h. */
#include "tests/fuzz/fuzz_chain.h"

#include <openssl/conf.h>

static const struct {
    enum fuzz_link link;
    const char *name, *value;
} extensions[] = {
    {FUZZ_LEAF, "subjectAltName",
     "DNS:*.a.test,IP:10.0.0.1,IP:fd00::1,email:u@a.test,URI:https://u@h.a.test:1/p"},
    {FUZZ_LEAF, "keyUsage", "critical,digitalSignature"},
    {FUZZ_LEAF, "extendedKeyUsage", "serverAuth,clientAuth"},
    {FUZZ_LEAF, "certificatePolicies", "1.2.4"},
    {FUZZ_LEAF, "crlDistributionPoints", "URI:http://a.test/crl"},
    {FUZZ_LEAF, "authorityInfoAccess", "OCSP;URI:http://a.test"},
    {FUZZ_INTERMEDIATE, "basicConstraints", "critical,CA:TRUE,pathlen:0"},
    {FUZZ_INTERMEDIATE, "nameConstraints",
     "critical,permitted;DNS:a.test,permitted;IP:10.0.0.0/255.0.0.0,permitted;IP:fd00::/ff00::,"
     "permitted;email:a.test,permitted;URI:.a.test,excluded;DNS:b.test,excluded;email:x@a.test"},
    {FUZZ_INTERMEDIATE, "certificatePolicies", "1.2.3,2.5.29.32.0"},
    {FUZZ_INTERMEDIATE, "policyMappings", "1.2.3:1.2.4"},
    /* No policyConstraints, which OpenSSL 3.0 leaks once a mutation has broken the policies. */
    {FUZZ_INTERMEDIATE, "inhibitAnyPolicy", "1"},
    {FUZZ_ROOT, "basicConstraints", "critical,CA:TRUE"},
    {FUZZ_ROOT, "keyUsage", "keyCertSign,cRLSign"},
    {FUZZ_ROOT, "subjectKeyIdentifier", "0102"},
    {FUZZ_ROOT, "subjectAltName", "critical,URI:urn:conclave:member:a"},
};

EVP_PKEY *fuzz_chain_key(void)
{
    static const uint8_t secret[32] = {1};
    static EVP_PKEY *key;

    if (key == NULL)
        key = EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, NULL, secret, sizeof(secret));
    return key;
}

static void set_name(X509_NAME *name, enum fuzz_link link)
{
    static const uint8_t names[][16] = {"leaf", "intermediate", "root"};

    X509_NAME_add_entry_by_NID(name, NID_commonName, MBSTRING_ASC, names[link], -1, -1, 0);
}

static void add_extensions(X509 *cert, enum fuzz_link link)
{
    CONF *conf = NCONF_new(NULL);
    X509V3_CTX ctx = {0};

    X509V3_set_nconf(&ctx, conf);
    for (size_t i = 0; i < ARRAY_LEN(extensions); i++) {
        X509_EXTENSION *e;

        if (extensions[i].link != link)
            continue;
        e = X509V3_EXT_nconf(conf, &ctx, extensions[i].name, extensions[i].value);
        if (e == NULL || X509_add_ext(cert, e, -1) != 1)
            PANIC("cannot add %s", extensions[i].name);
        X509_EXTENSION_free(e);
    }
    NCONF_free(conf);
}

X509 *fuzz_chain_new(enum fuzz_link link)
{
    X509 *cert = X509_new();

    X509_set_version(cert, X509_VERSION_3);
    ASN1_INTEGER_set(X509_get_serialNumber(cert), link + 1);
    set_name(X509_get_subject_name(cert), link);
    set_name(X509_get_issuer_name(cert), link == FUZZ_ROOT ? link : link + 1);
    ASN1_TIME_set_string(X509_getm_notBefore(cert), "000101000000Z");
    ASN1_TIME_set_string(X509_getm_notAfter(cert), "99991231235959Z");
    X509_set_pubkey(cert, fuzz_chain_key());
    add_extensions(cert, link);
    X509_sign(cert, fuzz_chain_key(), NULL);
    return cert;
}
