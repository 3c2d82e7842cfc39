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

/* The file has passed bbolt_check. Returns 0, or -EBADMSG with *ret_error (free()). */
int kv_rehearsal_new(const struct snapshot_file *file, struct kv_rehearsal **ret, char **ret_error);
void kv_rehearsal_free(struct kv_rehearsal *r);

const struct kv_import_result *kv_rehearsal_result(const struct kv_rehearsal *r);
/* The mod_revision that the key has after the restore; 0 if it does not exist. */
int64_t kv_rehearsal_mod_revision(const struct kv_rehearsal *r, struct bytes key);

#endif
