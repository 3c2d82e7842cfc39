/* See proxyd_tls.h. */
#include "proxyd/upstream/tls.h"

#include "lib/log/log.h"
#include "lib/tls/tls.h"
#include "lib/tls/tls_choice.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"

static void on_reload(void *user, const char *error)
{
    const char *side = user;

    if (error != NULL)
        log_error("%s TLS files changed but cannot be used; keeping the old ones: %s", side, error);
    else
        log_info("%s TLS files changed and were loaded", side);
}

/* The cluster is being secured, and some members may know only this host's own certificates. */
static bool is_dual(const struct proxyd_conf *c)
{
    return c->server.securing && !tls_is_managed_file(c->peer_cert_file, c->server.trust_dir);
}

static struct tls_args for_cluster(const struct proxyd_conf *c, bool is_peer_port)
{
    const struct tls_settings settings = {
        .cert_file = c->server.cert_file,
        .key_file = c->server.key_file,
        .trusted_ca_file = c->server.trusted_ca_file,
        .peer_cert_file = c->peer_cert_file,
        .peer_key_file = c->peer_key_file,
        .peer_trusted_ca_file = c->peer_trusted_ca_file,
        .peer_client_cert_file = c->peer_client_cert_file,
        .peer_client_key_file = c->peer_client_key_file,
        .peer_auto_tls = c->peer_auto_tls,
        .cluster_securing = c->server.securing && !is_dual(c),
        .proxy_insecure_skip_tls_verify = c->skip_verify,
        .has_proxy_endpoints = *c->endpoints != '\0',
    };
    struct tls_files files = tls_choose_files(&settings, is_peer_port ? PORT_PEER : PORT_CLIENT);

    return (struct tls_args){.role = TLS_CLIENT,
                             .cert_file = files.cert,
                             .key_file = files.key,
                             .ca_file = files.ca,
                             .trust_dir = c->server.trust_dir,
                             .skip_verify = files.skip_verify};
}

int proxyd_tls_new(const struct proxyd_conf *c, enum proxyd_tls_side side, struct tls_context **ret)
{
    static const char *const names[] = {
        [PROXYD_TLS_MEMBERS] = "member", [PROXYD_TLS_PEERS] = "peer"};
    struct tls_args args = for_cluster(c, side == PROXYD_TLS_PEERS);
    CLEANUP(freep) char *error = NULL;
    int r;

    if (*c->endpoints == '\0') {
        args.cipher_suites = c->server.cipher_suites;
        args.min_version = c->server.tls_min_version;
        args.max_version = c->server.tls_max_version;
    }
    args.on_reload = on_reload;
    args.user = (void *)names[side];
    r = is_dual(c) ? tls_context_new_dual(&args, ret, &error) : tls_context_new(&args, ret, &error);
    if (r < 0)
        log_error("TLS for %ss: %s", names[side], error);
    return r;
}
