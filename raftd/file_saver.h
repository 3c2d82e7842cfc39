/*
 * Replaces a small file on a worker, so that a slow disk delays no heartbeat. One write is in
 * flight at a time, and only the newest of the contents that come meanwhile follows it. The first of
 * a series of failures is logged.
 */
#ifndef CONCLAVE_RAFTD_FILE_SAVER_H
#define CONCLAVE_RAFTD_FILE_SAVER_H

#include <stdbool.h>
#include "lib/util/bytes.h"

struct file_saver;
struct loop;

struct file_saver *file_saver_new(struct loop *loop, const char *dir, const char *name, bool sync);
/* A write in flight is completed, and contents that wait are dropped. */
void file_saver_free(struct file_saver *s);

/* Copies `contents`. */
void file_saver_write(struct file_saver *s, struct bytes contents);
/* Repeats the last write if it has failed. */
void file_saver_retry(struct file_saver *s);

#endif
