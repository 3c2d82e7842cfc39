/* The count of this member's repairs, kept in member/repairs, and the back-off that follows from it. */
#ifndef CONCLAVE_RAFTD_REPAIR_HISTORY_H
#define CONCLAVE_RAFTD_REPAIR_HISTORY_H

#include <stdbool.h>
#include <stdint.h>

struct buf;
struct loop;

struct repair_history {
    char *path;
    uint64_t repairs, wal_repairs; /* completed; the first includes the second */
    uint64_t streak;               /* repairs that each followed the one before within an hour */
    uint64_t last_s;      /* unix time at which the newest replaced the WAL or was completed */
    bool is_open, is_wal; /* A repair has begun, and has replaced the WAL. */
    bool must_disarm;     /* The member's CORRUPT alarm may still be active. */
    struct history_save *saving; /* the write in flight, or NULL */
    bool is_outdated;            /* That write lacks a later change. */
};

/* The file's loss costs only the counts, so failures are logged. The functions that take the loop
 * have a worker write it, because the member votes meanwhile; after a crash before that, the next
 * process repeats the step. The others block. */
void repair_history_init(struct repair_history *h, const char *member_dir);
void repair_history_fini(struct repair_history *h);
void repair_history_begin(struct repair_history *h, struct loop *loop);
/* Each new WAL adds to the streak, because a bad disk may corrupt it before the repair completes. */
void repair_history_replace_wal(struct repair_history *h, uint64_t now_s);
void repair_history_complete(struct repair_history *h, struct loop *loop, uint64_t now_s);
void repair_history_disarmed(struct repair_history *h, struct loop *loop);

/* The seconds until the next repair may begin. */
uint64_t repair_history_delay_s(const struct repair_history *h, uint64_t now_s);
void repair_history_metrics(const struct repair_history *h, struct buf *b);

#endif
