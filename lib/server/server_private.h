/* The state of a server, for the files of this folder. */
#ifndef CONCLAVE_SERVER_SERVER_PRIVATE_H
#define CONCLAVE_SERVER_SERVER_PRIVATE_H

#include "lib/log/log_pace.h"
#include "lib/server/call.h"
#include "lib/server/schedule.h"
#include "lib/server/server.h"
#include "lib/server/slow_line.h"
#include "lib/server/uncertified.h"

/* Who can connect to a listener. */
enum server_reach { SERVER_REACH_FILE_MODE, SERVER_REACH_HOST, SERVER_REACH_NETWORK };

struct server {
    struct loop *loop;
    const struct server_conf *conf;
    const struct server_backend *ops;
    void *backend;
    struct http_server *clients;
    /* A server of its own, so that clients cannot crowd out monitoring. NULL: no metrics port. */
    struct http_server *metrics;
    struct loop_timer *trust_check;  /* NULL without managed certificates */
    struct tls_context *tls;         /* NULL: no listener has TLS */
    const char *run_dir;             /* borrowed; NULL before server_start */
    struct tls_context *console_tls; /* asks for no client certificate; NULL: not needed */
    struct audit *audit;
    struct schedule *schedule;
    struct trusted_proxies *trusted_proxies;
    struct uncertified uncertified;
    bool has_open_port;
    bool is_json_closed, is_console_closed;        /* json_switch.h */
    enum server_reach client_reach, console_reach; /* the widest of their listeners */
    struct list waiting_calls;
    struct server_call_stats stats;
    struct log_pace rejected_pace;
    struct slow_pace slow_pace;
    unsigned int draining; /* HTTP servers that have not finished */
    void (*on_stopped)(void *backend);
};

static inline bool server_conf_verifies_clients(const struct server_conf *c)
{
    return c->client_cert_auth || *c->trusted_ca_file != '\0';
}

/* Whether listen-console-urls lets in clients that the client ports keep out. */
static inline bool server_console_port_is_wider(const struct server *s)
{
    return server_conf_verifies_clients(s->conf) || s->console_reach > s->client_reach;
}

static inline void server_request_count_sent(struct server_request *r, size_t len)
{
    if (r->request_class != NULL)
        schedule_leave(r, len);
    if (r->server->ops->on_sent != NULL)
        r->server->ops->on_sent(r->server->backend, r, len);
    r->has_sent = true;
}

#endif
