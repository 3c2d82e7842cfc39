/*
 * The targets under clang's libFuzzer, which looks for input that reaches new code until it is stopped.
 * test_targets.py runs it. FUZZ_TARGET names the target, and FUZZ_SECONDS limits the CPU time, so that
 * a busy machine searches as far as an idle one.
 */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "tests/fuzz/fuzz_input.h"

static const struct fuzz_target *target;
static double seconds_max; /* 0: no limit */

int LLVMFuzzerInitialize(int *argc, char ***argv);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    const char *name = getenv("FUZZ_TARGET"), *seconds = getenv("FUZZ_SECONDS");

    fuzz_prepare();
    seconds_max = seconds != NULL ? strtod(seconds, NULL) : 0;
    target = fuzz_find(name != NULL ? name : "");
    if (target != NULL)
        return 0;
    fprintf(stderr, "FUZZ_TARGET names no target\n");
    exit(2);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    target->run(bytes_of(data, size));
    if (seconds_max > 0 && (double)clock() / CLOCKS_PER_SEC >= seconds_max) {
        fuzz_remove_dir();
        raise(SIGUSR1); /* libFuzzer then ends with status 0, and runs no exit handlers. */
    }
    return 0;
}
