/*
 * etcd's new files: a snapshot of the local member, restored by etcd's own tool.
 *
 * They are built in `returning.tmp` inside etcd's `member` and WAL directories, which may be links or
 * mount points and are never renamed. Nothing but those and the snapshot is ever deleted.
 */
#ifndef CONCLAVE_ADMIN_ADOPT_RETURN_DATA_H
#define CONCLAVE_ADMIN_ADOPT_RETURN_DATA_H

#include <stdint.h>

struct adoption;

struct return_data {
    uint64_t index; /* The snapshot's consistent index. */
    /* From return_digest and the peer URLs, so different states cannot form one cluster. */
    uint64_t cluster_id;
};

/* Checks etcd's directories, and the room for a snapshot of a keyspace of this size. */
int return_data_check(const struct adoption *a, uint64_t keyspace_bytes);
/* Checks that no directory of the way back is about to be full. */
int return_data_check_room(const struct adoption *a);
/* Restores the file `from`, or for "" a new snapshot. It refuses what this etcd cannot hold, by the
 * quota in a->way_back. The result is durable. */
int return_data_build(const struct adoption *a, const char *socket, const char *from,
                      struct return_data *ret);
int return_data_check_restored(const struct adoption *a);
void return_data_discard_restored(const struct adoption *a);
void return_data_discard(const struct adoption *a); /* The snapshot too. */

/* Each can be repeated after a crash, until the next has begun. `name` is a new subdirectory. */
int return_data_set_old_aside(const struct adoption *a, const char *name);
int return_data_install(const struct adoption *a);

#endif
