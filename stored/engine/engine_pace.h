/*
 * The rate of a long job, in bytes per second: transfers, exports, hashes, checkpoints and scrubs.
 *
 * Such a job is a series of pieces, each of which runs on a worker (engine_jobs.h). While no client
 * is active, they follow each other at once. Otherwise the job measures how long its pieces wait for
 * a CPU or for the disk. A piece that did not wait has used idle capacity, and costs no pause. One
 * that did wait has competed with the clients, so the job then pauses for a multiple of that time.
 *
 * Bytes that a job could not use while the loop was busy make its next piece larger. The rate
 * therefore does not depend on how long an iteration of the loop takes.
 */
#ifndef CONCLAVE_STORED_ENGINE_PACE_H
#define CONCLAVE_STORED_ENGINE_PACE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/flow/rate_limit.h"

enum {
    ENGINE_PIECE_BYTES_MIN = 128 << 10,
    ENGINE_PIECE_BYTES_MAX = 1 << 20,
    ENGINE_PACE_BYTES_PER_S_MIN = 16 << 20,
};

enum engine_urgency {
    ENGINE_USUAL,   /* never slower than twice the clients' writes, which it has to overtake */
    ENGINE_PATIENT, /* beside clients, it takes only the minimum rate */
    ENGINE_URGENT,  /* Clients wait for its end, so it never pauses. */
};

/* Starts as all zeros, except for the urgency. */
struct engine_pace {
    enum engine_urgency urgency;
    /* What the running piece may process. If it processes another amount, it sets that here. */
    size_t piece_bytes;
    bool is_limited;
    struct rate_limit limit;
    uint64_t bytes, cost_ns; /* of the recent pieces */
};

/* What the clients do. Starts as all zeros. */
struct engine_load {
    uint64_t request_ns; /* of the latest one */
    uint64_t second, write_bytes, write_bytes_before;
};

void engine_load_note(struct engine_load *load, uint64_t now_ns, uint64_t write_bytes);

/* UINT64_MAX: there is no limit. */
uint64_t engine_pace_rate(const struct engine_pace *pace, const struct engine_load *load,
                          uint64_t now_ns);
/* Returns how many milliseconds the next piece has to wait. If that is 0, piece_bytes is set. */
uint64_t engine_pace_begin(struct engine_pace *pace, const struct engine_load *load,
                           uint64_t now_ns);
/* The piece has taken `took_ns` since it began, of which it has used a CPU for `cpu_ns`. */
void engine_pace_end(struct engine_pace *pace, const struct engine_load *load, uint64_t now_ns,
                     uint64_t took_ns, uint64_t cpu_ns);

static inline size_t engine_pace_piece_bytes(const struct engine_pace *pace)
{
    return pace->piece_bytes != 0 ? pace->piece_bytes : ENGINE_PIECE_BYTES_MIN;
}

#endif
