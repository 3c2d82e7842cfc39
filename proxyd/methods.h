/*
 * What a proxy has to know of a request: whether it only reads, and whether it is a stream. What is not in
 * the table may write.
 */
#ifndef CONCLAVE_PROXYD_METHODS_H
#define CONCLAVE_PROXYD_METHODS_H

#include <stdbool.h>
#include "lib/util/bytes.h"

struct http_req;
struct local_service;

struct request_kind {
    const struct local_service *service; /* NULL: it is forwarded */
    bool grpc;
    bool is_known;         /* a method of API 3 */
    bool reads;            /* may be sent twice */
    bool answers_stream;   /* each piece of the answer is passed on at once */
    bool websocket;        /* of JSON, as a stream both ways */
    bool has_password;     /* which no page in a browser may ask for over a WebSocket */
    bool has_revision;     /* its answer counts for serializable ordering */
    bool is_txn, is_alarm; /* the body tells whether it reads */
};
struct request_kind request_kind_of(const struct http_req *req);
/* Sets `reads` where that depends on the complete body. */
void request_kind_read_body(struct request_kind *kind, struct bytes body);

#endif
