/*
 * Set-up and reload. All that depends on files is in one SSL_CTX, built anew when a file changes,
 * so a half-replaced set (a new certificate before its key) is refused as a whole and the old one
 * stays in use. A new SSL_CTX has new ticket keys, so nothing that was verified by old rules is
 * resumed.
 */
#include "lib/tls/tls_internal.h"

#include <assert.h>
#include <errno.h>
#include <openssl/err.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum {
    /* Two writes to a file within one tick of the kernel's clock have one time stamp. */
    STAMP_GRAIN_MS = 100,
    /* Tickets carry no client certificate that could be checked again, so these are for servers
     * that ask for none. */
    TICKET_S = 3600,
    /* A CA file that is written in place is valid after each of its CAs, so it closes connections
     * only when it has not changed for this long. */
    CA_SETTLE_MS = 3000,
};

static const unsigned char http_protocols[] = "\x02h2\x08http/1.1";

static uint64_t clock_ms(clockid_t id)
{
    return (uint64_t)clock_ns(id) / 1000000;
}

static bool verifies_peer(const struct tls_context *ctx)
{
    return ctx->role == TLS_CLIENT || ctx->require_cert || *ctx->files[TLS_FILE_CA] != '\0';
}

/* RFC 7301 section 3.2: nothing in common ends the handshake, as in Go. */
static int choose_protocol(SSL *ssl, const unsigned char **ret, unsigned char *ret_len,
                           const unsigned char *offered, unsigned int len, void *arg)
{
    unsigned char *chosen;

    if (SSL_select_next_proto(&chosen, ret_len, http_protocols, sizeof(http_protocols) - 1, offered,
                              len) != OPENSSL_NPN_NEGOTIATED)
        return SSL_TLSEXT_ERR_ALERT_FATAL;
    *ret = chosen;
    return SSL_TLSEXT_ERR_OK;
}

/* The chain on trustd's port grows with each rotation, and a client decodes all that it is sent. */
static int omit_chain_if_pinned(SSL *ssl, void *arg)
{
    const char *name = SSL_get_servername(ssl, TLSEXT_NAMETYPE_host_name);

    return name == NULL || strcmp(name, TLS_PINNED_NAME) != 0 || SSL_clear_chain_certs(ssl) == 1;
}

