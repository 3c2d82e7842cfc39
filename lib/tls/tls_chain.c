/*
 * Whether a certificate has a valid chain to a trusted one, by the rules of Go's crypto/x509.
 *
 * X509_verify_cert cannot be made to follow them. It picks one issuer by name and key ID and never
 * tries another, takes a certificate with its issuer's name for a self-signed one, and has its own
 * idea of key usage. So OpenSSL only decodes, looks up trusted certificates and checks signatures.
 *
 * The search tries every chain, and one that passes is enough. It runs from the trusted certificates
 * down, so a key that a stranger has chosen is never computed with. The rules are applied to complete
 * chains only, so a refusal names the defect of a chain that would otherwise have been trusted.
 *
 * Go searches from the leaf up, and gives up after 100 signatures. A chain is therefore refused if
 * that search could take more.
 */
#include "lib/tls/tls_internal.h"

#include <assert.h>
#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    SIGNATURE_CHECKS_MAX = 100, /* as in Go */
    SENT_RSA_BITS_MAX = 8192,   /* as in Go, which has no limit for a trusted certificate */
    PAIRING_WORK_MAX = 1 << 24, /* about 4 KiB of names against 4 KiB of constraints */
    PAIRING_BASE_BYTES = 64,    /* so that decoding a long list counts even against an empty one */
    KEY_CERT_SIGN_BIT = 5,
    KEY_USAGE_BITS = 9,
};

struct search {
    X509_STORE_CTX *store;
    enum tls_role presenter;
    int security_level;
    X509 *leaf;
    STACK_OF(X509) * sent;  /* the leaf and the certificates that came with it, by issuer */
    STACK_OF(X509) * chain; /* so far: the lowest first, the trusted one last */
    unsigned int signature_checks;
    uint64_t pairing_work;
    const char *hint; /* why a trusted certificate that looks like an issuer is none */
    int code;         /* of the first refusal */
    char *why;
};

/* Returns false. Takes `predicate`, which continues a sentence about `cert`. */
static bool refuse(struct search *s, X509 *cert, int code, char *predicate)
{
    CLEANUP(freep) char *name = cert != s->leaf ? tls_subject(cert) : NULL;

    if (s->why == NULL) {
        s->code = code;
        s->why = name != NULL ? xasprintf("the CA certificate \"%s\" %s", name, predicate)
                              : xasprintf("certificate %s", predicate);
    }
    free(predicate);
    return false;
}

static bool check(struct search *s, X509 *cert, char *defect)
{
    return defect == NULL || refuse(s, cert, X509_V_ERR_CERT_REJECTED, defect);
}

/* ---- the rules ---- */

static bool is_current(struct search *s, X509 *cert)
{
    time_t now = time(NULL);
    struct tm start, end;

    if ((X509_VERIFY_PARAM_get_flags(X509_STORE_CTX_get0_param(s->store)) &
         X509_V_FLAG_NO_CHECK_TIME) != 0)
        return true;
    if (ASN1_TIME_to_tm(X509_get0_notBefore(cert), &start) != 1 ||
        ASN1_TIME_to_tm(X509_get0_notAfter(cert), &end) != 1)
        return check(s, cert, xstrdup("has a malformed validity period"));
    if (now < timegm(&start))
        return refuse(s, cert, X509_V_ERR_CERT_NOT_YET_VALID, xstrdup("is not yet valid"));
    return now <= timegm(&end) ||
           refuse(s, cert, X509_V_ERR_CERT_HAS_EXPIRED, xstrdup("has expired"));
}

/* On a CA, the extension limits all certificates below it. */
static bool allows_role(struct search *s, X509 *cert)
{
    EXTENDED_KEY_USAGE *usages = tls_decode_extension(cert, NID_ext_key_usage);
    bool is_server = s->presenter == TLS_SERVER, allows = sk_ASN1_OBJECT_num(usages) <= 0;

    for (int i = 0; i < sk_ASN1_OBJECT_num(usages); i++) {
        int nid = OBJ_obj2nid(sk_ASN1_OBJECT_value(usages, i));

        allows = allows || nid == NID_anyExtendedKeyUsage ||
                 nid == (is_server ? NID_server_auth : NID_client_auth);
    }
    EXTENDED_KEY_USAGE_free(usages);
    return allows ||
           refuse(s, cert, X509_V_ERR_INVALID_PURPOSE,
                  xstrdup(is_server ? "is not made for servers (extendedKeyUsage: serverAuth)"
                                    : "is not made for clients (extendedKeyUsage: clientAuth)"));
}

