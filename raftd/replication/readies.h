/*
 * The readies that have been taken from the core and are not durable yet. This object owns the
 * log's thread, so every write to the log of a running member passes through it.
 */
#ifndef CONCLAVE_RAFTD_REPLICATION_READIES_H
#define CONCLAVE_RAFTD_REPLICATION_READIES_H

#include <stdint.h>

struct consensus;
struct disk;
struct feed;
struct messenger;
struct raft_ready;
struct raftd_self;
struct readies;
struct peers;
struct roster;
struct snap_receiver;
struct snap_sender;
struct wal_thread_stats;

struct readies_args {
    const struct raftd_self *self;
    struct disk *disk;
    struct consensus *consensus;
    struct roster *roster;
    struct feed *feed;
    struct snap_sender *snap_sender;
    struct snap_receiver *snap_receiver;
    struct messenger *messenger;
    struct peers *peers;
};

struct readies *readies_new(const struct readies_args *args);
void readies_free(struct readies *q);
/* Starts the log's thread. No other object may append to the log from then on. */
void readies_start(struct readies *q);
/* Waits for the submitted writes and ends the thread. Accepts NULL. */
void readies_stop(struct readies *q);
/* The figures are zero while the thread does not run. */
void readies_get_stats(const struct readies *q, struct wal_thread_stats *ret);

/* Takes the core's next ready, which is borrowed until readies_finish. Returns NULL if the core
 * has none. While too many writes are in flight, further ones stay in the core. */
const struct raft_ready *readies_take(struct readies *q);
/* Hands the writes to the log's thread in order, up to one whose snapshot is not active yet. */
void readies_submit(struct readies *q);
/* As wal_thread_call_first. */
void readies_call_first(struct readies *q, void (*run)(void *user), void *user);
/* Tells the core which readies are durable, and sends the messages that waited for them. */
void readies_finish(struct readies *q);
/* Writes a marker every snapshot-count entries that stored has made durable, and drops older
 * entries but for snapshot-catchup-entries and those that a snapshot's follower needs. Large
 * entries are dropped earlier, so that the log is also bounded in bytes. */
void readies_shorten_log(struct readies *q);
/* Has readies_shorten_log drop the entries before `index` as soon as stored has made it durable. */
void readies_drop_before(struct readies *q, uint64_t index);

#endif
