/*
 * What a managed cluster adds to the verification of a certificate: the role that it names, and the
 * revoked keys of tls_revoked.c. Connections that those forbid, or whose CA is dropped, are shut
 * down, and their owners see that as any other failure.
 */
#include "lib/tls/tls_internal.h"

#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

static const char own_key_revoked[] =
    "this host's own key is revoked: it was removed from the cluster";
static const char peer_key_revoked[] = "its key is revoked: it was removed from the cluster";

/* ---- certificates ---- */

void tls_key_id(X509 *cert, char id[TLS_KEY_ID_CHARS + 1])
{
    unsigned char *der = NULL, digest[TLS_KEY_ID_CHARS / 2];
    int len = i2d_X509_PUBKEY(X509_get_X509_PUBKEY(cert), &der);

    if (len <= 0 || EVP_Digest(der, (size_t)len, digest, NULL, EVP_sha256(), NULL) != 1)
        PANIC("OpenSSL cannot hash a public key");
    OPENSSL_free(der);
    for (size_t i = 0; i < sizeof(digest); i++)
        snprintf(id + 2 * i, 3, "%02x", digest[i]);
}

static enum tls_peer_role role_in_uri(const ASN1_IA5STRING *uri)
{
    static const char *const prefixes[] = {
        [TLS_PEER_CLIENT] = "urn:conclave:client:",
        [TLS_PEER_PROXY] = "urn:conclave:proxy:",
        [TLS_PEER_STANDBY] = "urn:conclave:standby:",
        [TLS_PEER_MEMBER] = "urn:conclave:member:",
    };

    for (size_t i = TLS_PEER_CLIENT; i < ARRAY_LEN(prefixes); i++)
        if ((size_t)ASN1_STRING_length(uri) > strlen(prefixes[i]) &&
            memcmp(ASN1_STRING_get0_data(uri), prefixes[i], strlen(prefixes[i])) == 0)
            return (enum tls_peer_role)i;
    return TLS_PEER_NO_ROLE;
}

/* A certificate with several roles has none. */
static enum tls_peer_role role_of(X509 *cert)
{
    GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    enum tls_peer_role role = TLS_PEER_NO_ROLE;
    size_t count = 0;

    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);
        enum tls_peer_role named = name->type == GEN_URI
                                       ? role_in_uri(name->d.uniformResourceIdentifier)
                                       : TLS_PEER_NO_ROLE;

        if (named != TLS_PEER_NO_ROLE) {
            role = named;
            count++;
        }
    }
    GENERAL_NAMES_free(names);
    return count == 1 ? role : TLS_PEER_NO_ROLE;
}

/* ---- connections ---- */

void tls_trust_enforce(struct tls_trust *t, X509 *own)
{
    char id[TLS_KEY_ID_CHARS + 1] = "";

    if (own != NULL)
        tls_key_id(own, id);
    t->is_fenced = tls_trust_is_revoked(t, id);
    LIST_FOREACH(it, &t->streams) {
        struct tls_stream *s = LIST_ENTRY(it, struct tls_stream, link);

        if (t->is_fenced || tls_trust_is_revoked(t, s->peer_key_id))
            tls_stream_cut(s, t->is_fenced ? own_key_revoked : peer_key_revoked);
    }
}

static bool lacks_a_ca(SSL_CTX *now, SSL_CTX *former)
{
    STACK_OF(X509_OBJECT) *had = X509_STORE_get0_objects(SSL_CTX_get_cert_store(former));
    STACK_OF(X509_OBJECT) *has = X509_STORE_get0_objects(SSL_CTX_get_cert_store(now));

    for (int i = 0; now != former && i < sk_X509_OBJECT_num(had); i++)
        if (X509_OBJECT_retrieve_match(has, sk_X509_OBJECT_value(had, i)) == NULL)
            return true;
    return false;
}

static bool is_listed_as(const struct tls_stream *s, const char *host_keys, const char *role)
{
    const char *line = strstr(host_keys, s->peer_key_id);

    return line != NULL && strncmp(line + TLS_KEY_ID_CHARS, role, strlen(role)) == 0;
}

/* Whether the registry gives the peer's key the rights that its certificate has claimed. */
static bool is_enrolled(const struct tls_stream *s, const char *host_keys)
{
    if (is_listed_as(s, host_keys, " proxy "))
        return s->peer_role == TLS_PEER_PROXY;
    return (is_listed_as(s, host_keys, " member ") || is_listed_as(s, host_keys, " standby ")) &&
           s->peer_role >= TLS_PEER_PROXY;
}

