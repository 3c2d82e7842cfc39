/* TLS of members: one context for the connections they make to us, and one for those we make. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/log/log.h"
#include "lib/tls/tls.h"
#include "lib/util/xmalloc.h"
#include "raftd/peer/peers_internal.h"

static void on_reload(void *user, const char *error)
{
    if (error != NULL)
        log_error("peer TLS files changed but cannot be used; keeping the old ones: %s", error);
    else
        log_info("peer TLS files changed and were loaded");
}

static bool has_trust_dir(const struct peer_tls_conf *c)
{
    return c != NULL && c->trust_dir != NULL && *c->trust_dir != '\0';
}

bool peers_are_managed(const struct peers *p)
{
    return has_trust_dir(p->tls_conf) && !p->tls_conf->securing;
}

bool peers_are_securing(const struct peers *p)
{
    return has_trust_dir(p->tls_conf) && p->tls_conf->securing;
}

void peers_check_revocations(struct peers *p)
{
    if (p->tls.server != NULL)
        tls_context_refresh(p->tls.server);
    if (p->tls.client != NULL)
        tls_context_refresh(p->tls.client);
}

int peer_tls_open(const struct peer_tls_conf *c, const char *run_dir, struct peer_tls *ret,
                  char **ret_error)
{
    bool own = *c->client_cert_file != '\0';
    struct tls_args args = {
        .role = TLS_SERVER,
        .cert_file = c->cert_file,
        .key_file = c->key_file,
        .ca_file = c->ca_file,
        .require_cert = c->require_cert,
        .crl_file = c->crl_file,
        .trust_dir = c->trust_dir,
        .run_dir = run_dir,
        .allowed_cn = c->allowed_cn,
        .allowed_hostname = c->allowed_hostname,
        .cipher_suites = c->cipher_suites,
        .min_version = c->min_version,
        .max_version = c->max_version,
        .on_reload = on_reload,
    };
    bool is_dual = c->securing && !tls_is_managed_file(c->cert_file, c->trust_dir);
    int (*context_new)(const struct tls_args *, struct tls_context **, char **) =
        is_dual ? tls_context_new_dual : tls_context_new;
    struct peer_tls t = {.skip_san = c->skip_san || (has_trust_dir(c) && !is_dual)};
    int r = 0;

    if (c->securing && !is_dual) { /* the others may have a self-signed certificate, or none */
        args.ca_file = "";
        args.require_cert = false;
    }
    /* A forged SRV record can name any host, and public authorities sign for that host's owner.
     * Only the domain's owner gets a certificate for the domain. */
    if (*c->srv_domain != '\0' && *c->ca_file == '\0')
        t.server_name = c->srv_domain;
    if (*c->cert_file != '\0' || is_dual)
        r = context_new(&args, &t.server, ret_error);
    if (r < 0)
        return r;
    args.role = TLS_CLIENT;
    args.cert_file = own ? c->client_cert_file : c->cert_file;
    args.key_file = own ? c->client_key_file : c->key_file;
    args.skip_verify = c->auto_tls || (c->securing && !is_dual);
    args.on_reload = own || t.server == NULL ? on_reload : NULL;
    r = context_new(&args, &t.client, ret_error);
    if (r < 0)
        peer_tls_close(&t);
    else
        *ret = t;
    return r;
}

void peer_tls_close(struct peer_tls *t)
{
    tls_context_free(t->server);
    tls_context_free(t->client);
    *t = (struct peer_tls){0};
}

uint64_t peers_certificate_expiry(struct peers *p)
{
    if (p->tls.server == NULL || p->tls_conf->auto_tls)
        return 0;
    return MIN(tls_context_expiry(p->tls.server), tls_context_expiry(p->tls.client));
}
