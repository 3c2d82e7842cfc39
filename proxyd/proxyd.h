/*
 * proxyd: clients talk to it as to a member, and it finds the members. See README.md.
 *
 * Its files share this: the configuration and the parts of the process, all on one loop.
 */
#ifndef CONCLAVE_PROXYD_PROXYD_H
#define CONCLAVE_PROXYD_PROXYD_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/conf/conf.h"
#include "lib/util/buf.h"
#include "lib/util/list.h"

struct daemon;
struct http_server;
struct loop;
struct loop_timer;
struct members;
struct proxy_metrics;
struct registration;
struct tls_context;
struct watch_groups;

struct proxyd_conf {
    char *data_dir, *proxy, *initial_cluster;
    char *endpoints; /* comma list of URLs; "": whatever the peers tell */
    bool skip_verify, serializable_ordering;
    bool standby;     /* this proxy is a spare (spare.h) */
    char *peer_urls;  /* of the member that the spare would be */
    char *srv_domain; /* whose SRV records named the members; "": none */
    char *namespace;  /* in front of all keys of clients (namespace.h) */
    /* what MemberList tells instead of the members, ""; where this proxy is registered (registration.h), "" */
    char *advertise, *resolver_prefix;
    uint64_t resolver_ttl_s;
    uint64_t failure_wait_ms, refresh_ms, dial_ms;
    /* towards clients */
    char *cert_file, *key_file, *trusted_ca_file, *client_crl_file, *client_cert_allowed_hostname;
    char *client_cert_allowed_cn, *cors, *host_whitelist;
    bool client_cert_auth;
    /* towards members: the same unless given */
    char *peer_cert_file, *peer_key_file, *peer_trusted_ca_file;
    char *peer_client_cert_file, *peer_client_key_file;
    bool peer_auto_tls;
    char *cipher_suites, *tls_min_version, *tls_max_version;
};
extern const struct conf_field proxyd_conf_fields[];

struct proxyd {
    struct daemon *daemon;
    struct loop *loop;
    const struct proxyd_conf *conf;
    struct http_server *server, *metrics_only; /* metrics_only: NULL unless configured */
    struct members *members;
    struct watch_groups *watches;
    struct registration *registration; /* NULL: none is wanted */
    struct list waiting;               /* requests that no member can take now (forward.c) */
    struct loop_timer *again;
    struct list local_calls;
    struct list leaving;    /* contenders whose keys are being withdrawn (contender.c) */
    uint64_t revision_seen; /* the highest in any answer, with serializable ordering */
    uint64_t next_warning_ms;
    struct buf header_text; /* of the request that is being sent */
    struct proxy_metrics *metrics;
    struct tls_context *tls; /* of clients' ports; NULL: none has it */
    bool read_only, ready;
    char id[24]; /* of this process, drawn: it knows its own requests by it */
    unsigned int draining;
    struct loop_timer *stopping;
    uint64_t drained_ms;
};

/* Hooks for daemon_main. */
int proxyd_init(void *state, struct daemon *d);
int proxyd_start(void *state, struct daemon *d);
void proxyd_stop(void *state);
void proxyd_fini(void *state);

#endif