static bool has_signing_usage(X509 *ca)
{
    ASN1_BIT_STRING *usage = tls_decode_extension(ca, NID_key_usage);
    bool is_limited = false, signs = ASN1_BIT_STRING_get_bit(usage, KEY_CERT_SIGN_BIT);

    for (int i = 0; i < KEY_USAGE_BITS; i++)
        is_limited = is_limited || ASN1_BIT_STRING_get_bit(usage, i);
    ASN1_BIT_STRING_free(usage);
    return signs || !is_limited;
}

/* A trusted certificate of version 1 may sign, although it cannot say so. */
static char *signer_defect(X509 *ca, bool is_trusted, int cas_below)
{
    BASIC_CONSTRAINTS *basic = tls_decode_extension(ca, NID_basic_constraints);
    bool is_ca =
        basic != NULL ? basic->ca != 0 : is_trusted && X509_get_version(ca) != X509_VERSION_3;
    bool is_too_high =
        basic != NULL && basic->pathlen != NULL && ASN1_INTEGER_get(basic->pathlen) < cas_below;

    BASIC_CONSTRAINTS_free(basic);
    if (!is_ca)
        return xstrdup("may not sign certificates (basicConstraints: CA:TRUE)");
    if (!has_signing_usage(ca))
        return xstrdup("may not sign certificates (keyUsage: keyCertSign)");
    return is_too_high ? xstrdup("has too many CAs below it (basicConstraints: pathlen)") : NULL;
}

static uint64_t extension_bytes(X509 *cert, int nid)
{
    const ASN1_OCTET_STRING *value = tls_extension(cert, nid);

    return value != NULL ? (uint64_t)ASN1_STRING_length(value) : 0;
}

/* Name constraints and policies compare each entry of one list with each of another. All chains of a
 * search share one budget for that. */
static bool may_pair(struct search *s, uint64_t a_bytes, uint64_t b_bytes)
{
    s->pairing_work += (a_bytes + PAIRING_BASE_BYTES) * (b_bytes + PAIRING_BASE_BYTES);
    return s->pairing_work <= PAIRING_WORK_MAX;
}

static char *name_defect(struct search *s, int ca_index)
{
    X509 *ca = sk_X509_value(s->chain, ca_index);
    uint64_t constraint_bytes = extension_bytes(ca, NID_name_constraints);

    for (int i = 0; constraint_bytes > 0 && i < ca_index; i++) {
        X509 *cert = sk_X509_value(s->chain, i);
        CLEANUP(freep) char *name = NULL;

        if (!may_pair(s, constraint_bytes, extension_bytes(cert, NID_subject_alt_name)))
            return xstrdup("has too many constraints for so many names (nameConstraints)");
        name = tls_forbidden_name(cert, ca);
        if (name != NULL)
            return xasprintf("does not permit the name %.100s (nameConstraints)", name);
    }
    return NULL;
}

/* No policy is asked for, so only a certificate that demands or maps one can break a chain. */
static char *policy_defect(struct search *s)
{
    bool applies = false;
    uint64_t bytes = 0;

    for (int i = 0; i < sk_X509_num(s->chain) - 1; i++)
        applies = applies ||
                  tls_extension(sk_X509_value(s->chain, i), NID_policy_constraints) != NULL ||
                  tls_extension(sk_X509_value(s->chain, i), NID_policy_mappings) != NULL;
    if (!applies)
        return NULL;
    for (int i = 0; i < sk_X509_num(s->chain); i++)
        bytes += extension_bytes(sk_X509_value(s->chain, i), NID_certificate_policies) +
                 extension_bytes(sk_X509_value(s->chain, i), NID_policy_mappings);
    if (!may_pair(s, bytes, bytes))
        return xstrdup("has too many policies in its chain (certificatePolicies)");
    return tls_policies_are_valid(s->chain)
               ? NULL
               : xstrdup("has no policy that its chain allows (certificatePolicies)");
}

/* The leaf's own rules have been applied. The CAs are checked from the top, so no work is spent on one
 * whose issuer may not sign. Time comes last, as the one defect that may pass. */
