/* Serves the reads and waits of API 2. stored/v2/README.md has the design. */
#ifndef CONCLAVE_STORED_V2_V2_SERVICE_H
#define CONCLAVE_STORED_V2_V2_SERVICE_H

#include <stdint.h>

#include "lib/util/bytes.h"

struct buf;
struct stored_gateway;
struct stored_gateways;
struct stored_raftd;
struct stored_state;
struct stored_turn;
struct stored_v2;
struct v2_list;

/* Everything here is borrowed and outlives the object. */
struct stored_v2_args {
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_raftd *raftd;
    struct stored_gateways *gateways;
};

struct stored_v2 *stored_v2_new(const struct stored_v2_args *args);
void stored_v2_free(struct stored_v2 *service);

/* Returns an outcome, with the answer in `out`. With -EINPROGRESS, `out` is the beginning and
 * *ret_rest, which the caller frees, produces the rest. */
int stored_v2_get(struct stored_v2 *service, struct bytes stamp, struct bytes body, struct buf *out,
                  struct v2_list **ret_rest);
void stored_v2_list_free(struct v2_list *list);
int stored_v2_auth_get(struct stored_v2 *service, struct bytes stamp, struct bytes body,
                       struct buf *out);
void stored_v2_stats(struct stored_v2 *service, struct buf *out);
void stored_v2_metrics(const struct stored_v2 *service, struct buf *b);

/* Handles V2_WAIT and V2_UNWAIT. Returns 0 or -EBADMSG. */
int stored_v2_frame(struct stored_v2 *service, struct stored_gateway *gw, uint16_t type,
                    uint64_t id, struct bytes body);

void stored_v2_gateway_down(struct stored_v2 *service, struct stored_gateway *gw);
/* Call this after a state has opened. */
void stored_v2_state_open(struct stored_v2 *service);
/* Sends a slice of the history that waits have asked for, and frees a slice of the deleted nodes. */
void stored_v2_work(struct stored_v2 *service);

#endif
