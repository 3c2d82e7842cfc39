/*
 * How far a long poll or a stream of API 2 has come, so that another member can go on with it. Each
 * event is one line of JSON, and all members give it the same index.
 */
#ifndef CONCLAVE_PROXYD_V2_POSITION_H
#define CONCLAVE_PROXYD_V2_POSITION_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"

struct v2_position {
    uint64_t next_index; /* 0: not known yet */
    bool is_stream;
    bool is_complete; /* a long poll has had its event */
};

/* Reads the path and query of a GET. Returns false if the request does not wait. */
bool v2_position_init(struct v2_position *at, struct bytes path);
/* Takes the header X-Etcd-Index, after which a wait without waitIndex begins. */
void v2_position_begin(struct v2_position *at, struct bytes etcd_index);
/* Moves past the whole lines that `data` begins with, and returns their length. */
size_t v2_position_advance(struct v2_position *at, struct bytes data);
/* Appends the path that continues the wait. */
void v2_position_put_path(const struct v2_position *at, struct bytes path, struct buf *out);

#endif