static bool is_valid_chain(struct search *s)
{
    int top = sk_X509_num(s->chain) - 1;

    assert(sk_X509_value(s->chain, 0) == s->leaf);
    for (int i = top; i >= 1; i--) {
        X509 *child = sk_X509_value(s->chain, i - 1), *ca = sk_X509_value(s->chain, i);

        if (!check(s, ca, tls_cert_unusable(ca, s->security_level)) ||
            !check(s, child, tls_cert_weak_signature(child)) ||
            !check(s, ca, signer_defect(ca, i == top, i - 1)) || !allows_role(s, ca) ||
            !check(s, ca, name_defect(s, i)))
            return false;
    }
    if (!check(s, s->leaf, policy_defect(s)))
        return false;
    for (int i = 0; i <= top; i++)
        if (!is_current(s, sk_X509_value(s->chain, i)))
            return false;
    return true;
}

/* ---- the search ---- */

static bool has_same_alt_names(X509 *a, X509 *b)
{
    const ASN1_OCTET_STRING *of_a = tls_extension(a, NID_subject_alt_name);
    const ASN1_OCTET_STRING *of_b = tls_extension(b, NID_subject_alt_name);

    return of_a != NULL && of_b != NULL ? ASN1_STRING_cmp(of_a, of_b) == 0 : of_a == of_b;
}

static bool has_same_key(X509 *a, X509 *b)
{
    X509_ALGOR *of_a, *of_b;

    X509_PUBKEY_get0_param(NULL, NULL, NULL, &of_a, X509_get_X509_PUBKEY(a));
    X509_PUBKEY_get0_param(NULL, NULL, NULL, &of_b, X509_get_X509_PUBKEY(b));
    return X509_ALGOR_cmp(of_a, of_b) == 0 &&
           ASN1_STRING_cmp(X509_get0_pubkey_bitstr(a), X509_get0_pubkey_bitstr(b)) == 0;
}

/* Also under another issuer, as CAs that have signed each other would otherwise form a loop. */
static bool is_in_chain(const STACK_OF(X509) * chain, X509 *cert)
{
    for (int i = 0; i < sk_X509_num(chain); i++) {
        X509 *other = sk_X509_value(chain, i);

        if (tls_is_same_name(X509_get_subject_name(cert), X509_get_subject_name(other)) &&
            has_same_key(cert, other) && has_same_alt_names(cert, other))
            return true;
    }
    return false;
}

static bool has_signed(struct search *s, X509 *ca, X509 *cert)
{
    if (!tls_is_same_name(X509_get_subject_name(ca), X509_get_issuer_name(cert))) {
        if (X509_NAME_cmp(X509_get_subject_name(ca), X509_get_issuer_name(cert)) == 0)
            s->hint = "; its issuer differs from a CA's subject in case, blanks or string type";
        return false;
    }
    if (is_in_chain(s->chain, cert) || ++s->signature_checks > SIGNATURE_CHECKS_MAX)
        return false;
    if (X509_get0_pubkey(ca) != NULL && X509_verify(cert, X509_get0_pubkey(ca)) == 1)
        return true;
    s->hint = "; a trusted CA has that name, but another key";
    return false;
}

static void keep_chain(const struct search *s)
{
    STACK_OF(X509) *chain = X509_chain_up_ref(s->chain);

    if (chain == NULL)
        PANIC("OpenSSL is out of memory");
    X509_STORE_CTX_set0_verified_chain(s->store, chain);
}

/* Puts `cert` at the bottom of the chain, and tries all ways from there to the leaf. */
static bool descend(struct search *s, X509 *cert)
{
    bool found = false;

    if (sk_X509_unshift(s->chain, cert) <= 0)
        PANIC("OpenSSL is out of memory");
    if (cert == s->leaf)
        found = is_valid_chain(s);
    if (found)
        keep_chain(s);
    for (int i = 0; cert != s->leaf && !found && i < sk_X509_num(s->sent); i++)
        found =
            has_signed(s, cert, sk_X509_value(s->sent, i)) && descend(s, sk_X509_value(s->sent, i));
    (void)sk_X509_shift(s->chain);
    return found;
}

static void certs_freep(STACK_OF(X509) * *certs)
{
    sk_X509_pop_free(*certs, X509_free);
}

