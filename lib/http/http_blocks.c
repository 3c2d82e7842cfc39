/*
 * Small blocks of memory, kept for the next one who wants that size. These are pieces of bodies,
 * most of which malloc would have to split and merge: thousands are in use at once. The last one
 * given is taken first: the processor still has it in its cache.
 */
#include "lib/http/http_internal.h"

#include <malloc.h>
#include <sanitizer/asan_interface.h> /* macros that are empty in other builds */
#include <stdlib.h>
#include "lib/util/xmalloc.h"

enum {
    STEP_BYTES = 16, /* sizes are multiples of it, as malloc's are */
    KEPT_BYTES_MAX = 1 << 20,
};

struct http_block {
    struct http_block *next;
};

void *http_blocks_take(struct http_blocks *b, size_t size)
{
    size_t steps = MAX((size + STEP_BYTES - 1) / STEP_BYTES, (size_t)1);
    struct http_block *block;

    if (steps >= HTTP_BLOCK_SIZES || b->free[steps] == NULL)
        return xmalloc(steps * STEP_BYTES);
    block = b->free[steps];
    b->free[steps] = block->next;
    b->kept_bytes -= steps * STEP_BYTES;
    ASAN_UNPOISON_MEMORY_REGION(block, steps * STEP_BYTES);
    return block;
}

void http_blocks_give(struct http_blocks *b, void *ptr)
{
    size_t steps = ptr != NULL ? malloc_usable_size(ptr) / STEP_BYTES : 0;
    struct http_block *block = ptr;

    if (steps == 0 || steps >= HTTP_BLOCK_SIZES || b->kept_bytes >= KEPT_BYTES_MAX) {
        free(ptr);
        return;
    }
    block->next = b->free[steps];
    b->free[steps] = block;
    b->kept_bytes += steps * STEP_BYTES;
    ASAN_POISON_MEMORY_REGION(block + 1, steps * STEP_BYTES - sizeof(*block));
}

void http_blocks_fini(struct http_blocks *b)
{
    for (size_t i = 0; i < HTTP_BLOCK_SIZES; i++)
        while (b->free[i] != NULL) {
            struct http_block *block = b->free[i];

            b->free[i] = block->next;
            free(block);
        }
    b->kept_bytes = 0;
}
