/*
 * Whether a certificate has a valid chain to a trusted one. X509_verify_cert builds and verifies the
 * chain. It has no verify callback, so no error is ever ignored: a chain counts only if a whole run
 * has passed. Signatures are checked from the top, so no key of a stranger is computed with.
 *
 * Ordinary certificates that work with etcd need these exceptions from OpenSSL's defaults:
 *
 *   trusted intermediate  A chain may end at any trusted certificate.     X509_V_FLAG_PARTIAL_CHAIN
 *   trusted leaf          A trusted leaf needs no issuer.                 may_have_issued
 *   second chain          After a failure, another issuer is tried.       exclude_link
 *   renewed CA            An issuer need not match the authority key ID.  may_have_issued
 *   same subject          A leaf may have the subject of its CA.          distinct_from_issuer
 *   usage                 Only extendedKeyUsage limits the role.          check_cert
 *   common name           Name constraints do not take it for a host.     NEVER_CHECK_SUBJECT
 *   short wildcard        "*.etcd" and "*.my_zone.test" match.            tls_cert_is_for
 *
 * check_cert and check_excluded also refuse what etcd refuses for security, and OpenSSL does not.
 */
#include "lib/tls/tls_internal.h"

#include <assert.h>
#include <openssl/err.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    ATTEMPTS_MAX = 8, /* by key ID, and again by name. It bounds the work that a peer can cause. */
    UNKNOWN_CA = X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY,
};

/* Of the refusals of several attempts, the first one of the most specific kind is reported. */
enum cause { CAUSE_NONE, CAUSE_UNKNOWN_CA, CAUSE_CA, CAUSE_LEAF };

struct search {
    X509_STORE_CTX *given; /* has the certificates and settings, and gets the chain */
    enum tls_role presenter;
    int security_level;
    X509 *leaf;
    bool is_leaf_trusted, ignores_key_ids;
    /* The links at which earlier attempts have failed. `given` keeps the certificates alive. */
    struct {
        X509 *cert, *issuer;
    } excluded[ATTEMPTS_MAX];
    size_t excluded_count;
    enum cause cause;
    int code;
    char *why;
};

/* ---- refusals ---- */

/* Returns false. Takes `predicate`, which continues a sentence about `cert`. */
static bool refuse(struct search *s, X509 *cert, int code, char *predicate)
{
    CLEANUP(freep) char *name = X509_cmp(cert, s->leaf) != 0 ? tls_subject(cert) : NULL;
    enum cause cause = code == UNKNOWN_CA ? CAUSE_UNKNOWN_CA : name != NULL ? CAUSE_CA : CAUSE_LEAF;

    if (cause > s->cause) {
        free(s->why);
        s->cause = cause;
        s->code = code;
        s->why = name != NULL ? xasprintf("the CA certificate \"%s\" %s", name, predicate)
                              : xasprintf("certificate %s", predicate);
    }
    free(predicate);
    return false;
}

static bool reject(struct search *s, X509 *cert, char *predicate)
{
    return refuse(s, cert, X509_V_ERR_CERT_REJECTED, predicate);
}

static bool refuse_for_openssl(struct search *s, X509 *cert, int error)
{
    switch (error) {
    case X509_V_ERR_CERT_HAS_EXPIRED:
        return refuse(s, cert, error, xstrdup("has expired"));
    case X509_V_ERR_CERT_NOT_YET_VALID:
        return refuse(s, cert, error, xstrdup("is not yet valid"));
    case X509_V_ERR_CA_MD_TOO_WEAK:
        return reject(s, cert, tls_cert_explain_signature(cert));
    case X509_V_ERR_PATH_LENGTH_EXCEEDED:
        return reject(s, cert, xstrdup("has too many CAs below it (basicConstraints: pathlen)"));
    case X509_V_ERR_PERMITTED_VIOLATION:
    case X509_V_ERR_EXCLUDED_VIOLATION:
        return reject(s, cert, xstrdup("has a name that a CA does not permit (nameConstraints)"));
    case X509_V_ERR_NO_EXPLICIT_POLICY:
        return reject(s, s->leaf,
                      xstrdup("has no policy that its chain allows (certificatePolicies)"));
    default:
        return reject(s, cert, xasprintf("is refused: %s", X509_verify_cert_error_string(error)));
    }
}

