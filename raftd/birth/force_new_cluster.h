/*
 * Recovery after the loss of a quorum: makes this member the only one of its cluster.
 */
#ifndef CONCLAVE_RAFTD_BIRTH_FORCE_NEW_CLUSTER_H
#define CONCLAVE_RAFTD_BIRTH_FORCE_NEW_CLUSTER_H

#include <stdint.h>

struct proto_hello;
struct wal;

/* Commits the log, and behind it entries that take every other member out of the configuration.
 * `hello` is stored's. Blocks; returns 0 or a negative errno. */
int force_new_cluster_log(struct wal *wal, const struct proto_hello *hello, uint64_t member_id);

#endif
