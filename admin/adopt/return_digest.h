/*
 * Names the state in a snapshot, without the parts in which healthy members can differ:
 * - password hashes, which etcd 3.4 salts on each member;
 * - the order of a role's permissions;
 * - deletions at the compact revision, which only some releases of etcd keep;
 * - the TTL of a lease, which each etcd member raises to its own minimum;
 * - removed members, the members' attributes, alarms and the cluster version.
 */
#ifndef CONCLAVE_ADMIN_ADOPT_RETURN_DIGEST_H
#define CONCLAVE_ADMIN_ADOPT_RETURN_DIGEST_H

#include <stdint.h>
#include "lib/util/hash/sha256.h"

struct snapshot_file;

/* 0, or a negative errno if a bucket is missing or corrupt. Reports nothing. */
int return_digest(const struct snapshot_file *f, uint8_t ret[SHA256_BYTES]);

#endif
