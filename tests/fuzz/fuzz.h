/*
 * What the fuzz targets and their two drivers share: fuzz_main.c, short and seeded, and fuzz_libfuzzer.c,
 * long and guided by coverage. README.md says how to run them.
 */
#ifndef CONCLAVE_TESTS_FUZZ_H
#define CONCLAVE_TESTS_FUZZ_H

#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

struct fuzz_corpus {
    struct buf *inputs;
    size_t count;
};
void fuzz_add(struct fuzz_corpus *c, struct bytes input); /* copies */
/* The input is this byte, by which the target chooses what to do, and then the rest. */
void fuzz_add_kind(struct fuzz_corpus *c, uint8_t kind, struct bytes rest);
void fuzz_corpus_fini(struct fuzz_corpus *c);

struct fuzz_target {
    const char *name;
    unsigned int runs;      /* in ./check: at most about 1.5 CPU seconds under the sanitizers */
    unsigned int long_runs; /* in ./check long */
    /* Valid input, made by the project's own encoders, for the drivers to change. */
    void (*seed)(struct fuzz_corpus *c);
    /* Must end, stay inside the input, and free everything; asserts what has to hold. The input is a
     * heap block of its exact size. */
    void (*run)(struct bytes input);
};

extern const struct fuzz_target *const fuzz_targets[];
extern const size_t fuzz_target_count;
const struct fuzz_target *fuzz_find(const char *name); /* NULL: there is none */

/* Each driver calls this first. It silences the log, and ignores SIGPIPE as the daemons do. */
void fuzz_prepare(void);

/* Reads every byte, so that a sanitizer sees a run that goes on behind its memory. */
void fuzz_touch(struct bytes v);

#endif
