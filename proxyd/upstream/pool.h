/*
 * The connections to one client URL. The control connection carries only health checks, so no client
 * can affect them. Each traffic class has connections of its own, as many as the limits of the member
 * require. A connection carries no call until a probe has shown that it leads to the same cluster as
 * the control connection, and that the pin admits its member. Behind a load balancer they lead to
 * different members. Once that has happened, each is checked by itself, and given up if its member fails
 * while that of the control connection works.
 */
#ifndef CONCLAVE_PROXYD_POOL_H
#define CONCLAVE_PROXYD_POOL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "proxyd/upstream/traffic.h"

struct http_client;
struct identity;
struct pin;
struct pool;
struct proxyd;
struct tls_context;
struct url;

struct pool_args {
    const struct proxyd *p; /* the pointers are borrowed for the pool's life */
    const struct url *url;
    struct tls_context *tls;
    const struct pin *pin;
    /* After pool_open: the control connection is up, and this is its member. */
    void (*on_open)(void *user, const struct identity *identity);
    /* It could not be opened, or is lost. Calls in flight on other connections may still finish. */
    void (*on_lost)(void *user, const char *why, bool is_loop);
    bool (*is_fit)(void *user); /* whether the member of the control connection serves */
    bool (*avoids)(void *user, uint64_t member_id); /* It refuses calls, and that one does not. */
    void *user;
};
struct pool *pool_new(const struct pool_args *args);
void pool_free(struct pool *pool); /* its calls end */

/* At first, and after on_lost. 0, or a negative errno, after which no callback comes. */
int pool_open(struct pool *pool, const char *address);
/* These two are for the time between on_open and on_lost, and never return NULL. */
struct http_client *pool_control(const struct pool *pool);
struct http_client *pool_client(struct pool *pool, enum traffic traffic);

/* The ID of the member that `client` leads to, or 0. */
uint64_t pool_member_of(const struct pool *pool, const struct http_client *client);
/* Whether that member has lately reset calls as refused, and not for a reader that has paused. */
bool pool_is_turned_away(const struct pool *pool, const struct http_client *client);

void pool_set_limit(struct pool *pool, size_t connections_max);
void pool_tick(struct pool *pool); /* once a second: closes idle and silent connections */
void pool_abort_repeatable(struct pool *pool);   /* as http_client_abort_repeatable */
void pool_abort_all(struct pool *pool);          /* ends all calls of clients, from the loop */
size_t pool_call_count(const struct pool *pool); /* without health checks */
size_t pool_connection_count(const struct pool *pool);
bool pool_is_balanced(const struct pool *pool); /* Its connections have led to different members. */
bool pool_has_tls_error(const struct pool *pool); /* as the end of its last connection */
/* From the member of the control connection, on the connections that are open, so only a change has a meaning. */
uint64_t pool_bytes_received(const struct pool *pool);

#endif
