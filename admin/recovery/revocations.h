/*
 * The revocations that a rescue or restore must not lose, even if it is interrupted.
 *
 * A member has some only from its peers. A restore moves their file aside, and after a rescue only the
 * trust directory passes them on to other hosts. Others exist only in --expel, which a repeated command
 * may lack. Those are noted, but not revoked yet, because the rescue may still be given up.
 */
#ifndef CONCLAVE_ADMIN_RECOVERY_REVOCATIONS_H
#define CONCLAVE_ADMIN_RECOVERY_REVOCATIONS_H

#include <jansson.h>

struct managed;

/* The comma list `expel` with the standbys that an interrupted command has noted, of which it warns;
 * free(). */
char *revocations_recall(const struct managed *m, const char *expel);

/* These report a failure with admin_fail. Call the first before the data is moved or forced. */
int revocations_save(const struct managed *m, const char *expel);
/* managed_take_over, after which the note is no longer needed. */
int revocations_apply(struct managed *m, const char *expel, json_t *result);

#endif
