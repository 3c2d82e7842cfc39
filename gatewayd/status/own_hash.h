/*
 * Produces this member's report for /conclave/hashes. The argument is an i64 revision and the caller's
 * signed identity. The part is a u16 outcome and a HashKVResponse; that of every gatewayd but the
 * first is empty.
 */
#ifndef CONCLAVE_GATEWAYD_STATUS_OWN_HASH_H
#define CONCLAVE_GATEWAYD_STATUS_OWN_HASH_H

#include "gatewayd/backend/gather.h"

enum { OWN_HASH_MS_MAX = 50000 };

void own_hash_produce(struct gatewayd *gw, const struct gather_job *job, struct bytes argument);
void own_hash_abandon(struct gatewayd *gw); /* cancels those in flight */

#endif
