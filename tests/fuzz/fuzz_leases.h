/* A part of the target `bucket`: the replay of several lease logs up to a moment. */
#ifndef CONCLAVE_TESTS_FUZZ_LEASES_H
#define CONCLAVE_TESTS_FUZZ_LEASES_H

#include "tests/fuzz/fuzz_input.h"

struct store;

void fuzz_leases_replay(struct store *store, struct bytes input);
void fuzz_leases_seed(struct fuzz_corpus *c, uint8_t kind);

#endif
