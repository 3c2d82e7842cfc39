/*
 * The cluster version says which kinds of entry and which formats a cluster may use.
 *
 * Each member announces the highest version that it supports. When all members support a higher
 * one, the leader commits it (raftd/upkeep/publisher.c). It never falls. From then on the members
 * refuse peers that support less, and their directories have that format (lib/datadir/format.h).
 *
 * So a release adds a behavior as a new kind of entry, which is refused until the version has risen.
 * The kinds that exist keep their results, because logs are replayed.
 */
#ifndef CONCLAVE_PROTO_CLUSTER_VERSION_H
#define CONCLAVE_PROTO_CLUSTER_VERSION_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/proto/entry.h"

enum {
    CLUSTER_VERSION_MIN = 4, /* of release 0.4.0, and of a cluster that has committed none */
    CLUSTER_VERSION_MAX = 5,
};

/* The version that a member must support to apply this payload. */
static inline unsigned int cluster_version_needed(struct bytes payload)
{
#define KINDS(first, last) ((UINT64_C(2) << (last)) - (UINT64_C(1) << (first)))
    /* This list is closed, so that a new kind waits without anybody thinking of it. */
    const uint64_t of_version_4 =
        KINDS(0, 11) | KINDS(20, 22) | KINDS(30, 42) | KINDS(50, 51) | KINDS(55, 59);
#undef KINDS
    unsigned int kind = proto_payload_kind(payload);

    return kind > PROTO_KIND_MAX || (of_version_4 >> kind & 1) != 0 ? 4 : 5;
}

/* Whether a cluster of this version may append the payload. A recovery waits for nobody, because
 * members may be lost for good. It raises the version instead. */
static inline bool cluster_version_admits(unsigned int version, struct bytes payload)
{
    return cluster_version_needed(payload) <= version ||
           proto_payload_kind(payload) == PROTO_KIND_CLUSTER_VERSION ||
           proto_payload_kind(payload) == PROTO_KIND_RECOVERY;
}

#endif
