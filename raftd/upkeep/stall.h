/*
 * Detects that this member's stored makes no progress. Time is counted in ticks, so a pause of raftd
 * itself is not blamed on stored.
 */
#ifndef CONCLAVE_RAFTD_UPKEEP_STALL_H
#define CONCLAVE_RAFTD_UPKEEP_STALL_H

#include <stdbool.h>
#include <stdint.h>

struct consensus;
struct feed;
struct raftd_self;
struct role;
struct stall;
struct stored_link;

struct stall_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct stored_link *stored;
    struct feed *feed;
    struct role *role;
};

enum stall_kind {
    STALL_MISSING, /* the link is down */
    STALL_SILENT,  /* stored does not respond: it is paused, or its loop is blocked */
    STALL_BLOCKED, /* stored responds, but does not apply the entries that it was sent */
};

struct stall *stall_new(const struct stall_args *args);
void stall_free(struct stall *s);
void stall_tick(struct stall *s);
/* The duration of the current stall; 0 if there is none. */
uint64_t stall_ticks(const struct stall *s);
enum stall_kind stall_kind(const struct stall *s);
/* From this duration on, a stall is a fault. */
uint64_t stall_limit_ticks(const struct stall *s);
/* Whether stored is missing, or has been stalled for the limit. */
bool stall_is_fault(const struct stall *s);

#endif
