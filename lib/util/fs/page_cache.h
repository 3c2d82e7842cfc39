/*
 * What the page cache shows after a failed writeback. Linux keeps the pages and takes them for
 * clean: reads go on to show what the device never got, and the next sync succeeds without writing
 * it. The process that saw the sync fail ends; the next one must not believe the cache, or it builds
 * on what the next power failure takes back.
 */
#ifndef CONCLAVE_UTIL_PAGE_CACHE_H
#define CONCLAVE_UTIL_PAGE_CACHE_H

#include <stdbool.h>

/* What is read from here on is what the device has. Pages that still wait to be written are written
 * first; should that fail, the reader finds what is there. May block. */
void page_cache_drop(int fd);
/* The same for those files of a directory, if there is one. */
void page_cache_drop_files(const char *dir, bool (*is_meant)(const char *name));

#endif
