/*
 * The way of a payload into the log. The leader appends the payload, and any other member forwards
 * it unchanged to the leader's raftd. The proposer remembers no proposal.
 */
#ifndef CONCLAVE_RAFTD_REQUESTS_PROPOSER_H
#define CONCLAVE_RAFTD_REQUESTS_PROPOSER_H

#include <stdbool.h>
#include "lib/proto/entry.h"
#include "lib/util/bytes.h"

struct changes;
struct consensus;
struct feed;
struct peers;
struct proposer;
struct raftd_self;

struct proposer_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct peers *peers;
    struct feed *feed;
    struct changes *changes;
};

struct proposer *proposer_new(const struct proposer_args *args);
void proposer_free(struct proposer *p);
bool proposer_is_too_large(const struct proposer *p, struct bytes body);
/* stored has executed V2_BEGIN. */
void proposer_on_v2_begun(struct proposer *p);

/* Whether a write of that member's clients may be appended or forwarded now: 0 or -EAGAIN. */
int proposer_admit(struct proposer *p, uint64_t member_id, struct bytes payload);
/* Limits the clients' changes of keys to so many per second; 0: no limit. */
void proposer_limit_writes(struct proposer *p, uint64_t per_s);
/* Whether there is such a limit, and this payload may pass the writes that wait for it. */
bool proposer_exempts(const struct proposer *p, struct bytes payload);
/* Whether a proposal waits because of an overload. */
bool proposer_is_overloaded(const struct proposer *p);
/* The same, once per turn. After true, the caller offers the waiting proposals again. */
bool proposer_begin_retry(struct proposer *p);

/* Appends a payload that is no membership change. Returns 0, -EAGAIN if the log has no room,
 * OUT_NOT_CAPABLE, or another outcome of raft_propose. */
int proposer_append(struct proposer *p, struct bytes payload);
uint64_t proposer_appended_bytes(const struct proposer *p); /* since the start */
/* Appends or forwards. A forwarded payload enters the log in the current term or never. Returns 0, -EAGAIN if the payload has to wait, or a refusal's outcome.
 * `key_tag` is that of the client's managed key, or 0. */
int proposer_hand_over(struct proposer *p, uint64_t key_tag, struct bytes payload, bool is_conf);

/* Proposes an entry of this member's own, once. Returns 0 or an outcome. */
int proposer_propose_own(struct proposer *p, enum proto_kind kind, struct bytes body);
/* Takes stored's PROPOSE_OWN. Returns 0 or -EBADMSG. */
int proposer_on_stored(struct proposer *p, struct bytes body);

#endif
