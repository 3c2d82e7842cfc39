/*
 * One HTTP/1.1 request to one endpoint, waited for. The connection is kept for the next one.
 */
#ifndef CONCLAVE_CTL_V2_V2_HTTP_H
#define CONCLAVE_CTL_V2_V2_HTTP_H

#include "lib/client/contact.h"
#include "lib/http/http.h"
#include "lib/http/http_endpoint.h"
#include "lib/tls/tls.h"
#include "lib/util/buf.h"

struct loop;
struct http_client;
struct tls_context;

struct v2_peer {
    struct http_endpoint at;
    const char *url;          /* for messages */
    struct http_client *http; /* NULL: not connected */
    struct v2_exchange *now;
    int error;            /* that ended the connection */
    uint64_t resolved_ns; /* loop_clock_ns() at the end of the last successful lookup */
};

struct v2_http {
    struct loop *loop;
    struct tls_context *tls;
    const char *tls_name;    /* NULL: the endpoint's host */
    uint64_t connect_ns;     /* for one address */
    bool shares_connect_ns;  /* It is divided among the addresses that are left. */
    uint64_t headers_ns;     /* up to the answer's head, connecting included; 0: no limit */
    uint64_t deadline_ns;    /* by loop_clock_ns; 0: none */
    const char *authorized;  /* the header's value; NULL: none */
    size_t answer_bytes_max; /* 0: 2 GiB */
};

/* The value for `authorized` (free()). */
char *v2_http_basic(const char *user, const char *password);

enum { V2_CALL_HEADERS_MAX = 4 };

struct v2_call {
    const char *method;
    struct bytes target;      /* path and query */
    const char *content_type; /* NULL: no such header */
    struct bytes body;
    const struct http_header *headers; /* further ones */
    size_t header_count;
    bool secret; /* No copy of either body stays in freed memory. */
};

/* What a peer port says of its member in the headers of GET /members. 0: it does not say. */
struct peer_head {
    uint64_t cluster_id, incarnation;
    uint64_t leader, last_log_term, last_log_index;
    bool is_conclave; /* It has named its incarnation, which may be 0. */
};

struct v2_answer {
    int status;
    uint64_t etcd_index;
    struct peer_head peer;
    struct buf body;
};
void v2_answer_fini(struct v2_answer *answer);

struct v2_failure {
    char *text;      /* as Go's HTTP client says it */
    bool connection; /* nobody was there, or it took too long: nothing about the request itself */
    bool over;       /* the deadline: no other endpoint is worth a try */
    bool lookup;     /* the host's name did not resolve */
    bool unsent;     /* no attempt to connect has left this host */
    int error;       /* errno of a connection attempt that has failed; else 0 */
    enum reach reach;
    struct tls_refusal tls;
};

/* 0 and *ret, or -EIO and *ret_failure. */
int v2_http_do(struct v2_http *http, struct v2_peer *peer, const struct v2_call *call,
               struct v2_answer *ret, struct v2_failure *ret_failure);
void v2_peer_fini(struct v2_peer *peer);

#endif
