/*
 * Whether the timelines of a location are one cluster's, each after the other. Only then may a
 * command choose among them. A `name` is the value of --timeline, or NULL.
 */
#ifndef CONCLAVE_ARCHIVE_READER_LINEAGE_H
#define CONCLAVE_ARCHIVE_READER_LINEAGE_H

#include "archive/reader/reader.h"
#include "lib/cli/moment.h"

/* Whether the operator may mean that timeline. One without a backup counts until it is pruned. */
bool lineage_counts(const struct reader *r, const struct timeline *t, const char *name);

/* Appends a line with the flag that chooses a timeline. */
void lineage_put_choice(struct buf *choices, const struct timeline *t);

/* Fails if another timeline that counts may be of another cluster. Call heritage_identify first. */
enum status lineage_refuse_competitors(const struct reader *r, const struct moment *to,
                                       const char *name, const struct timeline *chosen,
                                       struct io_error *e);

/* Whether a wipe or a rollback lies between an earlier timeline and the chosen one. */
bool lineage_has_accident(const struct reader *r, const char *name, const struct timeline *chosen);

/* Says on stderr if the operator may want another timeline than the chosen one. */
void lineage_warn(const struct reader *r, const struct moment *to, const char *name,
                  const struct timeline *chosen, uint64_t period_ms);

#endif
