/*
 * Allocation that aborts on failure, for small bounded sizes (an untested out-of-memory
 * branch is worse than a restart). A size that a peer, client or file chose is checked against a
 * named limit first. Everything here is freed with free().
 */
#ifndef CONCLAVE_UTIL_XMALLOC_H
#define CONCLAVE_UTIL_XMALLOC_H

#include <stddef.h>
#include "lib/util/macros.h"

void *xmalloc(size_t size) __attribute__((malloc, returns_nonnull));
void *xcalloc(size_t count, size_t size) __attribute__((malloc, returns_nonnull));
void *xrealloc(void *ptr, size_t size) __attribute__((returns_nonnull));
void *xreallocarray(void *ptr, size_t count, size_t size) __attribute__((returns_nonnull));
void *xmemdup(const void *data, size_t len) __attribute__((malloc, returns_nonnull));
char *xstrdup(const char *s) __attribute__((malloc, returns_nonnull));
char *xstrndup(const char *s, size_t len) __attribute__((malloc, returns_nonnull));
char *xasprintf(const char *fmt, ...) PRINTF_LIKE(1, 2) __attribute__((malloc, returns_nonnull));

/* Process-wide: large buffers (messages, batches) are used again instead of being mapped anew each
 * time, and all threads share one heap. */
void xmalloc_tune(void);

/* for CLEANUP(freep) */
void freep(void *ptr_to_ptr);
/* for CLEANUP(closep) on an int descriptor; ignores negative values */
void closep(const int *fd);

#endif