/* The system's store can also hold certificates that are marked as not trusted for a purpose. */
static STACK_OF(X509) * find_anchors(const struct search *s, const X509_NAME *subject)
{
    STACK_OF(X509) *found = X509_STORE_CTX_get1_certs(s->store, subject);
    int purpose = s->presenter == TLS_SERVER ? X509_TRUST_SSL_SERVER : X509_TRUST_SSL_CLIENT;

    for (int i = sk_X509_num(found) - 1; i >= 0; i--)
        if (X509_check_trust(sk_X509_value(found, i), purpose, 0) == X509_TRUST_REJECTED)
            X509_free(sk_X509_delete(found, i));
    return found;
}

static bool is_trusted(const struct search *s, X509 *cert)
{
    CLEANUP(certs_freep) STACK_OF(X509) *trusted = find_anchors(s, X509_get_subject_name(cert));

    for (int i = 0; i < sk_X509_num(trusted); i++)
        if (X509_cmp(sk_X509_value(trusted, i), cert) == 0)
            return true;
    return false;
}

static int compare_issuers(const X509 *const *a, const X509 *const *b)
{
    return X509_issuer_name_cmp(*a, *b);
}

/* Every trusted certificate is an anchor, whoever has signed it. */
static bool find_chain(struct search *s)
{
    if (is_trusted(s, s->leaf))
        return descend(s, s->leaf);
    sk_X509_sort(s->sent);
    for (int i = 0; i < sk_X509_num(s->sent); i++) {
        X509 *cert = sk_X509_value(s->sent, i);
        CLEANUP(certs_freep) STACK_OF(X509) *anchors = NULL;

        if (i > 0 && X509_issuer_name_cmp(sk_X509_value(s->sent, i - 1), cert) == 0)
            continue;
        anchors = find_anchors(s, X509_get_issuer_name(cert));
        for (int k = 0; k < sk_X509_num(anchors); k++)
            if (descend(s, sk_X509_value(anchors, k)))
                return true;
    }
    if (s->signature_checks > SIGNATURE_CHECKS_MAX)
        s->hint = "; there are too many CAs of one name to try them all";
    return refuse(s, s->leaf, X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY,
                  xasprintf("is signed by an authority that is not trusted here%s", s->hint));
}

/* ---- Go's limit ---- */

/* An upper bound of the signatures that Go checks. It tries every CA with the issuer's name, and
 * continues from each sent one that has signed, even after it has found a chain. */
struct ascent {
    const struct search *search;
    STACK_OF(X509) * path;          /* the leaf first */
    const STACK_OF(X509) * vouched; /* NULL, or certificates whose keys may be computed with */
    unsigned int signature_checks;
};

static bool is_candidate(const struct ascent *a, X509 *ca, X509 *cert)
{
    return tls_is_same_name(X509_get_subject_name(ca), X509_get_issuer_name(cert)) &&
           !is_in_chain(a->path, ca);
}

static bool may_have_signed(const struct ascent *a, X509 *ca, X509 *cert)
{
    for (int i = 1; i < sk_X509_num(a->vouched); i++)
        if (has_same_key(ca, sk_X509_value(a->vouched, i)))
            return X509_verify(cert, X509_get0_pubkey(sk_X509_value(a->vouched, i))) != 0;
    return true;
}

/* Returns false once the limit is exceeded. */
static bool ascend(struct ascent *a, X509 *cert)
{
    CLEANUP(certs_freep) STACK_OF(X509) *anchors =
        X509_STORE_CTX_get1_certs(a->search->store, X509_get_issuer_name(cert));
    bool fits;

    if (sk_X509_push(a->path, cert) <= 0)
        PANIC("OpenSSL is out of memory");
    for (int i = 0; i < sk_X509_num(anchors); i++)
        a->signature_checks += is_candidate(a, sk_X509_value(anchors, i), cert);
    fits = a->signature_checks <= SIGNATURE_CHECKS_MAX;
    for (int i = 0; fits && i < sk_X509_num(a->search->sent); i++) {
        X509 *ca = sk_X509_value(a->search->sent, i);

        if (is_candidate(a, ca, cert))
            fits = ++a->signature_checks <= SIGNATURE_CHECKS_MAX &&
                   (!may_have_signed(a, ca, cert) || ascend(a, ca));
    }
    (void)sk_X509_pop(a->path);
    return fits;
}

