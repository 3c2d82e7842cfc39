/*
 * The functions of raftd_objects.c that raftd.c calls.
 */
#ifndef CONCLAVE_RAFTD_RAFTD_INTERNAL_H
#define CONCLAVE_RAFTD_RAFTD_INTERNAL_H

#include "raftd/raftd.h"

void raftd_on_born(void *user);
void raftd_make_links(struct raftd *r);
void raftd_make_members(struct raftd *r);
void raftd_make_states(struct raftd *r);
void raftd_make_keyspace(struct raftd *r);
void raftd_make_proposer(struct raftd *r);
void raftd_make_requests(struct raftd *r);
void raftd_make_replication(struct raftd *r);
void raftd_make_repair(struct raftd *r);
void raftd_make_upkeep(struct raftd *r);
void raftd_free_objects(struct raftd *r);

#endif
