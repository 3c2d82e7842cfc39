/*
 * What stored does instead of its work while the keyspace is corrupt: it reports the finding to
 * raftd and receives a replacement. The keyspace is not opened and no gatewayd is admitted, so
 * nothing can be served from it.
 */
#ifndef CONCLAVE_STORED_STORED_REPAIR_H
#define CONCLAVE_STORED_STORED_REPAIR_H

#include <stdbool.h>

struct stored;

/* Reports a displaced member/db as corruption and returns true, if the directory above it is in
 * place and another voter can repair it. */
bool stored_repair_displaced(struct stored *s, const char *path);
/* Dials raftd. Returns 0 or a logged negative errno. */
int stored_repair_start(struct stored *s);
void stored_repair_turn(struct stored *s);

#endif
