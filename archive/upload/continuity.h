/*
 * Makes sure that a member continues its timeline before it writes there. A disk that was rolled back
 * or cloned has the same IDs and WAL, so only the fingerprint and the provenance of the timeline's last
 * revision tell. If the member has compacted that, a fence keeps its backups from displacing the
 * earlier ones. Without an archive, that revision is as old as the last backup, so a witness names a
 * recent one.
 *
 * Users and v2 keys make no revision. Unless a provenance or a revision after the newest
 * backup vouches for them, they have to equal the backup's, or a fence is written too.
 */
#ifndef CONCLAVE_ARCHIVE_UPLOAD_CONTINUITY_H
#define CONCLAVE_ARCHIVE_UPLOAD_CONTINUITY_H

#include "archive/site/site.h"

/* Returns 0 if the member may write, or -1; s->continuity.is_broken then says whether it never may.
 * It costs nothing until the member restarts, the leader changes, or the timeline has a new backup or a
 * head of other processes.
 * Runs the loop. */
int continuity_ensure(struct site *s, struct io_error *e);
/* The same before continuing a head that another process may have written. A member that has shown a
 * later backup passes, even if the head's provenance or time speaks against it: *ret_is_suspect. */
int continuity_ensure_head(struct site *s, bool *ret_is_suspect, struct io_error *e);
/* The same before a backup. If the archive is stuck, the head may lag the segments, so it lists them. */
int continuity_ensure_backup(struct site *s, struct io_error *e);
/* For a write that is not worth a fence: 1 if the member may write, 0 if not or unknown, or -1. */
int continuity_test(struct site *s, struct io_error *e);
/* For a member without an archive: compares while that is still possible, and then renews the
 * witness. Returns 0 or -1. Runs the loop, and may observe the member again. */
int continuity_step(struct site *s, struct io_error *e);
/* Whether that provenance is known, and does not vouch for the observed member. */
bool continuity_is_foreign(const struct site *s, const struct provenance *p);
/* The member that was last ensured has made this backup. */
void continuity_note_backup(struct site *s, const struct backup *b);

#endif
