/* Declares the two names of a function that the linker redirects (FUZZ_WRAPS in subdir.am). */
#ifndef CONCLAVE_TESTS_FUZZ_WRAP_H
#define CONCLAVE_TESTS_FUZZ_WRAP_H

#define FUZZ_WRAP(name) __typeof__(name) __real_##name, __wrap_##name

#endif
