/*
 * The revocation lists of a file, and who has signed them.
 *
 * A list is verified at the load if its CA is known then, and otherwise with the first valid chain
 * that has that CA. Until then it may be a forgery in place of any list, so a peer is admitted only
 * if its own CA has signed one of the lists.
 *
 * As in etcd, a serial number on any list is refused whoever issued it, and age does not count.
 */
#include "lib/tls/tls_crl.h"

#include <errno.h>
#include <openssl/err.h>
#include <stdlib.h>
#include "lib/tls/tls_internal.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

struct crl {
    X509_CRL *list;
    EVP_PKEY *signer; /* NULL: not verified yet */
};

struct tls_crls {
    struct tls_crls *pending; /* of a reload that has failed; they only revoke. NULL: none */
    size_t count;
    struct crl items[];
};

void tls_crls_free(struct tls_crls *crls)
{
    if (crls == NULL)
        return;
    tls_crls_free(crls->pending);
    for (size_t i = 0; i < crls->count; i++) {
        X509_CRL_free(crls->items[i].list);
        EVP_PKEY_free(crls->items[i].signer);
    }
    free(crls);
}

static size_t count_of(const struct tls_crls *crls)
{
    return crls != NULL ? crls->count : 0;
}

static bool is_issued_by(const struct crl *c, const X509_NAME *name)
{
    return X509_NAME_cmp(X509_CRL_get_issuer(c->list), name) == 0;
}

static char *issuer_text(const struct crl *c)
{
    char text[128] = "";

    X509_NAME_oneline(X509_CRL_get_issuer(c->list), text, sizeof(text));
    return xstrdup(text);
}

static void try_key(struct crl *c, EVP_PKEY *key)
{
    if (key == NULL || c->signer != NULL)
        return;
    ERR_set_mark();
    if (X509_CRL_verify(c->list, key) == 1 && EVP_PKEY_up_ref(key) == 1)
        c->signer = key;
    ERR_pop_to_mark();
}

/* Returns whether one of the certificates has the name of the list's issuer. The others are tried
 * too, because Go writes that name anew, in its own order and without an e-mail address. */
static bool try_signers(struct crl *c, const STACK_OF(X509) * cas)
{
    bool is_named = false;

    for (int i = 0; i < sk_X509_num(cas); i++) {
        X509 *ca = sk_X509_value(cas, i);

        try_key(c, X509_get0_pubkey(ca));
        is_named |= is_issued_by(c, X509_get_subject_name(ca));
    }
    return is_named;
}

static const struct crl *first_unverified(const struct tls_crls *crls)
{
    for (size_t i = 0; i < count_of(crls); i++)
        if (crls->items[i].signer == NULL)
            return &crls->items[i];
    return NULL;
}

static bool has_list_from(const struct tls_crls *crls, const X509_NAME *issuer)
{
    for (size_t i = 0; i < crls->count; i++)
        if (is_issued_by(&crls->items[i], issuer))
            return true;
    return false;
}

static bool any_is_signed_by(const struct crl *items, size_t count, const EVP_PKEY *key)
{
    for (size_t i = 0; i < count; i++)
        if (items[i].signer != NULL && EVP_PKEY_eq(items[i].signer, key) == 1)
            return true;
    return false;
}

/* ---- loading ---- */

/* The signers of the lists in use count too, so that a CA can leave the CA file before its list. */
static bool is_forged(struct crl *c, SSL_CTX *ssl, const struct tls_crls *in_use)
{
    X509_STORE_CTX *store = X509_STORE_CTX_new();
    STACK_OF(X509) * trusted, *own = NULL;
    bool is_named;

    if (store == NULL || X509_STORE_CTX_init(store, SSL_CTX_get_cert_store(ssl), NULL, NULL) != 1)
        PANIC("OpenSSL is out of memory");
    trusted = X509_STORE_CTX_get1_certs(store, X509_CRL_get_issuer(c->list));
    is_named = try_signers(c, trusted);
    sk_X509_pop_free(trusted, X509_free);
    X509_STORE_CTX_free(store);
    SSL_CTX_get0_chain_certs(ssl, &own);
    is_named |= try_signers(c, own);
    for (size_t i = 0; i < count_of(in_use); i++) {
        const struct crl *old = &in_use->items[i];

        try_key(c, old->signer);
        is_named |= old->signer != NULL && is_issued_by(c, X509_CRL_get_issuer(old->list));
    }
    trusted = X509_STORE_get1_all_certs(SSL_CTX_get_cert_store(ssl));
    try_signers(c, trusted);
    sk_X509_pop_free(trusted, X509_free);
    return is_named && c->signer == NULL;
}

