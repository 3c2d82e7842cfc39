/*
 * Criterion's header, with shorter assertions. Criterion expands each assertion to all the code that
 * reports a failure, and compiling that code takes a third of the time of a unit test's build. Here
 * one function reports all failures.
 */
#pragma once
#pragma GCC system_header
#include_next <criterion/criterion.h>

/* Frees `fallback`, which is reported if the format adds nothing to its first character. */
void unit_report_failure(const char *file, int line, char *fallback, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

/* The further arguments are a dummy, the number and arguments of the fallback, and the test's message. */
#undef cr_assert_impl
#define cr_assert_impl(Fail, Condition, ...)                                                       \
    do {                                                                                           \
        if (Condition) {                                                                           \
            cri_asserts_passed_incr();                                                             \
        } else {                                                                                   \
            unit_report_failure(__FILE__, __LINE__,                                                \
                                CR_TRANSLATE_DEF_MSG_(CR_VA_TAIL(__VA_ARGS__)),                    \
                                "x" CR_VA_TAIL(CR_VA_TAIL(CR_VA_TAIL(__VA_ARGS__))));              \
            Fail();                                                                                \
        }                                                                                          \
    } while (0)
