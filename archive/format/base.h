/* A full backup as a plain snapshot file. */
#ifndef CONCLAVE_ARCHIVE_FORMAT_BASE_H
#define CONCLAVE_ARCHIVE_FORMAT_BASE_H

#include "lib/bbolt/snapshot_file.h"
#include "lib/stream/source.h"

struct base {
    struct snapshot_file file;
    struct bbolt_bucket keys;
    int64_t revision, compact_revision, auth_revision;
    int64_t raft_index, raft_term; /* of the last entry that it reflects */
    uint32_t tail;                 /* the fingerprint of `revision`; 0 if that has no event */
    bool auth_enabled;
};

/* Verifies the SHA-256 and the structure. Borrows the content. Returns 0, or -1 and IO_CORRUPT. */
int base_open(struct bytes content, struct base *ret, struct io_error *e);

enum { UNVERSIONED_UNKNOWN, UNVERSIONED_NONE };
/* A digest of what makes no revision: users, roles and the v2 store; or one of the values above. It is
 * stored in the clear, so it is unknown for a secret v2 store, whose values could be guessed from it. */
uint64_t base_unversioned_digest(const struct base *b, bool is_secret);

#endif