/* Runs once a chain is found. Names alone nearly always settle it, which costs no signature. */
static bool is_within_limit(struct search *s)
{
    const STACK_OF(X509) *found = X509_STORE_CTX_get0_chain(s->store);
    struct ascent by_names = {.search = s, .path = s->chain};
    struct ascent by_keys = {.search = s, .path = s->chain, .vouched = found};

    assert(sk_X509_num(s->chain) == 0);
    if (sk_X509_num(found) == 1 || ascend(&by_names, s->leaf) || ascend(&by_keys, s->leaf))
        return true;
    free(TAKE(s->why)); /* It is about another chain. */
    return check(s, s->leaf, xstrdup("has too many CAs of one name above it to try them all"));
}

/* ---- the verdict ---- */

static bool add_sent(struct search *s, X509 *cert)
{
    const EVP_PKEY *key = X509_get0_pubkey(cert);

    if (key != NULL && EVP_PKEY_get_base_id(key) == EVP_PKEY_RSA &&
        EVP_PKEY_get_bits(key) > SENT_RSA_BITS_MAX)
        return check(s, cert, xasprintf("has an RSA key of more than %d bits", SENT_RSA_BITS_MAX));
    if (sk_X509_push(s->sent, cert) <= 0)
        PANIC("OpenSSL is out of memory");
    return true;
}

/* A malformed certificate is refused even if no chain needs it. */
static bool collect(struct search *s)
{
    STACK_OF(X509) *others = X509_STORE_CTX_get0_untrusted(s->store);

    if (!tls_der_was_sent_strictly(s->store))
        return check(s, s->leaf, xstrdup("or one that came with it is not encoded in DER"));
    for (int i = 0; i < sk_X509_num(others); i++) {
        X509 *cert = sk_X509_value(others, i);

        if (cert == s->leaf)
            continue;
        if (!check(s, cert, tls_cert_malformed(cert)) || !add_sent(s, cert))
            return false;
    }
    return true;
}

int tls_chain_verify(X509_STORE_CTX *store, enum tls_role presenter, char **ret_why)
{
    struct search s = {
        .store = store,
        .presenter = presenter,
        .security_level = X509_VERIFY_PARAM_get_auth_level(X509_STORE_CTX_get0_param(store)),
        .leaf = X509_STORE_CTX_get0_cert(store),
        .sent = sk_X509_new(compare_issuers),
        .chain = sk_X509_new_null(),
        .hint = "",
    };
    bool is_valid;

    ERR_set_mark();
    is_valid = check(&s, s.leaf, tls_cert_unusable(s.leaf, s.security_level)) &&
               allows_role(&s, s.leaf) && add_sent(&s, s.leaf) && collect(&s) && find_chain(&s) &&
               is_within_limit(&s);
    ERR_pop_to_mark();
    sk_X509_free(s.sent);
    sk_X509_free(s.chain);
    if (is_valid) {
        free(s.why);
        return X509_V_OK;
    }
    assert(s.code != X509_V_OK);
    tls_make_printable(s.why);
    *ret_why = s.why;
    return s.code;
}

bool tls_chain_verify_again(const struct tls_stream *s, X509_STORE *cas, X509 *leaf,
                            STACK_OF(X509) * sent, unsigned long flags, STACK_OF(X509) * *ret_chain)
{
    enum tls_role presenter = s->ctx->role == TLS_SERVER ? TLS_CLIENT : TLS_SERVER;
    X509_STORE_CTX *store = X509_STORE_CTX_new();
    CLEANUP(freep) char *why = NULL;
    bool is_valid;

    if (store == NULL || X509_STORE_CTX_init(store, cas, leaf, sent) != 1)
        PANIC("OpenSSL is out of memory");
    X509_STORE_CTX_set_flags(store, flags);
    X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(store),
                                     SSL_get_security_level(s->ssl));
    is_valid = tls_chain_verify(store, presenter, &why) == X509_V_OK;
    if (is_valid && ret_chain != NULL && (*ret_chain = X509_STORE_CTX_get1_chain(store)) == NULL)
        PANIC("OpenSSL is out of memory");
    X509_STORE_CTX_free(store);
    return is_valid;
}
