/*
 * Follows the members that are behind, and helps them to catch up: it says which entries to hold
 * for them (hold.h), and limits the clients' writes if they do not gain (backpressure.h).
 *
 * Only the leader knows those members. It reports what it holds for those that it waits for, and the
 * followers hold the same, so that the next leader has those entries too. A follower that has no
 * room for its own backlog leaves it with the leader.
 */
#ifndef CONCLAVE_RAFTD_REPLICATION_CATCH_UP_H
#define CONCLAVE_RAFTD_REPLICATION_CATCH_UP_H

#include <stdint.h>

struct buf;
struct catch_up;
struct consensus;
struct disk;
struct feed;
struct messenger;
struct proposer;
struct raftd_self;
struct snap_receiver;
struct snap_sender;
struct states;
struct stored_link;

struct catch_up_args {
    const struct raftd_self *self;
    struct disk *disk;
    struct consensus *consensus;
    struct feed *feed;
    const struct stored_link *stored;
    struct snap_sender *snap_sender;
    const struct snap_receiver *snap_receiver;
    struct states *states;
    struct proposer *proposer;
    struct messenger *messenger;
};

struct catch_up_log {
    uint64_t usual_index; /* at which the log would begin if nothing were held */
    uint64_t usual_bytes; /* that it may take if nothing is held */
};

struct catch_up *catch_up_new(const struct catch_up_args *args);
void catch_up_free(struct catch_up *c);
/* Returns the index at which the log has to begin at the latest, or UINT64_MAX. */
uint64_t catch_up_run(struct catch_up *c, const struct catch_up_log *log);
/* The index from which all members should hold their logs, or 0. */
uint64_t catch_up_held_index(const struct catch_up *c);
void catch_up_metrics(const struct catch_up *c, struct buf *b);

#endif
