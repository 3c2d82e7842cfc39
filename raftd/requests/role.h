/*
 * Tells stored and the gatewayds this member's role, and grants stored local reads while this
 * member is the only voter (README.md, "Local reads").
 */
#ifndef CONCLAVE_RAFTD_REQUESTS_ROLE_H
#define CONCLAVE_RAFTD_REQUESTS_ROLE_H

#include <stdbool.h>
#include <stdint.h>

struct consensus;
struct feed;
struct gateways;
struct hashes;
struct identity;
struct peer_logs;
struct proto_raft_status;
struct raftd_self;
struct role;
struct membership;
struct states;
struct stored_link;

struct role_args {
    const struct raftd_self *self;
    const struct identity *identity;
    const struct peer_logs *logs;
    struct consensus *consensus;
    struct stored_link *stored;
    struct gateways *gateways;
    const struct states *states;
    struct membership *membership;
    struct hashes *hashes;
    struct feed *feed;
    /* Fills in the counts of requests, the repair, and the leader's process. */
    void (*complete_status)(void *user, struct proto_raft_status *status);
    void *user;
};

struct role *role_new(const struct role_args *args);
void role_free(struct role *ro);
void role_get_status(struct role *ro, struct proto_raft_status *ret);
/* Whether this member is the only voter, leads, has committed an entry of its term, and has no
 * membership change in its log that is still to be executed. */
bool role_may_grant(const struct role *ro);
/* Sends the status if leader, term, role, state or grant have changed, and returns whether they have. */
bool role_push(struct role *ro, bool grant);
/* To be called when the link to stored begins or ends. */
void role_reset(struct role *ro);
/* Takes stored's ROLE_ACK. Returns 0 or -EBADMSG. */
int role_on_ack(struct role *ro, uint64_t seq);
/* Repeats the ROLE, so that stored has to respond. */
void role_ping(struct role *ro);
bool role_awaits_ack(const struct role *ro);
/* Takes a grant back. Returns true once stored is known to ask for read barriers again. */
bool role_withdraw_grant(struct role *ro);

#endif
