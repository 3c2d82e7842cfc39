/*
 * Whether the peer's certificate will do: signed by an authority (tls_chain.c), not on the
 * revocation list (tls_crl.c), and one of those that are allowed.
 */
#include "lib/tls/tls_internal.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

static bool is_allowed(const struct tls_context *ctx, X509 *cert)
{
    bool by_cn = *ctx->allowed_cn != '\0';
    CLEANUP(freep) char *copy = xstrdup(by_cn ? ctx->allowed_cn : ctx->allowed_hostname);
    CLEANUP(freep) char *cn = by_cn ? tls_common_name(cert) : NULL;
    char *rest = copy, *name;

    if (*copy == '\0')
        return true;
    while ((name = strsep(&rest, ",")) != NULL) {
        if (*name == '\0')
            continue;
        if (by_cn ? cn != NULL && strcmp(cn, name) == 0 : tls_cert_is_for(cert, name))
            return true;
    }
    return false;
}

static struct tls_stream *stream_of(X509_STORE_CTX *store)
{
    return SSL_get_app_data(
        X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx()));
}

static int reject(X509_STORE_CTX *store, int code, const char *why)
{
    struct tls_stream *s = stream_of(store);
    CLEANUP(freep) char *name = tls_common_name(X509_STORE_CTX_get0_cert(store));

    X509_STORE_CTX_set_error(store, code);
    s->refusal.defect = code == X509_V_ERR_CERT_NOT_YET_VALID ? TLS_DEFECT_NOT_YET_VALID
                        : code == X509_V_ERR_CERT_HAS_EXPIRED ? TLS_DEFECT_EXPIRED
                        : code == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY
                            ? TLS_DEFECT_UNKNOWN_CA
                        : code == X509_V_ERR_CERT_REVOKED ? TLS_DEFECT_REVOKED
                                                          : TLS_DEFECT_OTHER;
    free(s->error);
    if (name == NULL) {
        s->error = xstrdup(why);
        return 0;
    }
    tls_make_printable(name);
    s->error = xasprintf("%s (common name %.64s)", why, name);
    return 0;
}

/* X509_V_OK, or the code of the refusal with *ret_why. */
static int verify(const struct tls_context *ctx, X509_STORE_CTX *store, enum tls_role presenter,
                  const char *name, char **ret_why)
{
    X509 *leaf = X509_STORE_CTX_get0_cert(store);
    CLEANUP(freep) char *why = NULL;
    int code = tls_chain_verify(store, presenter, &why);

    if (code != X509_V_OK) {
        *ret_why = xasprintf("certificate verify failed: %s", why);
        return code;
    }
    if (name != NULL && !tls_cert_is_for(leaf, name)) {
        *ret_why = tls_cert_mismatch(leaf, name);
        return X509_V_ERR_HOSTNAME_MISMATCH;
    }
    return tls_crls_verify(ctx->crls, store, ret_why);
}

static int verify_key(const struct tls_keyed *keyed, X509_STORE_CTX *store)
{
    char id[TLS_KEY_ID_CHARS + 1];

    if (keyed == NULL)
        return 1;
    tls_key_id(X509_STORE_CTX_get0_cert(store), id);
    if (keyed->key_id != NULL && strcmp(id, keyed->key_id) != 0)
        return reject(store, X509_V_ERR_CERT_REJECTED, "it does not have the expected key");
    if (keyed->revoked != NULL && strstr(keyed->revoked, id) != NULL)
        return reject(store, X509_V_ERR_CERT_REVOKED, "its key is revoked");
    return 1;
}

