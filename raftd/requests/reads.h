/*
 * Answers stored's read barriers with the index that stored must have applied before it reads.
 */
#ifndef CONCLAVE_RAFTD_REQUESTS_READS_H
#define CONCLAVE_RAFTD_REQUESTS_READS_H

#include <stdbool.h>
#include <stdint.h>

struct consensus;
struct feed;
struct hashes;
struct raft_read_state;
struct raftd_self;
struct reads;
struct membership;
struct stored_link;

struct reads_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct stored_link *stored;
    struct membership *membership;
    struct hashes *hashes;
    struct feed *feed;
};

struct reads *reads_new(const struct reads_args *args);
void reads_free(struct reads *q);
/* Forgets all barriers, because the stored that asked for them is gone. */
void reads_clear(struct reads *q);
void reads_add(struct reads *q, uint64_t barrier_id);
/* Asks the core for the barriers that came in this turn. */
void reads_flush(struct reads *q);
/* Returns the first read index that a quorum confirmed to this process. Until there is one, it
 * requests one and returns 0. */
uint64_t reads_start_index(struct reads *q);
void reads_on_state(struct reads *q, const struct raft_read_state *s);
/* Asks again for overdue rounds and fails expired ones. With `now`, rounds that waited for a
 * leader or for this member's name are asked at once. */
void reads_retry(struct reads *q, bool now);
uint64_t reads_failed_count(const struct reads *q);
uint64_t reads_slow_count(const struct reads *q);

#endif
