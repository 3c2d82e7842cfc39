/* Plays the other end of a connection to a server or client in this process. */
#ifndef CONCLAVE_TESTS_FUZZ_SOCKET_H
#define CONCLAVE_TESTS_FUZZ_SOCKET_H

#include "lib/loop/loop.h"
#include "tests/fuzz/fuzz_input.h"

struct h2_encoder;

struct loop *fuzz_loop(void); /* shared by all runs */
/* Sends the input in pieces of at least `step` bytes, runs the loop after each, and appends what
 * comes back. It never waits. */
void fuzz_converse(int fd, struct bytes input, size_t step, struct buf *output);
/* Appends a HEADERS frame that has a field for each line "NAME: VALUE". */
void fuzz_put_headers(struct buf *out, struct h2_encoder *e, uint32_t id, uint8_t flags,
                      struct bytes lines);

#endif
