/*
 * A complete request on its way to a member, and the answer on its way back. A read, and a write that
 * certainly was not executed, is sent to another member when the first one fails, before the client
 * hears of it. A write that may have been executed is never sent twice.
 */
#ifndef CONCLAVE_PROXYD_FORWARD_H
#define CONCLAVE_PROXYD_FORWARD_H

#include "proxyd/methods.h"

struct forward;
struct namespace_method;
struct proxyd;
struct websocket_edge;

enum { FORWARD_BODY_BYTES_MAX = 64 << 20 };

/* Everything is borrowed until forward_end. */
struct forward_args {
    struct http_req *req;
    struct request_kind kind;
    struct bytes body;
    struct websocket_edge *websocket;      /* NULL: HTTP on both sides */
    const struct namespace_method *method; /* NULL: there is no namespace */
};
/* The result lives in the request's memory. */
struct forward *forward_start(struct proxyd *p, const struct forward_args *args);
void forward_drained(struct forward *f); /* the client has taken all that it was sent */
void forward_end(struct forward *f);     /* accepts NULL */

/* Requests that wait for a connection look again. */
void forward_waiting(void *proxyd);

#endif
