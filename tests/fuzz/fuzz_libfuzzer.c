/*
 * The targets under clang's libFuzzer, which looks for input that reaches new code until it is stopped.
 * test_targets.py runs it. FUZZ_TARGET names the target, and FUZZ_SECONDS limits the CPU time, so that
 * a busy machine searches as far as an idle one.
 */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/times.h>
#include <unistd.h>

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

/* After each run that keeps memory, as for a cache, a child process looks for leaks. */
static double cpu_seconds(void)
{
    struct tms t;

    times(&t);
    return (double)(t.tms_utime + t.tms_stime + t.tms_cutime + t.tms_cstime) /
           (double)sysconf(_SC_CLK_TCK);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    target->run(bytes_of(data, size));
    if (seconds_max > 0 && cpu_seconds() >= seconds_max) {
        fuzz_remove_dir();
        raise(SIGUSR1); /* libFuzzer then ends with status 0, and runs no exit handlers. */
    }
    return 0;
}
