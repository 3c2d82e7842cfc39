/*
 * Publishes this member's name and client URLs, and on the leader the cluster's versions. It tells the
 * supervisor when the member is ready, and keeps member/self current (lib/datadir/member_files.h).
 */
#ifndef CONCLAVE_RAFTD_UPKEEP_PUBLISHER_H
#define CONCLAVE_RAFTD_UPKEEP_PUBLISHER_H

#include <stdbool.h>
#include <stdint.h>

struct changes;
struct comparison;
struct consensus;
struct feed;
struct peers;
struct proposer;
struct publisher;
struct raftd_members;
struct raftd_self;
struct reads;

struct publisher_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    const struct raftd_members *members;
    struct feed *feed;
    const struct peers *peers;
    struct proposer *proposer;
    struct reads *reads;
    struct changes *changes;
    const struct comparison *comparison;
};

struct publisher *publisher_new(const struct publisher_args *args);
void publisher_free(struct publisher *p);
/* A member is ready when its attributes are published and it has applied everything that the
 * cluster had committed when this process started, and no comparison is awaited. To be called once
 * per turn. */
void publisher_check_ready(struct publisher *p);
/* The read index that stands for that moment; 0: it is not known yet. */
uint64_t publisher_start_index(const struct publisher *p);
/* To be called once per tick, and when the leader or the member table has changed. */
void publisher_run(struct publisher *p);
/* Proposes a higher cluster version if it can. publisher_run includes this. */
void publisher_raise_version(struct publisher *p);
/* Whether the only member has yet to change its own peer URLs. */
bool publisher_change_waits(const struct publisher *p);

#endif