static bool means_unknown_ca(int error)
{
    return error == UNKNOWN_CA || error == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT ||
           error == X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT ||
           error == X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN ||
           error == X509_V_ERR_CERT_SIGNATURE_FAILURE ||
           error == X509_V_ERR_CERT_REJECTED; /* by a mark in the system's store */
}

static void refuse_unknown_ca(struct search *s, bool has_namesake)
{
    if (has_namesake && s->cause == CAUSE_UNKNOWN_CA)
        s->cause = CAUSE_NONE; /* This one says more. */
    refuse(s, s->leaf, UNKNOWN_CA,
           xasprintf("is signed by an authority that is not trusted here%s",
                     has_namesake ? "; a trusted CA has that name, but another key" : ""));
}

/* ---- rules in addition to OpenSSL's ---- */

/* OpenSSL's purposes would also judge a leaf's keyUsage and nsCertType, and ignore
 * anyExtendedKeyUsage. And it lets a trusted certificate sign that does not claim to be a CA, which
 * etcd allows only in version 1. */
static bool check_cert(struct search *s, X509 *cert, bool is_ca)
{
    enum { CA = 1, VERSION_1_ROOT = 3 }; /* results of X509_check_ca */
    bool is_server = s->presenter == TLS_SERVER;
    uint32_t usages = XKU_ANYEKU | (is_server ? XKU_SSL_SERVER : XKU_SSL_CLIENT);
    char *defect = tls_cert_unusable(cert, s->security_level);

    if (defect != NULL)
        return reject(s, cert, defect);
    if (is_ca && (X509_get_key_usage(cert) & KU_KEY_CERT_SIGN) == 0)
        return reject(s, cert, xstrdup("may not sign certificates (keyUsage: keyCertSign)"));
    if (is_ca && X509_check_ca(cert) != CA && X509_check_ca(cert) != VERSION_1_ROOT)
        return reject(s, cert, xstrdup("may not sign certificates (basicConstraints: CA:TRUE)"));
    return (X509_get_extended_key_usage(cert) & usages) != 0 ||
           refuse(s, cert, X509_V_ERR_INVALID_PURPOSE,
                  xstrdup(is_server ? "is not made for servers (extendedKeyUsage: serverAuth)"
                                    : "is not made for clients (extendedKeyUsage: clientAuth)"));
}

static void note_final_dot(void *user, const char *name, bool is_address)
{
    *(bool *)user |= *name != '\0' && name[strlen(name) - 1] == '.';
}

/* OpenSSL compares names literally with the excluded ones, although a wildcard may stand for one, and a
 * final dot leads to the same host. */
static bool check_excluded(struct search *s, X509 *ca)
{
    NAME_CONSTRAINTS *c = X509_get_ext_d2i(ca, NID_name_constraints, NULL, NULL);
    bool is_excluded = false, has_final_dot = false;

    if (c != NULL)
        tls_cert_each_name(s->leaf, note_final_dot, &has_final_dot);
    for (int i = 0; c != NULL && !is_excluded && i < sk_GENERAL_SUBTREE_num(c->excludedSubtrees);
         i++) {
        const GENERAL_NAME *base = sk_GENERAL_SUBTREE_value(c->excludedSubtrees, i)->base;

        is_excluded = base->type == GEN_DNS &&
                      (has_final_dot ||
                       tls_cert_is_for(s->leaf, (const char *)ASN1_STRING_get0_data(base->d.ia5)));
    }
    NAME_CONSTRAINTS_free(c);
    return !is_excluded || refuse_for_openssl(s, s->leaf, X509_V_ERR_EXCLUDED_VIOLATION);
}

/* ---- one attempt ---- */

