/* Lets malloc grow the heap in large steps, and advises each step before most of it is touched. */
#include "stored/kv/index/huge_pages.h"

#include <malloc.h>
#include <stdatomic.h>
#include <stdint.h>
#include <sys/mman.h>
#include <unistd.h>

enum {
    PAGE_BYTES = 2 << 20,
    STEP_BYTES = 64 << 20, /* Unused, it takes no memory. */
};

static _Atomic uintptr_t advised_end; /* of the heap; 0: not enabled */

void huge_pages_enable(void)
{
    if (advised_end != 0)
        return;
    mallopt(M_TOP_PAD, STEP_BYTES);
    advised_end = (uintptr_t)sbrk(0);
}

void huge_pages_follow(void)
{
    uintptr_t from = advised_end, end;

    if (from == 0 || (end = (uintptr_t)sbrk(0)) == from)
        return;
    advised_end = end;
    from -= from % PAGE_BYTES;
    if (end > from)
        (void)madvise((void *)from, end - from, MADV_HUGEPAGE);
}
