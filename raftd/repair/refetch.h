/* Replaces a corrupt keyspace with that of a healthy member, and serves such requests of others. */
#ifndef CONCLAVE_RAFTD_REPAIR_REFETCH_H
#define CONCLAVE_RAFTD_REPAIR_REFETCH_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct buf;
struct condition;
struct consensus;
struct disk;
struct feed;
struct hashes;
struct peers;
struct proto_hello;
struct raftd_members;
struct raftd_self;
struct refetch;
struct repair_history;
struct snap_receiver;
struct snap_sender;
struct stored_link;

struct refetch_args {
    const struct raftd_self *self;
    struct disk *disk;
    struct consensus *consensus;
    struct peers *peers;
    const struct raftd_members *members;
    struct stored_link *stored;
    struct feed *feed;
    struct hashes *hashes;
    struct snap_sender *snap_sender;
    struct snap_receiver *snap_receiver;
    struct repair_history *history;
    struct condition *condition;
};

struct refetch *refetch_new(const struct refetch_args *args);
void refetch_free(struct refetch *f);

/* Has stored give up its keyspace, which it reports as corrupt in its next HELLO. */
void refetch_discard(struct refetch *f, const char *why);
/* Discards the keyspace and returns false if the log cannot continue it. */
bool refetch_check_keyspace(struct refetch *f, const struct proto_hello *hello);
/* Ends the member if no other voter can repair it. The member table must be loaded. */
void refetch_check_possible(struct refetch *f, const struct proto_hello *hello);
/* stored has reported corruption, or an intact keyspace that raftd has accepted. */
void refetch_begin(struct refetch *f, const struct proto_hello *hello);
void refetch_end(struct refetch *f, const struct proto_hello *hello);

int refetch_on_fetch(struct refetch *f, uint64_t from, struct bytes body); /* 0 or -EBADMSG */
void refetch_tick(struct refetch *f);
/* Whether another member has a keyspace that a repair could fetch. */
bool refetch_has_source(const struct refetch *f);
void refetch_metrics(const struct refetch *f, struct buf *b);

#endif