/* Chooses the candidates for a chain, whose signatures OpenSSL then checks. A renewal can change a
 * CA's key ID and serial number, by which the certificates below it name it. */
static int may_have_issued(X509_STORE_CTX *attempt, X509 *cert, X509 *issuer)
{
    const struct search *s = X509_STORE_CTX_get_app_data(attempt);

    if (s->is_leaf_trusted ||
        X509_NAME_cmp(X509_get_issuer_name(cert), X509_get_subject_name(issuer)) != 0)
        return 0;
    for (size_t i = 0; i < s->excluded_count; i++)
        if (X509_cmp(s->excluded[i].cert, cert) == 0 &&
            X509_cmp(s->excluded[i].issuer, issuer) == 0)
            return 0;
    return s->ignores_key_ids || X509_check_issued(issuer, cert) == X509_V_OK;
}

static X509_STORE_CTX *attempt_new(struct search *s)
{
    X509_STORE *cas = X509_STORE_CTX_get0_store(s->given);
    X509_STORE_CTX *attempt = X509_STORE_CTX_new();
    X509_VERIFY_PARAM *param;

    /* Only a store takes this function, and X509_STORE_CTX_init copies it from there. */
    X509_STORE_set_check_issued(cas, may_have_issued);
    if (attempt == NULL ||
        X509_STORE_CTX_init(attempt, cas, s->leaf, X509_STORE_CTX_get0_untrusted(s->given)) != 1 ||
        X509_STORE_CTX_set_app_data(attempt, s) != 1 ||
        X509_VERIFY_PARAM_add0_policy(X509_STORE_CTX_get0_param(attempt),
                                      OBJ_nid2obj(NID_any_policy)) != 1)
        PANIC("OpenSSL is out of memory");
    X509_STORE_set_check_issued(cas, NULL);
    param = X509_STORE_CTX_get0_param(attempt);
    X509_VERIFY_PARAM_set_flags(
        param, X509_V_FLAG_PARTIAL_CHAIN | X509_V_FLAG_POLICY_CHECK |
                   (X509_VERIFY_PARAM_get_flags(X509_STORE_CTX_get0_param(s->given)) &
                    X509_V_FLAG_NO_CHECK_TIME));
    X509_VERIFY_PARAM_set_hostflags(param, X509_CHECK_FLAG_NEVER_CHECK_SUBJECT);
    X509_VERIFY_PARAM_set_auth_level(param, s->security_level);
    X509_VERIFY_PARAM_set_trust(param, s->presenter == TLS_SERVER ? X509_TRUST_SSL_SERVER
                                                                  : X509_TRUST_SSL_CLIENT);
    return attempt;
}

/* If the chain is refused, *ret_depth is the place of the certificate that is to blame. */
static bool run(struct search *s, X509_STORE_CTX *attempt, int *ret_depth)
{
    bool is_verified = X509_verify_cert(attempt) == 1;
    const STACK_OF(X509) *chain = X509_STORE_CTX_get0_chain(attempt);
    int error = X509_STORE_CTX_get_error(attempt), top = sk_X509_num(chain) - 1;
    int depth = X509_STORE_CTX_get_error_depth(attempt);

    if (top < 0)
        PANIC("OpenSSL is out of memory");
    if (!is_verified && means_unknown_ca(error)) {
        *ret_depth = error == X509_V_ERR_CERT_SIGNATURE_FAILURE ? depth + 1 : top;
        refuse_unknown_ca(s, error == X509_V_ERR_CERT_SIGNATURE_FAILURE && *ret_depth == top);
        return false;
    }
    for (int i = top; i >= 1; i--) {
        X509 *ca = sk_X509_value(chain, i);

        *ret_depth = i;
        if (!check_cert(s, ca, true) || (is_verified && !check_excluded(s, ca)))
            return false;
    }
    *ret_depth = MIN(MAX(depth, 0), top);
    return is_verified || refuse_for_openssl(s, sk_X509_value(chain, *ret_depth), error);
}

/* ---- the search ---- */

/* OpenSSL takes one issuer and never tries another, but a renewed or cross-signed CA has several
 * certificates. A leaf may have failed for the constraints of its root. False: there is no link. */
