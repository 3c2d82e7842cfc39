/*
 * The order in which the objects act: at the end of a loop turn, and once per heartbeat interval.
 */
#ifndef CONCLAVE_RAFTD_TURN_H
#define CONCLAVE_RAFTD_TURN_H

struct raftd;

/* Tries the waiting proposals again. To be called after any event that they may have waited for. */
void raftd_flush_proposals(struct raftd *r);
/* Callbacks of the loop; `user` is the process. */
void raftd_turn(void *user);
void raftd_tick(void *user);

#endif
