/* Reads and verifies all of the keyspace's files in the background, every scrub-interval. */
#ifndef CONCLAVE_STORED_UPKEEP_SCRUB_H
#define CONCLAVE_STORED_UPKEEP_SCRUB_H

struct buf;
struct loop;
struct stored_checkpoint;
struct stored_conf;
struct stored_scrub;
struct stored_state;
struct stored_turn;

/* Everything here is borrowed and outlives the object. */
struct stored_scrub_args {
    struct loop *loop;
    const struct stored_conf *conf;
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_checkpoint *checkpoint;
};

struct stored_scrub *stored_scrub_new(const struct stored_scrub_args *args);
void stored_scrub_free(struct stored_scrub *scrub);

/* A pass begins soon after the state has opened, and is abandoned before it closes. */
void stored_scrub_state_open(struct stored_scrub *scrub);
void stored_scrub_abandon(struct stored_scrub *scrub);
void stored_scrub_work(struct stored_scrub *scrub);

void stored_scrub_metrics(const struct stored_scrub *scrub, struct buf *b);

#endif
