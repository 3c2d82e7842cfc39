/* Stands in for libcurl's transfers and the resolver, so that no target contacts an address of its input. */
#ifndef CONCLAVE_TESTS_FUZZ_NETWORK_H
#define CONCLAVE_TESTS_FUZZ_NETWORK_H

#include <stdatomic.h>

#include "tests/fuzz/fuzz_input.h"

struct fuzz_network {
    /* Between FUZZ_NEXT. For libcurl each is a body, which may follow "HTTP STATUS\nNAME: VALUE\n\n". A
     * status below 100 is an error code of libcurl. */
    struct bytes responses;
    void (*on_upload)(struct bytes body); /* If not NULL, it takes each request, which succeeds. */
    atomic_bool is_backing_off;           /* The client has looked for Retry-After. */
};
extern struct fuzz_network fuzz_network;

#endif
