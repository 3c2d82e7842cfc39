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
#include "lib/server/server.h"
#include "lib/util/buf.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"

struct daemon;
struct loop;
struct loop_timer;
struct members;
struct proxy_metrics;
struct registration;
struct watch_groups;

struct proxyd_conf {
    struct server_conf server;
    char *data_dir, *proxy, *initial_cluster, *initial_cluster_token;
    char *endpoints; /* comma list of URLs; "": whatever the peers tell */
    bool skip_verify, serializable_ordering;
    bool standby;       /* this proxy is a spare (spare.h) */
    char *peer_urls;    /* of the member that the spare would be */
    char *cluster_name; /* that the spare is meant for; "": any */
    char *srv_domain;   /* whose SRV records named the members; "": none */
    char *remember;     /* cluster, members or nothing */
    char *namespace;    /* in front of all keys of clients (namespace.h) */
    /* what MemberList tells instead of the members, ""; where this proxy is registered (registration.h), "" */
    char *advertise, *resolver_prefix;
    uint64_t resolver_ttl_s;
    uint64_t peer_port; /* of the hosts in the trust directory's list */
    uint64_t failure_wait_ms, refresh_ms, dial_ms;
    uint64_t sync_ns; /* how often `endpoints` is replaced by the member list; 0: never */
    /* towards members: as towards clients unless given */
    char *peer_cert_file, *peer_key_file, *peer_trusted_ca_file;
    char *peer_client_cert_file, *peer_client_key_file;
    bool peer_auto_tls;
    bool console_explicit;
};
extern const struct conf_field proxyd_conf_fields[];

struct proxyd {
    struct daemon *daemon;
    struct loop *loop;
    const struct proxyd_conf *conf;
    struct server *server;
    struct members *members;
    struct watch_groups *watches;
    struct registration *registration; /* NULL: none is wanted */
    struct hmap grants[2];             /* recent lease IDs (namespace_leases.c) */
    struct list waiting;               /* requests that no member can take now (attempts.c) */
    struct loop_timer *again;
    struct list leaving;            /* waiters whose keys are being withdrawn (lock_waiter.c) */
    struct list local_calls;        /* the open ones (local_call.c) */
    uint64_t revision_seen;         /* the highest in any answer, with serializable ordering */
    uint64_t json_allowed_until_ms; /* json_check.c */
    struct buf fields, field_text;  /* scratch of forward_headers.c */
    struct proxy_metrics *metrics;
    bool read_only, ready;
    bool is_contested; /* as of the last tick of members.c; no member is used then */
    char id[24];       /* of this process, drawn: it knows its own requests by it */
    struct loop_timer *stopping;
    uint64_t drained_ms;
};

/* Hooks for daemon_main. */
int proxyd_init(void *state, struct daemon *d);
int proxyd_start(void *state, struct daemon *d);
void proxyd_stop(void *state);
void proxyd_fini(void *state);

#endif
