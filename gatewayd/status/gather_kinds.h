/* The producer of each kind of report. */
#ifndef CONCLAVE_GATEWAYD_STATUS_GATHER_KINDS_H
#define CONCLAVE_GATEWAYD_STATUS_GATHER_KINDS_H

#include "gatewayd/backend/gather.h"

extern const gather_producer gather_producers[GATHER_KIND_COUNT];

#endif
