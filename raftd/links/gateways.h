/*
 * The links to this member's gatewayds. A request is remembered as a gateway_call, which names the
 * gatewayd's generation, so that a restarted gatewayd never gets an answer meant for its
 * predecessor.
 */
#ifndef CONCLAVE_RAFTD_LINKS_GATEWAYS_H
#define CONCLAVE_RAFTD_LINKS_GATEWAYS_H

#include <stdint.h>

struct gateways;
struct ipc_frame;
struct ipc_link;
struct raftd_self;

struct gateway_call {
    uint64_t generation, request_id;
    uint32_t gateway;
};

struct gateways_ops {
    void (*on_up)(void *user, uint32_t gateway);
    void (*on_down)(void *user, uint32_t gateway);
    void (*on_frame)(void *user, const struct gateway_call *call, const struct ipc_frame *f);
};

struct gateways_args {
    const struct raftd_self *self;
    const struct gateways_ops *ops;
    void *user;
};

struct gateways *gateways_new(const struct gateways_args *args);
void gateways_free(struct gateways *gs);
/* Begins to listen. The member's ids must be known. */
void gateways_start(struct gateways *gs);
struct ipc_link *gateways_link(const struct gateways *gs, uint32_t gateway);
/* Answers a call with an outcome, unless the gatewayd that made the call is gone. */
void gateways_reply(struct gateways *gs, const struct gateway_call *call, uint16_t type,
                    int outcome);

#endif
