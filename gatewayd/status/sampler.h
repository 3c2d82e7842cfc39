/*
 * Fills this process's ring of samples, and produces its report for /conclave/samples. Every gatewayd
 * samples its own clients, and the one with index 0 also samples the member. All use the same slots,
 * so the sum of their parts is the member's value.
 */
#ifndef CONCLAVE_GATEWAYD_STATUS_SAMPLER_H
#define CONCLAVE_GATEWAYD_STATUS_SAMPLER_H

#include "gatewayd/backend/gather.h"

struct sampler;

struct sampler *sampler_new(struct gatewayd *gw);
void sampler_free(struct sampler *s);
/* The argument is a u32: the largest number of rows wanted. */
void sampler_produce(struct gatewayd *gw, const struct gather_job *job, struct bytes argument);

struct samples_part {
    int64_t unix_ns, monotonic_ns; /* the producer's clocks at one moment */
    uint64_t last_slot;            /* of the last row; 0: the ring is empty */
    size_t row_count, series_count;
    struct bytes rows;
};
int samples_part_decode(struct bytes part, struct samples_part *ret); /* -EBADMSG */
/* NAN if the part lacks the slot or the series. */
double samples_part_value(const struct samples_part *part, uint64_t slot, size_t series);

#endif
