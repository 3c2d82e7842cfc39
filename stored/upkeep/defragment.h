/* Maintenance.Defragment, which is answered when compacted history takes no more disk space. */
#ifndef CONCLAVE_STORED_UPKEEP_DEFRAGMENT_H
#define CONCLAVE_STORED_UPKEEP_DEFRAGMENT_H

#include <stdbool.h>
#include <stdint.h>

struct loop;
struct metrics_histogram;
struct stored_contents;
struct stored_defragment;
struct stored_gateway;
struct stored_gateways;
struct stored_reclaim;
struct stored_state;
struct stored_turn;

struct stored_defragment_stats {
    bool has_callers, merging;
    const struct metrics_histogram *rounds;
};

/* Everything here is borrowed and outlives the object. */
struct stored_defragment_args {
    struct loop *loop;
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_gateways *gateways;
    struct stored_reclaim *reclaim;
    struct stored_contents *contents;
};

struct stored_defragment *stored_defragment_new(const struct stored_defragment_args *args);
void stored_defragment_free(struct stored_defragment *defrag);

/* Returns -EINPROGRESS, or a refusal. */
int stored_defragment_request(struct stored_defragment *defrag, struct stored_gateway *gw,
                              uint64_t id);
/* Call this after the state has closed. The callers get a round on the next state. */
void stored_defragment_state_closed(struct stored_defragment *defrag);

struct stored_defragment_stats stored_defragment_stats(const struct stored_defragment *defrag);

#endif
