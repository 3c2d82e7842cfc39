/*
 * Closes the open connections whose certificate a new CRL or CA file has revoked. This file handles
 * the operator's own certificates, and tls_trust.c the managed ones.
 *
 * Only a listed serial number or the loss of every chain closes a connection. Validity periods do not
 * count, because an expiry or a wrong clock would otherwise cut all members off at once. Each stream
 * keeps its verified chain, so no signature is checked again while that chain's CA stays trusted.
 */
#include "lib/tls/tls_internal.h"

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

static STACK_OF(X509) * copy_of(STACK_OF(X509) * certs)
{
    STACK_OF(X509) *copy = certs != NULL ? X509_chain_up_ref(certs) : sk_X509_new_null();

    if (copy == NULL)
        PANIC("OpenSSL is out of memory");
    return copy;
}

void tls_recheck_add(struct tls_context *ctx, struct tls_stream *s, X509_STORE_CTX *store)
{
    tls_recheck_remove(s);
    s->chain = copy_of(X509_STORE_CTX_get0_chain(store));
    s->sent = copy_of(X509_STORE_CTX_get0_untrusted(store));
    list_push_back(&ctx->verified, &s->verified_link);
    /* A handshake uses the CAs with which it began. */
    if (X509_STORE_CTX_get0_store(store) != SSL_CTX_get_cert_store(ctx->ssl))
        ctx->has_unchecked_cas = true;
}

void tls_recheck_remove(struct tls_stream *s)
{
    if (s->chain == NULL)
        return;
    list_remove(&s->verified_link);
    sk_X509_pop_free(TAKE(s->chain), X509_free);
    sk_X509_pop_free(TAKE(s->sent), X509_free);
}

static void cut_if_revoked(const struct tls_context *ctx, struct tls_stream *s)
{
    if (tls_crls_revoke(ctx->crls, s->chain, s->sent))
        tls_stream_cut(s, "its certificate has been revoked");
}

void tls_recheck_crls(struct tls_context *ctx)
{
    LIST_FOREACH(it, &ctx->verified)
        cut_if_revoked(ctx, LIST_ENTRY(it, struct tls_stream, verified_link));
}

static bool has_trusted_anchor(const struct tls_context *ctx, const struct tls_stream *s)
{
    STACK_OF(X509_OBJECT) *all = X509_STORE_get0_objects(SSL_CTX_get_cert_store(ctx->ssl));
    X509 *anchor = sk_X509_value(s->chain, sk_X509_num(s->chain) - 1);

    for (int i = 0; i < sk_X509_OBJECT_num(all); i++)
        if (X509_cmp(X509_OBJECT_get0_X509(sk_X509_OBJECT_value(all, i)), anchor) == 0)
            return true;
    return false;
}

/* The CA may have been renewed with the same key, or another one may have signed it too. */
static bool find_other_chain(const struct tls_context *ctx, struct tls_stream *s)
{
    STACK_OF(X509) * chain;

    if (!tls_chain_verify_again(s, SSL_CTX_get_cert_store(ctx->ssl), sk_X509_value(s->chain, 0),
                                s->sent, X509_V_FLAG_NO_CHECK_TIME, &chain))
        return false;
    sk_X509_pop_free(s->chain, X509_free);
    s->chain = chain;
    return true;
}

void tls_recheck_cas(struct tls_context *ctx)
{
    ctx->has_unchecked_cas = false;
    LIST_FOREACH(it, &ctx->verified) {
        struct tls_stream *s = LIST_ENTRY(it, struct tls_stream, verified_link);

        if (s->broken || has_trusted_anchor(ctx, s))
            continue;
        if (find_other_chain(ctx, s))
            cut_if_revoked(ctx, s);
        else
            tls_stream_cut(s, TLS_CA_DROPPED);
    }
}
