/*
 * Relays the questions that a follower's stored has for the leader's stored, such as renewals of
 * leases, and the answers. raftd neither reads nor keeps them: stored asks again if one gets lost.
 *
 * Functions with an int result return 0, or -EBADMSG if the frame is malformed.
 */
#ifndef CONCLAVE_RAFTD_REQUESTS_QUESTIONS_H
#define CONCLAVE_RAFTD_REQUESTS_QUESTIONS_H

#include <stdint.h>
#include "lib/util/bytes.h"

struct consensus;
struct peers;
struct questions;
struct raftd_self;
struct stored_link;

struct questions_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct peers *peers;
    struct stored_link *stored;
};

struct questions *questions_new(const struct questions_args *args);
void questions_free(struct questions *q);

/* On the follower: stored's FORWARD. */
void questions_on_stored(struct questions *q, uint64_t call_id, struct bytes body);
/* On the leader: the follower's FORWARD. */
int questions_on_peer(struct questions *q, uint64_t from, struct bytes body);
/* On the leader: stored's FORWARD_REPLY. */
int questions_on_stored_reply(struct questions *q, uint64_t call_id, struct bytes body);
/* On the follower: the leader's FORWARD_REPLY. */
int questions_on_peer_reply(struct questions *q, struct bytes body);

#endif
