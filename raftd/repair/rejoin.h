/*
 * Replaces a corrupt WAL with one that begins at an entry which was committed without this member,
 * and serves such requests of others as the leader. The core does not run before that.
 */
#ifndef CONCLAVE_RAFTD_REPAIR_REJOIN_H
#define CONCLAVE_RAFTD_REPAIR_REJOIN_H

#include <stdint.h>
#include "lib/util/bytes.h"

struct condition;
struct consensus;
struct contacts;
struct disk;
struct forks;
struct peer_frame;
struct peer_logs;
struct peers;
struct proto_hello;
struct raftd_self;
struct rejoin;
struct repair_history;
struct membership;

struct rejoin_args {
    const struct raftd_self *self;
    struct disk *disk;
    struct consensus *consensus;
    struct peers *peers;
    struct membership *membership;
    struct contacts *contacts;
    struct peer_logs *logs;
    struct forks *forks;
    struct repair_history *history;
    struct condition *condition;
};

struct rejoin *rejoin_new(const struct rejoin_args *args);
void rejoin_free(struct rejoin *j);

/* On the member whose log is lost (disk_loss). The process ends when it has a new one. */
void rejoin_start(struct rejoin *j);
void rejoin_on_hello(struct rejoin *j, const struct proto_hello *hello);
/* Another member has called, which the keyspace may not know of. */
void rejoin_on_caller(struct rejoin *j, uint64_t id);
/* The last entry that the keyspace has applied. 0, 0 unless it is intact and the log is lost. */
void rejoin_get_keyspace_end(const struct rejoin *j, uint64_t *ret_term, uint64_t *ret_index);
void rejoin_tick(struct rejoin *j);
int rejoin_on_grant(struct rejoin *j, uint64_t from, struct bytes body); /* 0 or -EBADMSG */

/* Ends a sole voter whose keyspace proves that the end of its log is missing. */
void rejoin_check_log_end(struct rejoin *j, const struct proto_hello *hello);

/* On the other members. */
int rejoin_on_request(struct rejoin *j, uint64_t from, const struct peer_frame *f); /* likewise */

#endif
