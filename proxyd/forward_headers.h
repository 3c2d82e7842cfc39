/* The header fields that pass a proxy in each direction, and those that it adds. */
#ifndef CONCLAVE_PROXYD_FORWARD_HEADERS_H
#define CONCLAVE_PROXYD_FORWARD_HEADERS_H

#include <stdbool.h>
#include "lib/http/http.h"
#include "proxyd/methods.h"

struct http_call;
struct proxyd;

enum { FORWARD_HEADERS_MAX = 64 };

struct forward_headers {
    struct http_header list[FORWARD_HEADERS_MAX];
    size_t count;
};

/* The result is valid until the next call. `reads_answer`: the answer must come uncompressed. */
void forward_headers_of_request(struct proxyd *p, const struct http_req *req,
                                const struct request_kind *kind, bool reads_answer,
                                struct forward_headers *h);
void forward_headers_of_answer(const struct proxyd *p, const struct http_req *req,
                               const struct http_call *call, struct forward_headers *h);
void forward_trailers_of_answer(const struct http_call *call, struct forward_headers *h);

#endif
