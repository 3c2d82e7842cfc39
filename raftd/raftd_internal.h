/*
 * The functions of raftd_objects.c that raftd.c calls.
 */
#ifndef CONCLAVE_RAFTD_RAFTD_INTERNAL_H
#define CONCLAVE_RAFTD_RAFTD_INTERNAL_H

#include "raftd/raftd.h"

void raftd_on_born(void *user);
void raftd_make_objects(struct raftd *r);
void raftd_free_objects(struct raftd *r);

#endif
