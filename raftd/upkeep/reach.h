/*
 * Tells the operator which members this one reaches, in log lines and in the supervisor's status
 * line. Without it, a member that waits for a quorum would be silent.
 */
#ifndef CONCLAVE_RAFTD_UPKEEP_REACH_H
#define CONCLAVE_RAFTD_UPKEEP_REACH_H

#include <stdint.h>

struct consensus;
struct peers;
struct raftd_members;
struct raftd_self;
struct reach;
struct states;

struct reach_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct peers *peers;
    const struct raftd_members *members;
    const struct states *states;
};

struct reach *reach_new(const struct reach_args *args);
void reach_free(struct reach *re);
void reach_on_up(struct reach *re, uint64_t id);
void reach_on_down(struct reach *re, uint64_t id);
/* Another text has replaced the status line. */
void reach_repeat_status(struct reach *re);
void reach_tick(struct reach *re);

#endif
