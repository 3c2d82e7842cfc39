/*
 * Which entries a leader holds for a member beyond the log's usual length. Pure.
 *
 * A member that responds is waited for as long as it makes progress, the disk has room, and it has
 * not lost so much ground that a snapshot is far cheaper. Once it has begun to recover, that outlasts
 * a restart or a broken connection. Any other member gets a part of what a snapshot would cost.
 */
#ifndef CONCLAVE_RAFTD_REPLICATION_HOLD_H
#define CONCLAVE_RAFTD_REPLICATION_HOLD_H

#include <stdbool.h>
#include <stdint.h>

#define HOLD_NONE UINT64_MAX

enum {
    /* Both are extended by the time in which a member reads its keyspace at HOLD_LOAD_BYTES_PER_MS,
     * as it does at a start and after a snapshot. */
    HOLD_STALL_MS = 180000,
    HOLD_ABSENCE_MS = 15000,
    HOLD_LOAD_BYTES_PER_MS = 10000,
};

struct hold_space {
    uint64_t free_bytes;  /* of the WAL's file system */
    uint64_t wal_bytes;   /* that the WAL takes now */
    uint64_t usual_bytes; /* that it may take if nothing is held */
    uint64_t keyspace_bytes;
    bool is_shared; /* The keyspace is on the same file system. */
};

/* The size to which the WAL may grow for a member that is waited for. */
uint64_t hold_room_bytes(const struct hold_space *s);
/* Likewise for any other member; 0: it gets no more than the usual log. */
uint64_t hold_absent_bytes(const struct hold_space *s);
uint64_t hold_backlog_bytes_max(uint64_t keyspace_bytes);

/* What a follower has to find room for. */
struct hold_backlog {
    uint64_t undurable_bytes; /* of the entries that the WAL has to keep for stored */
    uint64_t unapplied_bytes; /* of those that stored has not even applied */
    uint64_t copy_bytes;      /* of a repair's keyspace, which have yet to arrive */
    bool copy_is_ahead;       /* That has arrived, and cannot be used before the log reaches it. */
};

/* If not, hold_is_full is false whatever the disk has free. */
bool hold_may_be_full(const struct hold_backlog *b, uint64_t usual_bytes);
/* Whether a follower has to stop taking entries, because they would fill its disk. */
bool hold_is_full(const struct hold_space *s, const struct hold_backlog *b);

/* Each index is one at which the log begins, or would begin. */
struct hold_log {
    uint64_t now_ms;
    uint64_t keyspace_bytes;
    uint64_t first_index;  /* now */
    uint64_t usual_index;  /* if nothing were held */
    uint64_t room_index;   /* with hold_room_bytes */
    uint64_t absent_index; /* with hold_absent_bytes, or HOLD_NONE */
};

struct hold_member {
    uint64_t match_index;  /* 0: unknown */
    uint64_t needed_index; /* It needs the entries after this one, which may be its snapshot's. */
    bool responds;
    bool is_receiving;      /* A snapshot is in flight, which has a timeout of its own. */
    uint64_t backlog_bytes; /* of the entries after needed_index */
};

/* What is remembered of one member. All zero at first. */
struct hold {
    uint64_t needed_index, progress_ms, responded_ms;
    /* Of its snapshot, or what the former leader held. 0 once it has acknowledged that index. */
    uint64_t start_index;
    uint64_t excused_bytes; /* its smallest backlog since then, which does not count against it */
    bool is_too_far;        /* The rest of its backlog exceeds hold_backlog_bytes_max. */
    bool is_recovering;     /* It has made progress behind the usual log, and is still there. */
    bool is_awaited; /* The result of hold_update is needed_index, as for a member that responds. */
};

/* Whether the log has the entries after `index`, and has room to keep them. */
bool hold_is_possible(const struct hold_log *log, uint64_t index);
/* The first index from `index` on for which that is so. */
uint64_t hold_nearest(const struct hold_log *log, uint64_t index);
/* For a new leader: any member may be the one that `index` was held for, until it has told what it has. */
void hold_inherit(struct hold *h, const struct hold_log *log, uint64_t index);
/* The member fetches a keyspace for a repair, which counts as progress even if it takes no entries. */
void hold_note_repair(struct hold *h, const struct hold_log *log);
/* Returns the index at which the log has to begin for this member at the latest, or HOLD_NONE. */
uint64_t hold_update(struct hold *h, const struct hold_log *log, const struct hold_member *m);

#endif
