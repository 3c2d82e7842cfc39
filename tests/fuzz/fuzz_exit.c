/* See fuzz_exit.h. A child process would hide its coverage from libFuzzer, so the linker redirects
 * ctl_die and the allocator to this file (--wrap in subdir.am). */
#include "tests/fuzz/fuzz_exit.h"

#include <jansson.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "ctl/ctl.h"
#include "lib/util/containers/hmap.h"
#include "tests/fuzz/fuzz_wrap.h"

FUZZ_WRAP(malloc);
FUZZ_WRAP(calloc);
FUZZ_WRAP(realloc);
FUZZ_WRAP(xasprintf);
FUZZ_WRAP(free);
FUZZ_WRAP(fopen);
FUZZ_WRAP(fclose);
NORETURN void __wrap_ctl_exit(int code);
NORETURN void __wrap_ctl_die(enum ctl_exit code, const char *format, ...) PRINTF_LIKE(2, 3);

static _Thread_local bool is_tracking;
static struct hmap blocks;
static FILE *file; /* A parser has at most one open. */
static jmp_buf way_out;

static void *track(void *block, bool is_allocated)
{
    if (!is_tracking || block == NULL)
        return block;
    is_tracking = false; /* The map allocates too. */
    if (is_allocated)
        hmap_put(&blocks, (uintptr_t)block, block);
    else
        hmap_remove(&blocks, (uintptr_t)block);
    is_tracking = true;
    return block;
}

void *__wrap_malloc(size_t size)
{
    return track(__real_malloc(size), true);
}

void *__wrap_calloc(size_t count, size_t size)
{
    return track(__real_calloc(count, size), true);
}

void *__wrap_realloc(void *block, size_t size)
{
    return track(__real_realloc(track(block, false), size), true);
}

/* The linker cannot redirect the C library's own calls of malloc. */
PRINTF_LIKE(1, 2) char *__wrap_xasprintf(const char *format, ...)
{
    va_list args;
    char *text;
    int len;

    va_start(args, format);
    len = vasprintf(&text, format, args);
    va_end(args);
    if (len < 0)
        PANIC("out of memory");
    return track(text, true);
}

void __wrap_free(void *block)
{
    __real_free(track(block, false));
}

struct bytes *fuzz_opened_files;

static FILE *open_piece(void)
{
    struct bytes piece = fuzz_take_until(fuzz_opened_files, FUZZ_NEXT);

    return piece.len > 0 ? fmemopen((void *)(uintptr_t)piece.data, piece.len, "r") : NULL;
}

FILE *__wrap_fopen(const char *path, const char *mode)
{
    FILE *opened = fuzz_opened_files != NULL ? open_piece() : __real_fopen(path, mode);

    if (is_tracking)
        file = opened;
    return opened;
}

int __wrap_fclose(FILE *closed)
{
    if (is_tracking && closed == file)
        file = NULL;
    return __real_fclose(closed);
}

void __wrap_ctl_die(enum ctl_exit code, const char *format, ...)
{
    char message[1024];
    va_list args;

    va_start(args, format);
    vsnprintf(message, sizeof(message), format, args);
    va_end(args);
    if (!is_tracking)
        PANIC("unexpected exit: %s", message);
    if (file != NULL)
        fclose(file);
    longjmp(way_out, 1);
}

void __wrap_ctl_exit(int code)
{
    __wrap_ctl_die(CTL_EXIT_ERROR, "status %d", code);
}

static void free_blocks(void)
{
    uint64_t address;
    void *block;

    is_tracking = false;
    file = NULL;
    for (size_t at = 0; hmap_next(&blocks, &at, &address, &block);)
        free(block);
    hmap_fini(&blocks);
}

bool fuzz_survives(fuzz_part *parse, struct bytes input)
{
    json_set_alloc_funcs(__wrap_malloc, __wrap_free);
    is_tracking = true;
    if (setjmp(way_out) != 0) {
        free_blocks();
        return false;
    }
    parse(input);
    free_blocks();
    return true;
}

/* The descriptors stay as they are, for the sanitizers' reports. */
void fuzz_survives_quietly(fuzz_part *parse, struct bytes input)
{
    FILE *out = stdout, *err = stderr, *nowhere = fopen("/dev/null", "we");

    stdout = stderr = nowhere;
    fuzz_survives(parse, input);
    stdout = out;
    stderr = err;
    fclose(nowhere);
}
