/* The state that the files of a pool share. */
#ifndef CONCLAVE_PROXYD_POOL_INTERNAL_H
#define CONCLAVE_PROXYD_POOL_INTERNAL_H

#include "lib/http/http_client.h"
#include "lib/log/log_pace.h"
#include "lib/util/containers/list.h"
#include "proxyd/upstream/pool.h"
#include "proxyd/upstream/probe.h"

enum {
    NO_DIAL_TICKS = 2,
    WARY_TICKS = 30,
};

struct connection {
    struct list link; /* in its class, or in pool->draining; the control connection is in none */
    struct pool *pool;
    struct http_client *client;
    const struct http_client_load *load;
    struct probe *probe;
    struct pulse *pulse;      /* in a balanced pool */
    struct identity identity; /* all 0 until it is probed */
    unsigned int unfit_beats;
    bool is_verified, is_draining;
    bool is_abandoned; /* for its member's failure */
    bool is_orphan;    /* the pool was lost since it was opened */
    uint32_t streams_max;
    unsigned int quiet_ticks;
    uint64_t seen_calls, seen_bytes, seen_refusals, forgiven_resets; /* of the totals in `load` */
};

struct pool {
    bool has_tls_error;
    struct pool_args args;
    char *address;
    struct connection *control; /* NULL: the pool is not open */
    uint64_t cluster_id;
    struct list classes[TRAFFIC_COUNT], draining;
    size_t count, count_max;
    bool is_balanced; /* its connections have led to different members */
    unsigned int no_dial_ticks;
    unsigned int wary_ticks; /* A balancer has lately led to a member that did not serve. */
    struct log_pace warning_pace;
};

/* pool_connection.c */
void connection_release(struct connection *c); /* It is verified, and its calls are sent. */
void connection_drain(struct connection *c);
void connection_fail(struct connection *c, const char *why);
void pool_lose(struct pool *pool, const char *why, bool is_loop);
void pool_warn_shared(struct pool *pool, const char *why);

/* pool_balanced.c */
void pool_start_pulses(struct pool *pool); /* for each probed connection that has none */
uint64_t connection_bytes_from_member(void *connection);

#endif
