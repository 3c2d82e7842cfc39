/*
 * A search for secrets in the process's own memory. A secret is a mark that the test knows only masked,
 * so that the test's own copy is not found.
 */
#ifndef CONCLAVE_TESTS_MEMORY_SEARCH_H
#define CONCLAVE_TESTS_MEMORY_SEARCH_H

#include <criterion/criterion.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
#include "lib/util/macros.h"

#ifdef __SANITIZE_THREAD__
enum { SHADOWED = true }; /* its shadow memory takes too long to search */
#else
enum { SHADOWED = false };
#endif

enum { MARK_BYTES = 32, MARK_KEY = 0x5a };

/* Is the mark anywhere in memory that may be written? It is known only masked. */
static inline bool memory_has(const uint8_t masked[MARK_BYTES])
{
    FILE *maps = fopen("/proc/self/maps", "re");
    int mem = open("/proc/self/mem", O_RDONLY | O_CLOEXEC);
    static uint8_t window[1 << 20];
    char line[512];
    bool found = false;

    cr_assert(maps != NULL && mem >= 0);
    while (!found && fgets(line, sizeof(line), maps) != NULL) {
        uintptr_t from, to;
        char mode[8];

        cr_assert_eq(sscanf(line, "%lx-%lx %7s", &from, &to, mode), 3);
        if (mode[0] != 'r' || mode[1] != 'w' || to - from > (uintptr_t)64 << 20)
            continue;
        for (; from < to && !found; from += sizeof(window) - MARK_BYTES) {
            ssize_t n = pread(mem, window, MIN(sizeof(window), to - from), (off_t)from);

            for (ssize_t i = 0; i + MARK_BYTES <= n && !found; i++) {
                const uint8_t *next = memchr(window + i, masked[0] ^ MARK_KEY, (size_t)(n - i));
                size_t same = 0;

                if (next == NULL || (i = next - window) + MARK_BYTES > n)
                    break;
                while (same < MARK_BYTES && (window[i + (ssize_t)same] ^ MARK_KEY) == masked[same])
                    same++;
                found = same == MARK_BYTES;
            }
            memset(window, 0, sizeof(window));
        }
    }
    close(mem);
    fclose(maps);
    return found;
}

/* Made one by one, because a compiler that makes them at once may keep them on the stack. */
static inline void put_mark(uint8_t *to, const uint8_t masked[MARK_BYTES])
{
    static const volatile uint8_t key = MARK_KEY;

    for (size_t i = 0; i < MARK_BYTES; i++)
        to[i] = masked[i] ^ key;
}

#endif
