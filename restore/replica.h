/*
 * A keyspace on disk that entries are applied to without a stored, with a checkpoint recent enough
 * for stored to start quickly. Functions that return int give 0, or a negative errno with
 * *ret_error (free()).
 */
#ifndef CONCLAVE_RESTORE_REPLICA_H
#define CONCLAVE_RESTORE_REPLICA_H

#include <stdbool.h>
#include <stdint.h>

struct kv;
struct loop;
struct proto_entry;
struct replica;

/* `db` is LevelDB's directory. */
int replica_open(struct loop *loop, const char *db, struct replica **ret, char **ret_error);
/* Makes all of it durable and releases the files, but leaves the memory to the end of the process:
 * freeing a large index takes long. */
void replica_close(struct replica *r);
void replica_free(struct replica *r); /* accepts NULL */

struct kv *replica_kv(const struct replica *r);
uint64_t replica_disk_bytes(const struct replica *r);

/* Hands over the last batch. The keyspace may then be spoiled, if only replica_close follows. */
void replica_stop(struct replica *r);

/* Returns the entry's outcome, or fails. Entries form one batch until it is large, or until
 * replica_work or replica_stop. */
int replica_apply(struct replica *r, const struct proto_entry *entry, char **ret_error);
/* Compacts and writes checkpoints until about deadline_ns. Returns 1 if there is more to do. */
int replica_work(struct replica *r, uint64_t deadline_ns, char **ret_error);
/* Whether a start would have little to replay. */
bool replica_starts_quickly(const struct replica *r);

#endif
