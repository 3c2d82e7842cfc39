/*
 * A restore and a first start, in memory: the same code checks a snapshot file as would restore it.
 * Values are checked and then left out, so this takes memory for the keys and versions alone.
 */
#ifndef CONCLAVE_STORED_KV_REHEARSAL_H
#define CONCLAVE_STORED_KV_REHEARSAL_H

#include <stdbool.h>
#include <stdint.h>

#include "lib/util/bytes.h"

struct kv_import_result;
struct kv_rehearsal;
struct snapshot_file;

/* The file is borrowed until kv_rehearsal_finish. It may be corrupt, but the result counts only if
 * it passes bbolt_check. */
struct kv_rehearsal *kv_rehearsal_new(const struct snapshot_file *file);
/* Optional: imports the next versions, whose keys and values have so many bytes in the file. This
 * lets a caller that walks the file too have each part read while it is in memory. */
void kv_rehearsal_advance(struct kv_rehearsal *r, size_t bytes);
/* Does the rest. Returns 0, or -EBADMSG with *ret_error (free()). */
int kv_rehearsal_finish(struct kv_rehearsal *r, char **ret_error);
void kv_rehearsal_free(struct kv_rehearsal *r);

/* These need a rehearsal that has succeeded. */
const struct kv_import_result *kv_rehearsal_result(const struct kv_rehearsal *r);
/* The mod_revision that the key has after the restore; 0 if it does not exist. */
int64_t kv_rehearsal_mod_revision(const struct kv_rehearsal *r, struct bytes key);
/* Visits the newest version of each key that exists after the restore. */
void kv_rehearsal_each_live(const struct kv_rehearsal *r,
                            void (*visit)(void *user, int64_t main, uint32_t sub), void *user);

#endif