static void set_up_server(struct tls_context *ctx, SSL_CTX *ssl)
{
    static const unsigned char session_context[] = "conclave";

    SSL_CTX_set_options(ssl, SSL_OP_CIPHER_SERVER_PREFERENCE | SSL_OP_PRIORITIZE_CHACHA);
    SSL_CTX_set_session_id_context(ssl, session_context, sizeof(session_context) - 1);
    if (ctx->skip_verify)
        SSL_CTX_set_cert_cb(ssl, omit_chain_if_pinned, NULL);
    if (verifies_peer(ctx)) {
        SSL_CTX_set_verify(ssl, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
        SSL_CTX_set_options(ssl, SSL_OP_NO_TICKET);
        SSL_CTX_set_num_tickets(ssl, 0);
    } else {
        SSL_CTX_set_num_tickets(ssl, 1);
        SSL_CTX_set_timeout(ssl, TICKET_S);
    }
    if (ctx->http) /* passwords come this way; only what was read is wiped, see tls_stream_rest */
        SSL_CTX_set_options(ssl, SSL_OP_CLEANSE_PLAINTEXT);
    if (ctx->http)
        SSL_CTX_set_alpn_select_cb(ssl, choose_protocol, NULL);
}

static SSL_CTX *new_ssl(struct tls_context *ctx)
{
    SSL_CTX *ssl = SSL_CTX_new(ctx->role == TLS_SERVER ? TLS_server_method() : TLS_client_method());

    if (ssl == NULL)
        return NULL;
    SSL_CTX_set_options(ssl, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION |
                                 SSL_OP_IGNORE_UNEXPECTED_EOF);
    SSL_CTX_set_mode(ssl, SSL_MODE_AUTO_RETRY | SSL_MODE_NO_AUTO_CHAIN);
    SSL_CTX_set_session_cache_mode(ssl, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_cert_verify_callback(ssl, tls_verify_peer, ctx);
    if (ctx->role == TLS_SERVER)
        set_up_server(ctx, ssl);
    else
        SSL_CTX_set_verify(ssl, SSL_VERIFY_PEER, NULL);
    return ssl;
}

/* A block that has become corrupt is probably a CA that is in use, in a half-written file. */
static int load_authorities(const struct tls_context *ctx, SSL_CTX *ssl, size_t *ret_skipped,
                            char **ret_error)
{
    const char *file = ctx->files[TLS_FILE_CA];
    int r = tls_load_authorities(ssl, file, ctx->role == TLS_SERVER, ret_skipped, ret_error);

    if (r < 0 || ctx->ssl == NULL || *ret_skipped <= ctx->skipped_ca_blocks)
        return r;
    *ret_error = xasprintf("%s: " TLS_MALFORMED_CA, file);
    return -EINVAL;
}

static int load(struct tls_context *ctx, SSL_CTX *ssl, struct tls_crls **ret_crls,
                size_t *ret_skipped, char **ret_error)
{
    int r = tls_set_versions(ssl, ctx->min_version, ctx->max_version, ret_error);

    if (r == 0)
        r = tls_set_suites(ssl, ctx->cipher_suites, ret_error);
    if (r == 0 && ctx->keyed != NULL)
        return tls_load_keyed(ssl, ctx->keyed, ret_error);
    if (r == 0 && *ctx->files[TLS_FILE_CERT] != '\0')
        r = tls_load_key_pair(ssl, ctx->files[TLS_FILE_CERT], ctx->files[TLS_FILE_KEY], ret_error);
    if (r == 0 && *ctx->files[TLS_FILE_CA] != '\0')
        r = load_authorities(ctx, ssl, ret_skipped, ret_error);
    else if (r == 0 && verifies_peer(ctx) && SSL_CTX_set_default_verify_paths(ssl) != 1)
        r = -EIO;
    if (r == 0)
        tls_complete_chain(ssl);
    if (r == 0 && *ctx->files[TLS_FILE_CRL] != '\0')
        r = tls_crls_load(ctx->files[TLS_FILE_CRL], ssl, ctx->crls, ret_crls, ret_error);
    if (r < 0 && *ret_error == NULL)
        *ret_error = xstrdup("OpenSSL refused the settings");
    return r;
}

/* Sets *young if the file could change again without getting another stamp. */
static struct tls_stamp stamp_of(const char *path, bool *young)
{
    struct stat st;

    if (*path == '\0' || stat(path, &st) != 0)
        return (struct tls_stamp){0};
    if ((uint64_t)st.st_ctim.tv_sec * 1000 + (uint64_t)st.st_ctim.tv_nsec / 1000000 +
            STAMP_GRAIN_MS >=
        clock_ms(CLOCK_REALTIME))
        *young = true;
    return (struct tls_stamp){.there = true,
                              .dev = st.st_dev,
                              .ino = st.st_ino,
                              .size = st.st_size,
                              .mtime = st.st_mtim,
                              .ctime = st.st_ctim};
}

static void take_stamps(const struct tls_context *ctx, struct tls_stamp *stamps, bool *ret_young)
{
    *ret_young = false;
    for (size_t i = 0; i < TLS_FILES; i++)
        stamps[i] = stamp_of(ctx->files[i], ret_young);
}

static bool same_time(const struct timespec *a, const struct timespec *b)
{
    return a->tv_sec == b->tv_sec && a->tv_nsec == b->tv_nsec;
}

static bool same_stamps(const struct tls_stamp *a, const struct tls_stamp *b, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (a[i].there != b[i].there || a[i].dev != b[i].dev || a[i].ino != b[i].ino ||
            a[i].size != b[i].size || !same_time(&a[i].mtime, &b[i].mtime) ||
            !same_time(&a[i].ctime, &b[i].ctime))
            return false;
    }
    return true;
}

/* The stamps are from before the files are read, so a change while we read is seen next time. */
static int context_load(struct tls_context *ctx, char **ret_error)
{
    struct tls_crls *crls = NULL;
    size_t skipped = 0;
    SSL_CTX *ssl, *former = ctx->ssl;
    int r;

    take_stamps(ctx, ctx->stamps, &ctx->unsettled);
    ctx->loaded_ms = clock_ms(CLOCK_MONOTONIC);
    ssl = new_ssl(ctx);
    if (ssl == NULL) {
        *ret_error = xstrdup("OpenSSL cannot make a context");
        return -ENOMEM;
    }
    r = load(ctx, ssl, &crls, &skipped, ret_error);
    if (r < 0 && ctx->crls != NULL)
        tls_crls_load_pending(ctx->files[TLS_FILE_CRL], ctx->ssl, ctx->crls);
    ERR_clear_error();
    if (r < 0) {
        SSL_CTX_free(ssl);
        return r;
    }
    ctx->ssl = ssl;
    tls_crls_free(ctx->crls);
    ctx->crls = crls;
    ctx->skipped_ca_blocks = skipped;
    ctx->has_unchecked_cas = true;
    if (!same_stamps(&ctx->ca_stamp, &ctx->stamps[TLS_FILE_CA], 1))
        ctx->ca_loaded_ms = ctx->loaded_ms;
    ctx->ca_stamp = ctx->stamps[TLS_FILE_CA];
    if (ctx->trust != NULL)
        tls_trust_enforce(ctx->trust, SSL_CTX_get0_certificate(ssl));
    if (ctx->trust != NULL && former != NULL)
        tls_trust_enforce_cas(ctx, former);
    SSL_CTX_free(former); /* streams hold references of their own */
    return 0;
}

/* `thorough` also repeats a load that failed, or that may have missed a change in the same instant. */
static void refresh_key_file(struct tls_context *ctx, struct tls_key_file *f, bool thorough)
{
    CLEANUP(freep) char *error = NULL;
    bool young = false;
    struct tls_stamp now = stamp_of(f->path, &young);
    bool failed;

    if (same_stamps(&now, &f->stamp, 1) && !(thorough && (f->unsettled || f->failed)))
        return;
    f->stamp = now;
    f->unsettled = young;
    failed = tls_trust_load(ctx->trust, f, &error) < 0;
    if (ctx->on_reload != NULL && failed != f->failed)
        ctx->on_reload(ctx->user, error);
    f->failed = failed;
    tls_trust_enforce(ctx->trust, SSL_CTX_get0_certificate(ctx->ssl));
}

static void refresh_revoked(struct tls_context *ctx, bool thorough)
{
    if (ctx->trust == NULL)
        return;
    refresh_key_file(ctx, &ctx->trust->own, thorough);
    refresh_key_file(ctx, &ctx->trust->relayed, thorough);
}

void tls_context_check_revoked(struct tls_context *ctx)
{
    refresh_revoked(ctx, false);
}

static void refresh_absences(struct tls_context *ctx)
{
    struct tls_stamp now;
    bool young = false;

    if (ctx->trust == NULL)
        return;
    now = stamp_of(ctx->trust->host_keys_path, &young);
    if (same_stamps(&now, &ctx->trust->host_keys_stamp, 1))
        return;
    ctx->trust->host_keys_stamp = now;
    tls_trust_enforce_absences(ctx);
}

static bool has_settled_cas(const struct tls_context *ctx, const struct tls_stamp *now)
{
    return now->there && same_stamps(now, &ctx->ca_stamp, 1) &&
           clock_ms(CLOCK_MONOTONIC) >= ctx->ca_loaded_ms + CA_SETTLE_MS;
}

void tls_context_refresh(struct tls_context *ctx)
{
    struct tls_stamp now[TLS_FILES];
    CLEANUP(freep) char *error = NULL;
    bool young, changed;
    int r;

    if (ctx->former != NULL)
        tls_context_refresh(ctx->former);
    refresh_revoked(ctx, true);
    refresh_absences(ctx);
    take_stamps(ctx, now, &young);
    if (ctx->has_unchecked_cas && has_settled_cas(ctx, &now[TLS_FILE_CA]))
        tls_recheck_cas(ctx);
    changed = !same_stamps(now, ctx->stamps, TLS_FILES);
    if (!changed &&
        (!ctx->unsettled || clock_ms(CLOCK_MONOTONIC) < ctx->loaded_ms + STAMP_GRAIN_MS))
        return;
    r = context_load(ctx, &error);
    tls_recheck_crls(ctx); /* New lists revoke even if the load has failed. */
    if (ctx->on_reload != NULL &&
        ((changed && (r < 0 || ctx->trust == NULL)) || ctx->failed != (r < 0)))
        ctx->on_reload(ctx->user, r < 0 ? error : NULL);
    ctx->failed = r < 0;
}

static uint64_t expiry_of(const X509 *cert)
{
    struct tm tm;

    if (cert == NULL || ASN1_TIME_to_tm(X509_get0_notAfter(cert), &tm) != 1)
        return 0;
    return (uint64_t)MAX(timegm(&tm), (time_t)1);
}

/* A bundle may still hold a retired authority, so only the last one to expire counts. */
static uint64_t authorities_expiry(SSL_CTX *ssl)
{
    STACK_OF(X509_OBJECT) *all = X509_STORE_get0_objects(SSL_CTX_get_cert_store(ssl));
    uint64_t last = 0;

    for (int i = 0; i < sk_X509_OBJECT_num(all); i++)
        last = MAX(last, expiry_of(X509_OBJECT_get0_X509(sk_X509_OBJECT_value(all, i))));
    return last;
}

uint64_t tls_context_expiry(struct tls_context *ctx)
{
    STACK_OF(X509) *chain = NULL;
    uint64_t first;

    tls_context_refresh(ctx);
    first = expiry_of(SSL_CTX_get0_certificate(ctx->ssl));
    SSL_CTX_get0_chain_certs(ctx->ssl, &chain);
    for (int i = 0; i < sk_X509_num(chain); i++)
        first = MIN(first, expiry_of(sk_X509_value(chain, i)));
    return *ctx->files[TLS_FILE_CA] != '\0' ? MIN(first, authorities_expiry(ctx->ssl)) : first;
}

static char *copy(const char *text)
{
    return xstrdup(text != NULL ? text : "");
}

int tls_context_new(const struct tls_args *args, struct tls_context **ret, char **ret_error)
{
    struct tls_context *ctx = xcalloc(1, sizeof(*ctx));
    int r;

    list_init(&ctx->verified);
    ctx->role = args->role;
    ctx->keyed = args->keyed;
    ctx->files[TLS_FILE_CERT] = copy(args->cert_file);
    ctx->files[TLS_FILE_KEY] = copy(args->key_file);
    ctx->files[TLS_FILE_CA] = copy(args->ca_file);
    ctx->files[TLS_FILE_CRL] = copy(args->crl_file);
    ctx->allowed_cn = copy(args->allowed_cn);
    ctx->allowed_hostname = copy(args->allowed_hostname);
    ctx->cipher_suites = copy(args->cipher_suites);
    ctx->min_version = copy(args->min_version);
    ctx->max_version = copy(args->max_version);
    ctx->require_cert = args->require_cert;
    ctx->skip_verify = args->keyed != NULL ? args->keyed->ca == NULL : args->skip_verify;
    ctx->http = args->http;
    ctx->on_reload = args->on_reload;
    ctx->user = args->user;
    ctx->bio_method = tls_bio_method_new();
    *ret_error = NULL;
    r = tls_check_suites(ctx->cipher_suites, ctx->min_version, ctx->max_version, ret_error);
    if (r == 0 && *ctx->allowed_cn != '\0' && *ctx->allowed_hostname != '\0') {
        *ret_error = xasprintf("AllowedCN and AllowedHostname are mutually exclusive (cn=\"%s\", "
                               "hostname=\"%s\")",
                               ctx->allowed_cn, ctx->allowed_hostname);
        r = -EINVAL;
    }
    if (r == 0 && ctx->role == TLS_SERVER && *ctx->files[TLS_FILE_CERT] == '\0') {
        *ret_error = xasprintf("KeyFile and CertFile must both be present[key: %s, cert: %s]",
                               ctx->files[TLS_FILE_KEY], ctx->files[TLS_FILE_CERT]);
        r = -EINVAL;
    }
    if (r == 0 && args->trust_dir != NULL && *args->trust_dir != '\0') {
        ctx->trust = tls_trust_new(args->trust_dir, args->run_dir);
        r = tls_trust_load(ctx->trust, &ctx->trust->own, ret_error);
    }
    if (r == 0)
        r = context_load(ctx, ret_error);
    if (r < 0) {
        tls_context_free(ctx);
        return r;
    }
    *ret = ctx;
    return 0;
}

void tls_context_free(struct tls_context *ctx)
{
    if (ctx == NULL)
        return;
    while (!list_empty(&ctx->verified))
        tls_recheck_remove(LIST_ENTRY(ctx->verified.next, struct tls_stream, verified_link));
    SSL_CTX_free(ctx->ssl);
    tls_crls_free(ctx->crls);
    tls_trust_free(ctx->trust);
    tls_context_free(ctx->former);
    BIO_meth_free(ctx->bio_method);
    for (size_t i = 0; i < TLS_FILES; i++)
        free(ctx->files[i]);
    free(ctx->allowed_cn);
    free(ctx->allowed_hostname);
    free(ctx->cipher_suites);
    free(ctx->min_version);
    free(ctx->max_version);
    buf_fini(&ctx->out);
    OPENSSL_cleanse(ctx->gather, sizeof(ctx->gather));
    free(ctx);
}