static bool exclude_link(struct search *s, const STACK_OF(X509) * chain, int depth)
{
    if (depth == 0)
        depth = sk_X509_num(chain) - 1;
    if (depth == 0)
        return false;
    assert(s->excluded_count < ATTEMPTS_MAX);
    s->excluded[s->excluded_count].cert = sk_X509_value(chain, depth - 1);
    s->excluded[s->excluded_count++].issuer = sk_X509_value(chain, depth);
    return true;
}

static void keep_chain(const struct search *s, X509_STORE_CTX *attempt)
{
    STACK_OF(X509) *chain = X509_STORE_CTX_get1_chain(attempt);
    X509 *leaf = X509_STORE_CTX_get0_cert(s->given);

    if (chain == NULL || X509_up_ref(leaf) != 1)
        PANIC("OpenSSL is out of memory");
    X509_free(sk_X509_value(chain, 0));
    (void)sk_X509_set(chain, 0, leaf); /* in place of the copy with another subject */
    X509_STORE_CTX_set0_verified_chain(s->given, chain);
}

static bool find_chain(struct search *s, bool ignores_key_ids)
{
    bool is_found = false, has_more = true;

    s->ignores_key_ids = ignores_key_ids;
    s->excluded_count = 0;
    while (!is_found && has_more && s->excluded_count < ATTEMPTS_MAX) {
        X509_STORE_CTX *attempt = attempt_new(s);
        int depth;

        is_found = run(s, attempt, &depth);
        if (is_found)
            keep_chain(s, attempt);
        else
            has_more = exclude_link(s, X509_STORE_CTX_get0_chain(attempt), depth);
        X509_STORE_CTX_free(attempt);
    }
    return is_found;
}

static bool is_trusted(X509_STORE_CTX *store, X509 *cert)
{
    STACK_OF(X509) *namesakes = X509_STORE_CTX_get1_certs(store, X509_get_subject_name(cert));
    bool is_found = false;

    for (int i = 0; !is_found && i < sk_X509_num(namesakes); i++)
        is_found = X509_cmp(sk_X509_value(namesakes, i), cert) == 0;
    sk_X509_pop_free(namesakes, X509_free);
    return is_found;
}

/* OpenSSL takes a leaf with the subject of its CA for a self-signed one unless it has key IDs, and
 * does not count it for policy constraints. So it gets a decoded copy with a longer subject. The
 * signature is checked on the original encoding, which the copy keeps. The caller frees it. */
static X509 *distinct_from_issuer(X509 *leaf)
{
    X509 *copy = X509_dup(leaf);

    if (copy != NULL &&
        X509_NAME_add_entry_by_NID(X509_get_subject_name(copy), NID_description, MBSTRING_ASC,
                                   (const unsigned char *)"leaf", -1, -1, 0) != 1)
        PANIC("OpenSSL is out of memory");
    return copy;
}

int tls_chain_verify(X509_STORE_CTX *store, enum tls_role presenter, char **ret_why)
{
    struct search s = {
        .given = store,
        .presenter = presenter,
        /* Level 0 would admit MD5, SHA-1 and keys of any size. */
        .security_level =
            MAX(X509_VERIFY_PARAM_get_auth_level(X509_STORE_CTX_get0_param(store)), 1),
        .leaf = X509_STORE_CTX_get0_cert(store),
    };
    X509 *copy = NULL;
    bool is_valid;

    ERR_set_mark();
    is_valid = check_cert(&s, s.leaf, false);
    s.is_leaf_trusted = is_valid && is_trusted(store, s.leaf);
    if (is_valid && !s.is_leaf_trusted && (X509_get_extension_flags(s.leaf) & EXFLAG_SI) != 0 &&
        (copy = distinct_from_issuer(s.leaf)) != NULL)
        s.leaf = copy;
    is_valid = is_valid && (find_chain(&s, false) || find_chain(&s, true));
    X509_free(copy);
    ERR_pop_to_mark();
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
