/*
 * Carries Raft messages between the core and the peers, and counts the appends among them.
 */
#ifndef CONCLAVE_RAFTD_REPLICATION_MESSENGER_H
#define CONCLAVE_RAFTD_REPLICATION_MESSENGER_H

#include <stdbool.h>

struct appends;
struct consensus;
struct messenger;
struct feed;
struct leader_guard;
struct notices;
struct peer_frame;
struct peer_header;
struct peer_logs;
struct peers;
struct raft_msg;
struct raftd_self;
struct membership;

struct messenger_args {
    const struct raftd_self *self;
    struct feed *feed;
    struct membership *membership;
    const struct notices *notices;
    struct consensus *consensus;
    struct peers *peers;
    struct peer_logs *logs;
    struct leader_guard *guard;
};

struct messenger *messenger_new(const struct messenger_args *args);
void messenger_free(struct messenger *ms);
/* A message that cannot be sent is reported to the core, which sends its content again later. */
void messenger_send(struct messenger *ms, const struct raft_msg *m);
/* Steps the core with a peer's RAFT frame. Returns 0 or -EBADMSG. */
int messenger_on_frame(struct messenger *ms, const struct peer_header *h,
                       const struct peer_frame *f);
/* Appends with entries are dropped meanwhile, and the leader repeats them as if they were lost. */
void messenger_refuse_entries(struct messenger *ms, bool refuses);
const struct appends *messenger_appends(const struct messenger *ms);

#endif
