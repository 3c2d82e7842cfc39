/*
 * The proposals of this member's clients, from the gatewayd's frame until they are committed.
 * stored answers a committed proposal, because the payload names its origin. This object answers
 * only the proposals that are refused or whose fate stays unknown.
 */
#ifndef CONCLAVE_RAFTD_REQUESTS_PROPOSALS_H
#define CONCLAVE_RAFTD_REQUESTS_PROPOSALS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct buf;
struct consensus;
struct gateway_call;
struct gateways;
struct peer_frame;
struct hashes;
struct proposals;
struct proposer;
struct proto_payload;
struct raft_entry;
struct raftd_self;
struct membership;
struct timeline;

struct proposals_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct gateways *gateways;
    struct membership *membership;
    const struct hashes *hashes;
    struct proposer *proposer;
    struct timeline *timeline;
};

struct proposals *proposals_new(const struct proposals_args *args);
void proposals_free(struct proposals *p);

/* Takes a gatewayd's PROPOSE. `key_tag` is that of the client's managed key, or 0. */
void proposals_add(struct proposals *p, const struct gateway_call *call, uint64_t key_tag,
                   struct bytes payload);
/* Hands over the queued proposals, as far as that is possible now. */
void proposals_flush(struct proposals *p);
/* Whether proposals were queued again that need not wait for the next tick. */
bool proposals_flush_is_due(const struct proposals *p);

/* Takes the leader's PROPOSE_FAILED or PROPOSE_FAILED_IN_TERM. Returns 0 or -EBADMSG. */
int proposals_on_refused(struct proposals *p, const struct peer_frame *f);
/* The feed's observer (keyspace/feed.h); `user` is this object. */
void proposals_on_entry(void *user, const struct raft_entry *e,
                        const struct proto_payload *payload);
/* The entry has left this member's log. Another member may still have it committed. */
void proposals_on_aborted(struct proposals *p, const struct raft_entry *e);
void proposals_expire(struct proposals *p);
void proposals_on_gateway_down(struct proposals *p, uint32_t gateway);

/* Appends the body of STAGES for a proposal that is under way or has just ended. */
void proposals_explain(struct proposals *p, const struct gateway_call *call, struct buf *out);
/* Whether a membership change is queued. */
bool proposals_change_waits(const struct proposals *p);
size_t proposals_pending_count(const struct proposals *p);
uint64_t proposals_failed_count(const struct proposals *p);

#endif
