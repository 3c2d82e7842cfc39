/* One blocking HTTP request to a member, a proxy or a trustd. Any thread. */
#ifndef CONCLAVE_CLIENT_REQUEST_H
#define CONCLAVE_CLIENT_REQUEST_H

#include "lib/client/contact.h"
#include "lib/client/v2_http.h"
#include "lib/tls/tls_choice.h"

struct request_args {
    const char *url; /* as lib/http/http_endpoint.h takes it */
    struct tls_files tls;
    const struct tls_keyed *keyed; /* instead of `tls`, with TLS 1.3; may be NULL */
    bool wants_tls;                /* for a URL without a scheme */
    const char *tls_name;          /* NULL: the URL's host */
    uint64_t timeout_ms;           /* The lookup of a name takes additional time. */
    uint64_t connect_ms; /* shared among the addresses that remain; 0: no limit of its own */
    const char *path;
    const char *authorization;         /* NULL: none */
    const struct http_header *headers; /* at most V2_CALL_HEADERS_MAX */
    size_t header_count;
    struct bytes body;
    const char *method; /* NULL: POST with a body, and GET without */
};

struct reply {
    struct contact contact;
    int connect_error;          /* errno, if the connection attempt has failed; else 0 */
    struct tls_refusal tls;     /* with REACH_REFUSES */
    int status;                 /* 0: there was no response */
    char *text, *error_text;    /* the body, with a status of 2xx and with any other; else NULL */
    struct peer_head peer;      /* of a peer port's response */
    double asked_s, answered_s; /* Unix time on this host */
    uint64_t resolved_ns;       /* loop_clock_ns() when the address was known; 0: it never was */
};

/* Fills *ret in any case, and returns whether the status is 2xx. */
bool request_send(const struct request_args *args, struct reply *ret);
void reply_fini(struct reply *r); /* wipes the body, which may have the CA key */

#endif
