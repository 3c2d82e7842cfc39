/*
 * The length of the log. Writes a marker every snapshot-count entries that stored has made durable,
 * and drops older entries but for snapshot-catchup-entries and those that are held for other members
 * (catch_up.h). Large entries are dropped earlier, so that the log is also bounded in bytes.
 */
#ifndef CONCLAVE_RAFTD_REPLICATION_RETENTION_H
#define CONCLAVE_RAFTD_REPLICATION_RETENTION_H

#include <stdint.h>

struct catch_up;
struct consensus;
struct disk;
struct feed;
struct raftd_self;
struct readies;
struct retention;

struct retention_args {
    const struct raftd_self *self;
    struct disk *disk;
    struct consensus *consensus;
    struct feed *feed;
    struct readies *readies;
    struct catch_up *catch_up;
};

struct retention *retention_new(const struct retention_args *args);
void retention_free(struct retention *t);
void retention_run(struct retention *t); /* at least once per tick */
/* Has the entries before `index` dropped as soon as stored has made it durable, whoever needs them. */
void retention_drop_before(struct retention *t, uint64_t index);

#endif
