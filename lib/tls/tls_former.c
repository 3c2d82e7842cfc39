/*
 * A context with two identities, for a host that moves from its own certificates to managed ones.
 * The context itself is the managed one, and `former` has the host's own files and rules.
 *
 * A peer's certificate is judged by the managed rules if the managed CA has issued it, and otherwise
 * by the former ones, so neither CA can vouch for what the other one grants. A client shows the
 * certificate of the kind that the server has shown. A server has to choose first, and shows the
 * former one unless the client names the managed CA in certificate_authorities (RFC 8446 §4.2.4).
 */
#include "lib/tls/tls_internal.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

/* Naming every CA would put a whole system bundle into each ClientHello. */
bool tls_name_managed_authority(SSL_CTX *ssl, X509 *ca)
{
    static const char prefix[] = "Conclave CA "; /* as lib/trust/pki.c names them */
    CLEANUP(freep) char *name = tls_common_name(ca);

    return name == NULL || strncmp(name, prefix, strlen(prefix)) != 0 ||
           SSL_CTX_add1_to_CA_list(ssl, ca) == 1;
}

static bool verifies_peer(const struct tls_context *former)
{
    return !former->skip_verify && (SSL_CTX_get_verify_mode(former->ssl) & SSL_VERIFY_PEER) != 0;
}

static bool names_managed_authority(const struct tls_stream *s)
{
    const STACK_OF(X509_NAME) *named = SSL_get0_peer_CA_list(s->ssl);
    const STACK_OF(X509_NAME) *own = SSL_CTX_get_client_CA_list(s->ctx->ssl);

    for (int i = 0; i < sk_X509_NAME_num(named); i++)
        for (int k = 0; k < sk_X509_NAME_num(own); k++)
            if (X509_NAME_cmp(sk_X509_NAME_value(named, i), sk_X509_NAME_value(own, k)) == 0)
                return true;
    return false;
}

static int choose_certificate(SSL *ssl, void *user)
{
    const struct tls_stream *s = user;
    SSL_CTX *former = s->ctx->former->ssl;
    STACK_OF(X509) *chain = NULL;

    if (s->ctx->role == TLS_SERVER ? names_managed_authority(s) : !s->is_former)
        return 1;
    SSL_certs_clear(ssl);
    SSL_CTX_get0_chain_certs(former, &chain);
    return SSL_CTX_get0_certificate(former) == NULL ||
           SSL_use_cert_and_key(ssl, SSL_CTX_get0_certificate(former),
                                SSL_CTX_get0_privatekey(former), chain, 1) == 1;
}

/* Clients send only a certificate of a listed CA. An empty list allows any. */
static void ask_for_either_certificate(struct tls_stream *s)
{
    const struct tls_context *former = s->ctx->former;
    const STACK_OF(X509_NAME) *managed = SSL_CTX_get_client_CA_list(s->ctx->ssl);
    STACK_OF(X509_NAME) *names = SSL_dup_CA_list(SSL_CTX_get_client_CA_list(former->ssl));

    if (names == NULL)
        PANIC("OpenSSL is out of memory");
    for (int i = 0; sk_X509_NAME_num(names) > 0 && i < sk_X509_NAME_num(managed); i++)
        if (sk_X509_NAME_push(names, X509_NAME_dup(sk_X509_NAME_value(managed, i))) <= 0)
            PANIC("OpenSSL is out of memory");
    SSL_set_client_CA_list(s->ssl, names);
    if (!verifies_peer(former))
        SSL_set_verify(s->ssl, SSL_VERIFY_PEER, NULL);
}

void tls_former_add_stream(struct tls_stream *s)
{
    assert(s->ctx->former != NULL);
    SSL_set_cert_cb(s->ssl, choose_certificate, s);
    if (s->ctx->role == TLS_SERVER)
        ask_for_either_certificate(s);
}

static X509_STORE_CTX *verification_by(const struct tls_context *ctx, const struct tls_stream *s,
                                       X509_STORE_CTX *given)
{
    X509_STORE_CTX *store = X509_STORE_CTX_new();

    if (store == NULL ||
        X509_STORE_CTX_init(store, SSL_CTX_get_cert_store(ctx->ssl),
                            X509_STORE_CTX_get0_cert(given),
                            X509_STORE_CTX_get0_untrusted(given)) != 1 ||
        X509_STORE_CTX_set_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx(), s->ssl) != 1)
        PANIC("OpenSSL is out of memory");
    X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(store),
                                     SSL_get_security_level(s->ssl));
    return store;
}

bool tls_former_claims(struct tls_stream *s, X509_STORE_CTX *given)
{
    X509_STORE_CTX *store = verification_by(s->ctx, s, given);
    CLEANUP(freep) char *why = NULL;
    int code = tls_chain_verify(store, s->ctx->role == TLS_SERVER ? TLS_CLIENT : TLS_SERVER, &why);

    X509_STORE_CTX_free(store);
    s->is_former = code != X509_V_OK;
    return s->is_former;
}

int tls_former_verify(struct tls_stream *s, X509_STORE_CTX *given)
{
    X509_STORE_CTX *store;
    int r;

    assert(s->is_former);
    assert(s->ctx->former->trust == NULL);
    s->is_unverified = !verifies_peer(s->ctx->former);
    if (s->is_unverified)
        return 1;
    store = verification_by(s->ctx->former, s, given);
    r = tls_verify_peer(store, s->ctx->former);
    X509_STORE_CTX_set_error(given, X509_STORE_CTX_get_error(store));
    X509_STORE_CTX_free(store);
    return r;
}

bool tls_is_managed_file(const char *file, const char *trust_dir)
{
    size_t len = strlen(trust_dir);

    return len > 0 && strncmp(file, trust_dir, len) == 0 && file[len] == '/';
}

int tls_context_new_dual(const struct tls_args *args, struct tls_context **ret, char **ret_error)
{
    CLEANUP(freep) char *host_key = xasprintf("%s/host.key", args->trust_dir);
    /* The local proxy may not read the key of a member's host, and has one file of its own. */
    bool is_proxy = access(host_key, R_OK) < 0 && errno == EACCES;
    CLEANUP(freep) char *cert =
        xasprintf("%s/%s", args->trust_dir, is_proxy ? "proxy.pem" : "host.pem");
    const char *key = is_proxy ? cert : host_key;
    CLEANUP(freep) char *ca = xasprintf("%s/ca.pem", args->trust_dir);
    struct tls_args managed = *args, own = *args;
    struct tls_context *former = NULL;
    int r = 0;

    assert(*args->trust_dir != '\0');
    own.trust_dir = NULL;
    if (args->role == TLS_CLIENT || *args->cert_file != '\0')
        r = tls_context_new(&own, &former, ret_error);
    if (r < 0)
        return r;
    managed.cert_file = cert;
    managed.key_file = key;
    managed.ca_file = ca;
    managed.crl_file = managed.allowed_cn = managed.allowed_hostname = NULL;
    managed.skip_verify = false;
    r = tls_context_new(&managed, ret, ret_error);
    if (r < 0)
        tls_context_free(former);
    else
        (*ret)->former = former;
    return r;
}
