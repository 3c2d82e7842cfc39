/*
 * Who waits for events of API 2 through one gatewayd. A write costs a look for each directory above
 * its node, however many wait; the removal of a directory looks at all of them.
 */
#ifndef CONCLAVE_STORED_V2_WAITS_H
#define CONCLAVE_STORED_V2_WAITS_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"
#include "stored/v2/v2_event.h"

struct v2_wait {
    uint64_t id;
    uint64_t since; /* first index of interest */
    uint64_t index; /* of the store when it began */
    bool recursive, is_stream;
    /* the rest is v2_waits' own */
    struct list node;            /* of all */
    struct v2_wait *next, *prev; /* with the same hash of the path */
    uint64_t hash;
    uint32_t path_len;
    uint8_t path[];
};

struct v2_waits {
    struct hmap by_id, by_path;
    struct list all;
};

void v2_waits_init(struct v2_waits *w);
void v2_waits_fini(struct v2_waits *w);
/* The id is not in use. The caller sets the public fields but id. */
struct v2_wait *v2_waits_add(struct v2_waits *w, uint64_t id, struct bytes path);
void v2_waits_end(struct v2_waits *w, uint64_t id); /* nothing when there is none */
/* Calls tell for each that the event is for. One that is no stream has ended then. */
void v2_waits_tell(struct v2_waits *w, const struct v2_event *e,
                   void (*tell)(void *user, const struct v2_wait *wait, const struct v2_event *e),
                   void *user);

#endif
