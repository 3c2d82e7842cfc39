/*
 * What the ways of finding the first members share (see README.md). The program does one thing and
 * exits, so whatever fails ends it by discover_fail.
 */
#ifndef CONCLAVE_DISCOVER_DISCOVER_H
#define CONCLAVE_DISCOVER_DISCOVER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/conf/conf.h"
#include "lib/util/macros.h"
#include "lib/util/net/url.h"

/* The settings, by their names. Texts are "" when not given. */
struct discover_conf {
    char *name, *data_dir, *initial_cluster_token;
    char *proxy, *discovery_fallback;
    char *initial_advertise_peer_urls;
    char *discovery, *discovery_proxy;
    char *bootstrap_until, *bootstrap_configmap, *kubernetes_account_dir;
    char *discovery_srv, *discovery_srv_name;
    char *discovery_token, *discovery_endpoints;
    char *discovery_user, *discovery_password;
    char *discovery_cert, *discovery_key, *discovery_cacert;
    bool discovery_insecure_transport, discovery_insecure_skip_tls_verify;
    uint64_t discovery_dial_timeout_ns, discovery_request_timeout_ns;
    uint64_t discovery_keepalive_time_ns, discovery_keepalive_timeout_ns;
};

extern const struct conf_field discover_conf_fields[];

/* ---- what the supervisor reads (output.c): a line each ---- */
void discover_info(const char *fmt, ...) PRINTF_LIKE(1, 2);
void discover_warn(const char *fmt, ...) PRINTF_LIKE(1, 2);
NORETURN void discover_fail(const char *fmt, ...) PRINTF_LIKE(1, 2);
/* The end of a search. token NULL: that of the settings. */
void discover_found(const char *cluster, const char *token);
/* The cluster has all its members, and who came too late is to be a proxy of them. */
void discover_surplus(const char *cluster);
bool discover_looks_on(const struct discover_conf *conf); /* for a proxy, which is no member */

/* ---- the ways; each returns when the members are found ---- */
void discover_by_url(const struct discover_conf *conf);       /* registry_v2.c */
void discover_by_endpoints(const struct discover_conf *conf); /* registry_v3.c */
void discover_by_dns(const struct discover_conf *conf);       /* by_dns.c */

/* Instead of a search: makes one attempt to get a permit, and writes member/permit. */
void discover_permit(const struct discover_conf *conf);
/* Beside a running member: ends any permission that is open, so that nobody gets a permit for it. */
void discover_close_permit(const struct discover_conf *conf);

#endif
