/*
 * What a restore learns from the data that it replaces: how far the revisions got, which sessions may
 * still think that they hold a lock, and who had access.
 */
#ifndef CONCLAVE_RESTORE_FORMER_H
#define CONCLAVE_RESTORE_FORMER_H

#include "lib/proto/recovery.h"
#include "stored/auth_store/auth_store.h"

struct kv;

struct former {
    struct proto_recovery known;
    struct auth_store auth;
    bool bars_v2_readers, bars_v2_writers; /* anonymous ones, by the rules of the v2 API */
};

/* Returns false, with *ret as for an empty cluster, if there is data that cannot be read. It works on a
 * copy in `scratch`, which it removes. It forks, so the caller must have no threads yet. */
bool former_read(const char *data_dir, const char *wal_dir, const char *scratch,
                 struct former *ret);
void former_fini(struct former *f);

/* Says what access `restored` would give that the former cluster did not; free(). NULL: none. */
char *former_find_revoked(const struct former *f, struct kv *restored);

#endif
