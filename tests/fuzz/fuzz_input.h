/* Turns an input into what a parser takes: a text, several pieces, a stream or a file. */
#ifndef CONCLAVE_TESTS_FUZZ_INPUT_H
#define CONCLAVE_TESTS_FUZZ_INPUT_H

#include "lib/util/xmalloc.h"
#include "tests/fuzz/fuzz.h"

/* The first byte chooses the part, which gets the rest, or BYTES_EMPTY. See fuzz_add_kind. */
typedef void fuzz_part(struct bytes input);
void fuzz_run_part(fuzz_part *const *parts, size_t count, struct bytes input);

char *fuzz_text(struct bytes input);        /* up to the first NUL; free() */
uint8_t fuzz_take_byte(struct bytes *rest); /* 0 at the end */
/* Takes what precedes the separator, or all. Unlike a length, a separator survives insertions. */
struct bytes fuzz_take_until(struct bytes *rest, const char *separator);
#define FUZZ_NEXT "<NEXT>" /* a separator that no format has */

/* Shrinks the buffer to its content, so that ASan sees a read beyond that. */
struct bytes fuzz_fit(struct buf *b);

/* Passes the input on in pieces of `step` bytes, each in a heap block of its size, while `take`
 * returns true. */
void fuzz_feed(struct bytes input, size_t step, bool (*take)(void *user, struct bytes piece),
               void *user);

const char *fuzz_dir(void); /* private, and removed at the exit */
void fuzz_remove_dir(void);
/* Replaces a file below that directory. Its path is valid until the next call. */
const char *fuzz_file(const char *name, struct bytes content);
/* For a parser that opens the paths in its input: runs it in that directory, unless one could lead out. */
void fuzz_confined(fuzz_part *parse, struct bytes input);

#endif