/* NULL, or why the connection has to end. */
static const char *verify_again(const struct tls_stream *s, bool has_dropped)
{
    X509 *leaf = SSL_get0_peer_certificate(s->ssl);
    STACK_OF(X509) *sent = SSL_get_peer_cert_chain(s->ssl);
    X509_STORE *cas = SSL_CTX_get_cert_store(s->ctx->ssl);

    if (leaf == NULL)
        return has_dropped ? TLS_CA_DROPPED : NULL;
    if (has_dropped && !tls_chain_verify_again(s, cas, leaf, sent, 0, NULL))
        return TLS_CA_DROPPED;
    return tls_admitted_refusal(s, leaf, sent);
}

static void verify_streams_again(struct tls_context *ctx, bool only_absent, bool has_dropped)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(freep) char *ignored = NULL;
    const char *host_keys;

    if (tls_read_file(ctx->trust->host_keys_path, &text, &ignored) < 0)
        buf_clear(&text);
    buf_append_u8(&text, '\0');
    host_keys = (const char *)text.data;
    if (only_absent && strstr(host_keys, " absent ") == NULL)
        return;
    LIST_FOREACH(it, &ctx->trust->streams) {
        struct tls_stream *s = LIST_ENTRY(it, struct tls_stream, link);
        const char *why;

        if (*s->peer_key_id != '\0' &&
            (only_absent ? is_listed_as(s, host_keys, " absent ") : !is_enrolled(s, host_keys)) &&
            (why = verify_again(s, has_dropped)) != NULL)
            tls_stream_cut(s, why);
    }
}

/* A host keeps its connections across renewals, so most have been opened under the dropped CA, and
 * closing them would fail writes in every rotation. But whoever forges a certificate lacks the private
 * keys of the enrolled hosts, so these are spared. Without their list, none is.
 * A removal adds a CA, which comes after the file `admitted`, so that ends the open forgeries. */
void tls_trust_enforce_cas(struct tls_context *ctx, SSL_CTX *former)
{
    bool has_dropped = lacks_a_ca(ctx->ssl, former);

    if (has_dropped || lacks_a_ca(former, ctx->ssl))
        verify_streams_again(ctx, false, has_dropped);
}

/* Such a member accepts the certificates that the removed one forges, and would pass their requests on.
 * A certificate of a later CA shows that it has heard of the removal. */
void tls_trust_enforce_absences(struct tls_context *ctx)
{
    verify_streams_again(ctx, true, true);
}

void tls_trust_add_stream(struct tls_trust *t, struct tls_stream *s)
{
    list_push_back(&t->streams, &s->link);
    if (t->is_fenced)
        tls_stream_cut(s, own_key_revoked);
}

int tls_trust_verify(struct tls_stream *s, X509 *cert, const char **ret_why)
{
    tls_key_id(cert, s->peer_key_id);
    s->peer_role = role_of(cert);
    if (tls_trust_is_revoked(s->ctx->trust, s->peer_key_id)) {
        *ret_why = peer_key_revoked;
        return X509_V_ERR_CERT_REVOKED;
    }
    /* The chain was verified against the CAs with which the handshake began. */
    if (lacks_a_ca(s->ctx->ssl, SSL_get_SSL_CTX(s->ssl))) {
        *ret_why = "a CA was dropped during the handshake";
        return X509_V_ERR_CERT_REJECTED;
    }
    if (s->ctx->role == TLS_CLIENT && s->peer_role < TLS_PEER_STANDBY) {
        *ret_why = "its certificate is not that of a member or standby";
        return X509_V_ERR_CERT_REJECTED;
    }
    return X509_V_OK;
}

enum tls_peer_role tls_stream_peer_role(const struct tls_stream *s)
{
    return s->established ? s->peer_role : TLS_PEER_NO_ROLE;
}

const char *tls_context_fence(const struct tls_context *ctx)
{
    return ctx->trust != NULL && ctx->trust->is_fenced ? own_key_revoked : NULL;
}

/* ---- life ---- */

struct tls_trust *tls_trust_new(const char *dir, const char *run_dir)
{
    struct tls_trust *t = xcalloc(1, sizeof(*t));

    t->own.path = xasprintf("%s/revoked", dir);
    t->relayed.path = run_dir != NULL ? xasprintf("%s/" TLS_RELAYED_FILE, run_dir) : xstrdup("");
    t->host_keys_path = xasprintf("%s/host-keys", dir);
    list_init(&t->streams);
    t->admitted = tls_admitted_new(dir);
    return t;
}

void tls_trust_free(struct tls_trust *t)
{
    if (t == NULL)
        return;
    tls_admitted_free(t->admitted);
    buf_fini(&t->revoked);
    buf_fini(&t->own.ids);
    buf_fini(&t->relayed.ids);
    free(t->host_keys_path);
    free(t->own.path);
    free(t->relayed.path);
    free(t);
}
