/*
 * Keeps each user's added_revision across restarts of stored and snapshots. gatewayd resumes its
 * watches after both, and those of a deleted user must not pass to a new user of the same name.
 *
 * The auth table has no room for it, because its stored format is fixed. It is a file in the run
 * directory instead, which lasts as long as any gatewayd. A user that the file does not vouch for
 * counts as just added, so a lost or outdated file can only end more watches. Both functions block.
 */
#ifndef CONCLAVE_STORED_STATE_USER_AGES_H
#define CONCLAVE_STORED_STATE_USER_AGES_H

#include "lib/util/bytes.h"

struct auth_store;

/* What the writer knows of the file. It is zeroed at first, and when the table is replaced. */
struct user_ages {
    uint64_t revision; /* of auth; 0: unknown */
    size_t room_bytes; /* So much may be appended before the file is rewritten. */
};

/* Call this after each change of auth. No user but `name` has been added, deleted or given a password
 * by the last revision; an empty one promises nothing, and costs a rewrite. Logs a failure. */
void user_ages_save(struct user_ages *ages, const struct auth_store *a, const char *run_dir,
                    struct bytes name);
/* Sets the added_revision of all users of a table that was just loaded. */
void user_ages_load(const struct auth_store *a, const char *run_dir);

#endif
