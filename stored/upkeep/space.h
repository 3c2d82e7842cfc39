/* The quota (quota-backend-bytes) and the NOSPACE alarm of this member. */
#ifndef CONCLAVE_STORED_UPKEEP_SPACE_H
#define CONCLAVE_STORED_UPKEEP_SPACE_H

#include <stdint.h>

#include "lib/util/bytes.h"
#include "stored/upkeep/quota_policy.h"

struct loop;
struct stored_conf;
struct stored_gateway;
struct stored_gateways;
struct stored_raftd;
struct stored_space;
struct stored_state;
struct stored_turn;

/* Everything here is borrowed and outlives the object. */
struct stored_space_args {
    struct loop *loop;
    const struct stored_conf *conf;
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_raftd *raftd;
    struct stored_gateways *gateways;
    void (*status)(void *user, const char *text); /* gets the active alarms; may be NULL */
    void *user;
};

struct stored_space *stored_space_new(const struct stored_space_args *args);
void stored_space_free(struct stored_space *space);

struct quota_usage stored_space_usage(const struct stored_space *space);
/* How many bytes have to be free before writes can continue; 0 if none is held up. */
uint64_t stored_space_awaited_bytes(const struct stored_space *space);
/* Updates the status line and warns about the usage. stored_space_changed does so too. */
void stored_space_report(struct stored_space *space);
/* Serves ADMIT. Returns an outcome, or -EINPROGRESS if the write waits for room or the alarm. */
int stored_space_admit(struct stored_space *space, struct stored_gateway *gw, uint64_t id,
                       struct bytes body);
/* Call this after entries were executed or history was removed. */
void stored_space_changed(struct stored_space *space);
/* Tells all gatewayds the usage, because one of them has connected. */
void stored_space_gateway_up(struct stored_space *space);

#endif
