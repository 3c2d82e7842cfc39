/* Removes compacted history in the background, and answers physical compactions after that. */
#ifndef CONCLAVE_STORED_UPKEEP_COMPACT_H
#define CONCLAVE_STORED_UPKEEP_COMPACT_H

#include <stdint.h>

#include "lib/util/bytes.h"

struct buf;
struct kv_stats;
struct loop;
struct stored_compact;
struct stored_conf;
struct stored_gateway;
struct stored_gateways;
struct stored_space;
struct stored_state;
struct stored_turn;

/* Everything here is borrowed and outlives the object. */
struct stored_compact_args {
    struct loop *loop;
    const struct stored_conf *conf;
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_gateways *gateways;
    struct stored_space *space;
};

struct stored_compact *stored_compact_new(const struct stored_compact_args *args);
void stored_compact_free(struct stored_compact *compact);

/* Removes a slice of history, if one is due. */
void stored_compact_work(struct stored_compact *compact);
/* Copies the message and sends it once the history below `revision` is removed. */
void stored_compact_hold_answer(struct stored_compact *compact, const struct stored_gateway *gw,
                                uint64_t id, int64_t revision, struct bytes message);
/* Forgets those answers, because the state closes. */
void stored_compact_drop_held(struct stored_compact *compact);

void stored_compact_metrics(const struct stored_compact *compact, struct buf *b,
                            const struct kv_stats *kv);

#endif
