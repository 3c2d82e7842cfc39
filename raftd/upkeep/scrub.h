/*
 * Reads the WAL back from the disk in the background, so that corruption is found while the other
 * members are healthy, and not at the next start or when a follower needs an old entry.
 */
#ifndef CONCLAVE_RAFTD_UPKEEP_SCRUB_H
#define CONCLAVE_RAFTD_UPKEEP_SCRUB_H

#include <stdbool.h>
#include <stdint.h>

struct buf;
struct disk;
struct raftd_members;
struct raftd_self;
struct retention;
struct scrub;

struct scrub_args {
    const struct raftd_self *self;
    struct disk *disk;
    const struct raftd_members *members;
    struct retention *retention;
    bool (*is_healthy)(void *user, uint64_t id); /* Another member can take part in a repair. */
    void *user;
};

/* Schedules the first pass, unless scrub-interval is 0. */
struct scrub *scrub_new(const struct scrub_args *args);
void scrub_free(struct scrub *s);
void scrub_metrics(const struct scrub *s, struct buf *b);

#endif
