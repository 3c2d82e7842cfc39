/*
 * The readies that have been taken from the core and are not durable yet. This object owns the
 * log's thread, so every write to the log of a running member passes through it.
 */
#ifndef CONCLAVE_RAFTD_REPLICATION_READIES_H
#define CONCLAVE_RAFTD_REPLICATION_READIES_H

#include <stdbool.h>
#include <stdint.h>

struct consensus;
struct disk;
struct feed;
struct messenger;
struct raft_ready;
struct raftd_self;
struct readies;
struct membership;
struct snap_receiver;
struct wal_thread_stats;

struct readies_args {
    const struct raftd_self *self;
    struct disk *disk;
    struct consensus *consensus;
    struct membership *membership;
    struct feed *feed;
    struct snap_receiver *snap_receiver;
    struct messenger *messenger;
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
/* Gives the data directory the format of this cluster version, before the next write to the log. */
void readies_raise_format(struct readies *q, unsigned int version);
/* Tells the core which readies are durable, and sends the messages that waited for them. */
void readies_finish(struct readies *q);
/* These two return false if they have to be repeated later. A marker lies above the newest one, and
 * entries may be dropped up to that. */
bool readies_write_marker(struct readies *q, uint64_t index);
bool readies_drop_entries(struct readies *q, uint64_t index);
/* Tells the log's thread whether a lost log could be repaired. To be called once per tick. */
void readies_note_voters(struct readies *q);

#endif
