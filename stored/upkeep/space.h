/* The quota (quota-backend-bytes) and the NOSPACE alarm of this member. */
#ifndef CONCLAVE_STORED_UPKEEP_SPACE_H
#define CONCLAVE_STORED_UPKEEP_SPACE_H

#include <stdint.h>

#include "lib/util/bytes.h"

struct loop;
struct stored_conf;
struct stored_gateway;
struct stored_gateways;
struct stored_raftd;
struct stored_space;
struct stored_state;

/* Everything here is borrowed and outlives the object. */
struct stored_space_args {
    struct loop *loop;
    const struct stored_conf *conf;
    struct stored_state *state;
    struct stored_raftd *raftd;
    struct stored_gateways *gateways;
};

struct stored_space *stored_space_new(const struct stored_space_args *args);
void stored_space_free(struct stored_space *space);

/* The bytes that count for the quota, and the quota, which is 0 if there is no limit. */
uint64_t stored_space_used_bytes(const struct stored_space *space);
uint64_t stored_space_quota_bytes(const struct stored_space *space);
/* Serves ADMIT. Returns an outcome, or -EINPROGRESS if the refusal waits for the alarm. */
int stored_space_admit(struct stored_space *space, struct stored_gateway *gw, uint64_t id,
                       struct bytes body);
/* Call this after entries were executed or history was removed. */
void stored_space_changed(struct stored_space *space);
/* Tells all gatewayds the usage, because one of them has connected. */
void stored_space_gateway_up(struct stored_space *space);

#endif
