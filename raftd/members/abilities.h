/*
 * Keeps entries away from members of releases that cannot apply them (README.md, "Entries that
 * earlier releases cannot apply"). An ability is a PEER_HEADER_KNOWS_* flag.
 */
#ifndef CONCLAVE_RAFTD_REQUESTS_ABILITIES_H
#define CONCLAVE_RAFTD_REQUESTS_ABILITIES_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct peers;
struct raft_msg;
struct raftd_self;

/* The ability that applying this payload takes, or 0 if all releases have it. */
uint32_t abilities_needed(struct bytes payload);
/* If the message must not be sent, this also ends the connections to all members that lack as much. */
bool abilities_may_send(struct peers *peers, const struct raft_msg *m);
/* Makes releases without this ability refuse the data directory, if the ability has a format. It
 * blocks the first time, and a failure ends the process. */
void abilities_raise_format(const struct raftd_self *self, uint32_t ability);

#endif
