/*
 * Produces this member's report for /conclave/status. Queries that arrive together share one
 * production. A part has two strings of lib/wire: the view, and lines of /metrics. Only the first
 * gatewayd of a member asks the daemons; the others send just their own descriptor counts.
 */
#ifndef CONCLAVE_GATEWAYD_STATUS_OWN_BRIEF_H
#define CONCLAVE_GATEWAYD_STATUS_OWN_BRIEF_H

#include "gatewayd/backend/gather.h"

struct own_brief;

struct own_brief *own_brief_new(struct gatewayd *gw);
void own_brief_free(struct own_brief *o);
void own_brief_produce(struct gatewayd *gw, const struct gather_job *job, struct bytes argument);

#endif
