/*
 * Publishes this member's name and client URLs, and on the leader the cluster version. It tells the
 * supervisor when the member is ready.
 */
#ifndef CONCLAVE_RAFTD_UPKEEP_PUBLISHER_H
#define CONCLAVE_RAFTD_UPKEEP_PUBLISHER_H

struct consensus;
struct feed;
struct proposer;
struct publisher;
struct raftd_members;
struct raftd_self;

struct publisher_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    const struct raftd_members *members;
    struct feed *feed;
    struct proposer *proposer;
};

struct publisher *publisher_new(const struct publisher_args *args);
void publisher_free(struct publisher *p);
/* A member is ready when its attributes are published and it knows a leader. */
void publisher_check_ready(struct publisher *p);
/* To be called once per tick, and when the leader or the member table has changed. */
void publisher_run(struct publisher *p);

#endif
