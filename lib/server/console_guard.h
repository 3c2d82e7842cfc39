/* The rules that a request below /console/ passes in place of the setting cors. */
#ifndef CONCLAVE_CONSOLE_GUARD_H
#define CONCLAVE_CONSOLE_GUARD_H

#include "lib/server/request.h"

/* Returns false after it has responded with a refusal. */
bool console_guard_admits(struct server_request *r);

#endif
