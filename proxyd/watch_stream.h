/*
 * A client's Watch stream, which ends here: its watches are shared with those of others (watch_groups.h).
 */
#ifndef CONCLAVE_PROXYD_WATCH_STREAM_H
#define CONCLAVE_PROXYD_WATCH_STREAM_H

#include "proxyd/local_call.h"

extern const struct local_service watch_service;

#endif