static char *defect_of(struct tls_crls *crls, SSL_CTX *ssl, const struct tls_crls *in_use)
{
    CLEANUP(freep) char *name = NULL;

    for (size_t i = 0; i < crls->count; i++) {
        if (!is_forged(&crls->items[i], ssl, in_use))
            continue;
        name = issuer_text(&crls->items[i]);
        return xasprintf(
            "revocation list %zu is not signed by its CA \"%s\": get the list again, "
            "or if another CA of that name has signed it, add that one to the trusted CAs",
            i + 1, name);
    }
    for (size_t i = 0; first_unverified(crls) != NULL && i < count_of(in_use); i++) {
        if (has_list_from(crls, X509_CRL_get_issuer(in_use->items[i].list)))
            continue;
        name = issuer_text(first_unverified(crls));
        return xasprintf("a revocation list that is in use is gone, and the signature of one from "
                         "\"%s\" cannot be checked: add that CA to the trusted CAs",
                         name);
    }
    return NULL;
}

static int read_file(const char *path, struct tls_crls **ret, char **ret_error)
{
    STACK_OF(X509_CRL) * lists;
    struct tls_crls *crls;
    int r = tls_read_crls(path, &lists, ret_error);

    if (r < 0)
        return r;
    crls = xcalloc(1, sizeof(*crls) + (size_t)sk_X509_CRL_num(lists) * sizeof(crls->items[0]));
    for (int i = 0; i < sk_X509_CRL_num(lists); i++)
        crls->items[crls->count++].list = sk_X509_CRL_value(lists, i);
    sk_X509_CRL_free(lists);
    *ret = crls;
    return 0;
}

int tls_crls_load(const char *path, SSL_CTX *ssl, const struct tls_crls *in_use,
                  struct tls_crls **ret, char **ret_error)
{
    CLEANUP(freep) char *defect = NULL;
    struct tls_crls *crls;
    int r = read_file(path, &crls, ret_error);

    if (r < 0)
        return r;
    defect = defect_of(crls, ssl, in_use);
    if (defect != NULL) {
        tls_crls_free(crls);
        *ret_error = xasprintf("%s: %s", path, defect);
        return -EINVAL;
    }
    *ret = crls;
    return 0;
}

void tls_crls_load_pending(const char *path, SSL_CTX *ssl, struct tls_crls *in_use)
{
    CLEANUP(freep) char *error = NULL;
    struct tls_crls *crls;

    if (read_file(path, &crls, &error) < 0)
        return;
    for (size_t i = crls->count; i > 0; i--) {
        if (!is_forged(&crls->items[i - 1], ssl, in_use))
            continue;
        X509_CRL_free(crls->items[i - 1].list);
        crls->items[i - 1] = crls->items[--crls->count];
    }
    if (crls->count == 0) {
        tls_crls_free(crls);
        return;
    }
    /* Only its signer can withdraw a verified list. */
    for (size_t i = 0, count = crls->count; i < count_of(in_use->pending); i++) {
        struct crl *old = &in_use->pending->items[i];

        if (old->signer == NULL || any_is_signed_by(crls->items, count, old->signer))
            continue;
        crls = xrealloc(crls, sizeof(*crls) + (crls->count + 1) * sizeof(*old));
        crls->items[crls->count++] = *old;
        *old = (struct crl){0};
    }
    tls_crls_free(in_use->pending);
    in_use->pending = crls;
}

