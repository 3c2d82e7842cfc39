/*
 * Tracks the members whose writes this process knows to be part of its own history (forks.md,
 * "A rollback of a majority"). forks.c exchanges the lists with its claims.
 */
#ifndef CONCLAVE_RAFTD_LOGS_VOUCHES_H
#define CONCLAVE_RAFTD_LOGS_VOUCHES_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/wire/wire.h"
#include "raftd/peer/peers.h"

struct raftd_self;
struct membership;
struct vouches;

enum { VOUCHES_SILENCE_MS = 2500 }; /* Claims come once a second. */

struct vouched_list {
    uint64_t ids[PEERS_MAX + 1]; /* ends with 0 */
};

struct vouches *vouches_new(const struct raftd_self *self, const struct peers *peers,
                            const struct membership *membership);
void vouches_free(struct vouches *v);

void vouches_encode(const struct vouches *v, struct buf *b);
int vouched_list_decode(struct wire_reader *r, struct vouched_list *ret); /* 0 or -EBADMSG */

/* `commit` is the own commit index. */
void vouches_on_up(struct vouches *v, uint64_t id, uint64_t commit);
void vouches_on_claim(struct vouches *v, uint64_t id, uint64_t process,
                      const struct vouched_list *list, uint64_t commit);
/* Takes the result of comparing the own log with that member's last claim, and the claim's last index. */
void vouches_on_verdict(struct vouches *v, uint64_t id, bool has_forked, bool is_continued,
                        uint64_t last);

bool vouches_is_given(const struct vouches *v, uint64_t to);
/* Whether a verdict on the member's last claim could still give it. */
bool vouches_is_pending(const struct vouches *v, uint64_t to);
/* Whether that member makes claims, but does not vouch for this one. */
bool vouches_is_withheld(const struct vouches *v, uint64_t by);

#endif
