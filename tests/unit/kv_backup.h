/* From a keyspace to a snapshot file and back, for tests. */
#ifndef CONCLAVE_TESTS_KV_BACKUP_H
#define CONCLAVE_TESTS_KV_BACKUP_H

#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"
#include "stored/kv/snapshot/kv_import.h"

struct engine_mem;
struct harness;
struct snapshot_file;

struct buf backup_export(struct harness *h);
/* Into a fresh engine. 0, or what it was refused with. */
int backup_read(const struct snapshot_file *file, uint64_t bump, struct engine_mem *engine,
                struct kv_import_result *ret_result, char **ret_error);
/* The same into a new one, which is then opened as `to`. */
int backup_import(struct bytes file, uint64_t bump, struct harness *to,
                  struct kv_import_result *ret_result, char **ret_error);

#endif
