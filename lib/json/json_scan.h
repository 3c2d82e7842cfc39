/*
 * Finds the end of a JSON object in text that arrives in pieces, and checks its syntax (RFC 8259)
 * on the way. Each byte is looked at once, however small the pieces are, and a mistake is found as
 * soon as it has come. What the object says is json_decode.c's business, which can rely on the
 * syntax. The encoding of strings is not checked here.
 */
#ifndef CONCLAVE_JSON_JSON_SCAN_H
#define CONCLAVE_JSON_JSON_SCAN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"

enum { JSON_NESTING_MAX = 2048 }; /* objects and arrays within each other, also in unknown fields */

/* Zeroed before each object. */
struct json_scan {
    size_t start; /* of the object: white space goes before it */
    size_t at;    /* what is before it has been looked at; in the end, the object's end */
    unsigned int depth;
    uint8_t state, number, escape; /* json_scan.c's own */
    bool is_name;
    const char *word; /* what has to follow of true, false or null */
    uint8_t is_array[JSON_NESTING_MAX / 8];
};

/*
 * text: everything from where the object may begin, so what it was the last time and more. 0: it is
 * whole, from s->start to s->at; -ENODATA: only white space so far; -EAGAIN: it goes on; -EINVAL with
 * *ret_error (free()).
 */
int json_scan(struct json_scan *s, struct bytes text, char **ret_error);

/* "proto: KIND(line 2:17): WHAT", as etcd says where something is wrong. */
char *json_error_at(struct bytes text, size_t at, const char *kind, const char *what);

#endif