char *tls_context_unverified_crl(const struct tls_context *ctx)
{
    const struct crl *c = first_unverified(ctx->crls);
    CLEANUP(freep) char *name = c != NULL ? issuer_text(c) : NULL;

    if (c == NULL)
        return NULL;
    return xasprintf("the signature of the revocation list from \"%s\" cannot be checked until a "
                     "peer sends that CA, and certificates whose CA has no list here are refused "
                     "until then. Add that CA to the trusted CAs, or remove its list",
                     name);
}

/* ---- peers ---- */

/* X509_CRL_get0_by_serial would skip the entries that name another issuer. */
static bool lists_serial(const struct crl *c, X509 *cert)
{
    X509_REVOKED *entry = X509_REVOKED_new();
    bool found;

    if (entry == NULL || X509_REVOKED_set_serialNumber(entry, X509_get_serialNumber(cert)) != 1)
        PANIC("OpenSSL is out of memory");
    found = sk_X509_REVOKED_find(X509_CRL_get_REVOKED(c->list), entry) >= 0;
    X509_REVOKED_free(entry);
    return found;
}

/* A trusted intermediate CA need not be sent. A root often has the serial number of its first leaf. */
static bool revokes(const struct crl *c, const STACK_OF(X509) * chain, const STACK_OF(X509) * sent)
{
    X509 *anchor = sk_X509_value(chain, sk_X509_num(chain) - 1);
    bool found = lists_serial(c, sk_X509_value(chain, 0));

    for (int i = 0; !found && i < sk_X509_num(sent); i++)
        found = lists_serial(c, sk_X509_value(sent, i));
    return found || (is_issued_by(c, X509_get_issuer_name(anchor)) &&
                     !is_issued_by(c, X509_get_subject_name(anchor)) && lists_serial(c, anchor));
}

bool tls_crls_revoke(const struct tls_crls *crls, const STACK_OF(X509) * chain,
                     const STACK_OF(X509) * sent)
{
    for (; crls != NULL; crls = crls->pending)
        for (size_t i = 0; i < crls->count; i++)
            if (revokes(&crls->items[i], chain, sent))
                return true;
    return false;
}

/* The unverified list that may hide a revocation by this CA, or NULL. */
static const struct crl *suspect_list(struct tls_crls *crls, X509 *ca, bool has_issued_leaf)
{
    const X509_NAME *name = X509_get_subject_name(ca);
    const struct crl *named = NULL;

    for (struct crl *c = crls->items; c < crls->items + crls->count; c++) {
        if (!is_issued_by(c, name))
            continue;
        try_key(c, X509_get0_pubkey(ca));
        named = c->signer == NULL ? c : named;
    }
    if (any_is_signed_by(crls->items, crls->count, X509_get0_pubkey(ca)))
        return NULL;
    return named == NULL && has_issued_leaf ? first_unverified(crls) : named;
}

int tls_crls_verify(struct tls_crls *crls, X509_STORE_CTX *store, char **ret_why)
{
    const STACK_OF(X509) *chain = X509_STORE_CTX_get0_chain(store);
    int lowest_ca = MIN(1, sk_X509_num(chain) - 1); /* A trusted leaf is its own. */
    CLEANUP(freep) char *name = NULL;
    const struct crl *suspect = NULL;

    if (tls_crls_revoke(crls, chain, X509_STORE_CTX_get0_untrusted(store))) {
        *ret_why = xstrdup("certificate is revoked");
        return X509_V_ERR_CERT_REVOKED;
    }
    for (int i = sk_X509_num(chain) - 1;
         i >= lowest_ca && suspect == NULL && first_unverified(crls) != NULL; i--)
        suspect = suspect_list(crls, sk_X509_value(chain, i), i == lowest_ca);
    if (suspect == NULL)
        return X509_V_OK;
    name = issuer_text(suspect);
    *ret_why = xasprintf("certificate may be revoked: no known CA has signed the revocation list "
                         "from \"%s\"; replace that list, or add its CA to the trusted CAs",
                         name);
    return X509_V_ERR_CRL_SIGNATURE_FAILURE;
}