int tls_verify_peer(X509_STORE_CTX *store, void *arg)
{
    struct tls_context *ctx = arg;
    X509 *leaf = X509_STORE_CTX_get0_cert(store);
    CLEANUP(freep) char *why = NULL;
    int code;

    tls_cert_ignore_key_usage(leaf);
    if (ctx->skip_verify)
        return verify_key(ctx->keyed, store);
    if (ctx->former != NULL && tls_former_claims(stream_of(store), store))
        return tls_former_verify(stream_of(store), store);
    code = verify(ctx, store, ctx->role == TLS_SERVER ? TLS_CLIENT : TLS_SERVER,
                  stream_of(store)->server_name, &why);
    if (code != X509_V_OK)
        return reject(store, code, why);
    if (!is_allowed(ctx, leaf))
        return reject(store, X509_V_ERR_CERT_REJECTED, "client certificate authentication failed");
    if (ctx->trust != NULL) {
        const char *distrust;

        code = tls_trust_verify(stream_of(store), leaf, &distrust);
        if (code != X509_V_OK)
            return reject(store, code, distrust);
        distrust =
            tls_admitted_refusal(stream_of(store), leaf, X509_STORE_CTX_get0_untrusted(store));
        if (distrust != NULL)
            return reject(store, X509_V_ERR_CERT_REJECTED, distrust);
    } else if (*ctx->files[TLS_FILE_CA] != '\0' || ctx->crls != NULL) {
        tls_recheck_add(ctx, stream_of(store), store);
    }
    return verify_key(ctx->keyed, store);
}

/* ---- without a connection ---- */

static enum tls_verdict verdict_of(int code)
{
    switch (code) {
    case X509_V_OK:
        return TLS_ACCEPTED;
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY:
        return TLS_UNKNOWN_CA;
    case X509_V_ERR_CERT_HAS_EXPIRED:
    case X509_V_ERR_CERT_NOT_YET_VALID:
    case X509_V_ERR_CERT_REVOKED:
        return TLS_DOUBTFUL;
    default:
        return TLS_REFUSED;
    }
}

enum tls_verdict tls_context_verify_own(const struct tls_context *ctx, char **ret_why)
{
    X509 *own = SSL_CTX_get0_certificate(ctx->ssl);
    X509_STORE_CTX *store = X509_STORE_CTX_new();
    STACK_OF(X509) *chain = NULL;
    int code;

    assert(own != NULL);
    SSL_CTX_get0_chain_certs(ctx->ssl, &chain);
    if (store == NULL ||
        X509_STORE_CTX_init(store, SSL_CTX_get_cert_store(ctx->ssl), own, chain) != 1)
        PANIC("OpenSSL is out of memory");
    X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(store),
                                     SSL_CTX_get_security_level(ctx->ssl));
    code = verify(ctx, store, ctx->role, NULL, ret_why);
    X509_STORE_CTX_free(store);
    if (code != X509_V_OK || is_allowed(ctx, own))
        return verdict_of(code);
    *ret_why =
        *ctx->allowed_cn != '\0'
            ? xasprintf("certificate has none of the allowed common names (%s)", ctx->allowed_cn)
            : xasprintf("certificate is valid for none of the allowed host names (%s)",
                        ctx->allowed_hostname);
    return TLS_DOUBTFUL;
}

enum tls_verdict tls_context_verify_own_name(const struct tls_context *ctx, const char *name,
                                             char **ret_why)
{
    X509 *own = SSL_CTX_get0_certificate(ctx->ssl);

    if (tls_cert_is_for(own, name))
        return TLS_ACCEPTED;
    *ret_why = tls_cert_mismatch(own, name);
    return tls_cert_has_names(own) ? TLS_DOUBTFUL : TLS_REFUSED;
}

enum tls_verdict tls_context_verify_cas(const struct tls_context *ctx, char **ret_why)
{
    STACK_OF(X509_OBJECT) *all = X509_STORE_get0_objects(SSL_CTX_get_cert_store(ctx->ssl));
    CLEANUP(freep) char *first = NULL;
    bool has_usable = false;

    for (int i = 0; i < sk_X509_OBJECT_num(all); i++) {
        X509 *ca = X509_OBJECT_get0_X509(sk_X509_OBJECT_value(all, i));
        CLEANUP(freep) char *why = tls_cert_unusable(ca, SSL_CTX_get_security_level(ctx->ssl));
        CLEANUP(freep) char *name = tls_subject(ca);

        has_usable = has_usable || why == NULL;
        if (why != NULL && first == NULL)
            first = xasprintf("the CA certificate \"%s\" %s", name, why);
    }
    if (first == NULL && ctx->skipped_ca_blocks > 0)
        first = xstrdup("a PEM block that is cut off or corrupt is ignored");
    if (first == NULL)
        return TLS_ACCEPTED;
    *ret_why = TAKE(first);
    return has_usable ? TLS_DOUBTFUL : TLS_REFUSED;
}
