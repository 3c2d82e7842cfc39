/*
 * The MoveLeader calls of clients. A call is answered when its target leads or the transfer is
 * given up. Several calls may wait for one transfer.
 */
#ifndef CONCLAVE_RAFTD_REQUESTS_MOVES_H
#define CONCLAVE_RAFTD_REQUESTS_MOVES_H

#include <stdint.h>

struct consensus;
struct gateway_call;
struct gateways;
struct moves;
struct raftd_members;
struct raftd_self;

struct moves_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct gateways *gateways;
    const struct raftd_members *members;
};

struct moves *moves_new(const struct moves_args *args);
void moves_free(struct moves *mv);
void moves_add(struct moves *mv, const struct gateway_call *call, uint64_t target);
/* Answers the calls that are decided. To be called when the role has changed, and once per tick. */
void moves_settle(struct moves *mv);

#endif
