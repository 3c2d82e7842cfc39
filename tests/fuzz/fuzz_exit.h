/* Runs a parser of conclavectl, which exits on bad input and leaves its memory to the exit. */
#ifndef CONCLAVE_TESTS_FUZZ_EXIT_H
#define CONCLAVE_TESTS_FUZZ_EXIT_H

#include "tests/fuzz/fuzz_input.h"

/* Returns false if `parse` has called ctl_die or ctl_exit. All that it has allocated is freed. */
bool fuzz_survives(fuzz_part *parse, struct bytes input);
/* The same, without what it prints. */
void fuzz_survives_quietly(fuzz_part *parse, struct bytes input);

/* While this is set, each fopen gets its next piece between FUZZ_NEXT, whatever the path. */
extern struct bytes *fuzz_opened_files;

#endif
