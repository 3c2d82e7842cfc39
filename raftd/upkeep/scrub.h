/*
 * Reads the WAL back from the disk in the background, so that corruption is found while the other
 * members are healthy, and not at the next start or when a follower needs an old entry.
 */
#ifndef CONCLAVE_RAFTD_UPKEEP_SCRUB_H
#define CONCLAVE_RAFTD_UPKEEP_SCRUB_H

struct buf;
struct disk;
struct raftd_self;
struct scrub;

struct scrub_args {
    const struct raftd_self *self;
    struct disk *disk;
};

/* Schedules the first pass, unless scrub-interval is 0. */
struct scrub *scrub_new(const struct scrub_args *args);
void scrub_free(struct scrub *s);
void scrub_metrics(const struct scrub *s, struct buf *b);

#endif
