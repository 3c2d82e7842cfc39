/*
 * The handlers of the links to stored and to the gatewayds. Their `user` is the process.
 */
#ifndef CONCLAVE_RAFTD_IPC_H
#define CONCLAVE_RAFTD_IPC_H

extern const struct stored_link_ops raftd_stored_ops;
extern const struct gateways_ops raftd_gateway_ops;

struct raftd;
/* Sends the current RAFT_STATUS to every gatewayd. */
void raftd_push_status(struct raftd *r);

#endif
