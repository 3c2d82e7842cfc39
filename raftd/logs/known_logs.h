/*
 * The rules by which members recognise each other's logs.
 *
 * Votes and acknowledgements are promises, and only the log remembers them. A member that comes
 * back under its old id with an empty log, or with an older copy of its disk, would break them. So
 * each member makes a claim that identifies its log. The others note the claim durably before they
 * count a promise, and pass it on.
 *
 * The batches of a log are numbered without gaps, and a durable batch is never taken back. The
 * processes that write a log one after the other therefore cover ranges that do not overlap. A
 * process that begins below the durable end of an earlier one has an older copy.
 *
 * The rules use no clock, file or connection, so the simulator runs them as raftd does.
 */
#ifndef CONCLAVE_RAFTD_LOGS_KNOWN_LOGS_H
#define CONCLAVE_RAFTD_LOGS_KNOWN_LOGS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

struct log_claim {
    uint64_t member;
    uint64_t log;     /* drawn when the log is created; never 0 */
    uint64_t process; /* the writing process; drawn at each start */
    /* The newest durable batch when that process opened the log, and now. `from` is 0 if the
     * process does not sync; the range then proves nothing. */
    uint64_t from, to;
};

/* A mark of the cluster (README.md) has the form of a note on a member that does not exist. */
static inline bool log_claim_is_mark(const struct log_claim *c)
{
    return c->member == c->log && c->process == 0;
}

enum log_verdict {
    LOG_IS_KNOWN,
    LOG_IS_NEW,   /* the member's first log, which counts once it is noted durably */
    LOG_IS_OTHER, /* the member had another log, whose promises are lost */
    LOG_IS_OLDER, /* a copy that lacks batches which were durable */
};

static inline bool log_is_refused(enum log_verdict verdict)
{
    return verdict == LOG_IS_OTHER || verdict == LOG_IS_OLDER;
}

enum { KNOWN_LOGS_MAX = 128 };

struct known_logs { /* all zero: empty */
    struct log_claim list[KNOWN_LOGS_MAX];
    size_t count;
    uint64_t changes; /* counts the updates that must be durable before they are relied on */
    uint64_t moves;   /* counts all updates */
};

const struct log_claim *known_logs_find(const struct known_logs *k, uint64_t member);

/* Judges a claim without noting it. */
enum log_verdict known_logs_judge(const struct known_logs *k, const struct log_claim *c);
/* Judges the own log, whose newest batch is own->to, by another member's note. This also finds
 * a virtual machine that was put back with its memory, where the process is the same. */
enum log_verdict known_logs_judge_own(const struct log_claim *known, const struct log_claim *own);
/* Whether the sender of `claims`, its own and its notes, knows some member by another log, and shares
 * no log with this member. Two bootstraps with the same IDs differ so. */
bool known_logs_are_of_other_history(const struct known_logs *k, const struct log_claim *own,
                                     const struct log_claim *claims, size_t count);
/* Judges a member's claim about its own log, and notes the claim unless it is refused. */
enum log_verdict known_logs_take(struct known_logs *k, const struct log_claim *c);
/* Takes a third member's note, if it is better than ours. Two processes that wrote the same
 * batches prove that the log exists twice, and no copy of it counts from then on: the member
 * has to be repaired. */
void known_logs_hear(struct known_logs *k, const struct log_claim *c);
void known_logs_forget(struct known_logs *k, uint64_t member);
size_t known_logs_count_marks(const struct known_logs *k);
void known_logs_forget_marks(struct known_logs *k);
/* Whether both `claims` and `k` have marks, but none in common. */
bool known_logs_have_other_marks(const struct known_logs *k, const struct log_claim *claims,
                                 size_t count);

/* Claims as part of a message, and notes as a file. Decoders return 0 or -EBADMSG. */
void log_claim_encode(struct buf *b, const struct log_claim *c);
int log_claims_decode(struct bytes in, struct log_claim ret[KNOWN_LOGS_MAX], size_t *ret_count);
void known_logs_encode(const struct known_logs *k, uint64_t cluster_id, struct buf *b);
/* Also returns -EXDEV for the notes of another cluster. */
int known_logs_decode(struct bytes in, uint64_t cluster_id, struct known_logs *ret);

#endif
