/* Durations on the command line that may be days long. */
#ifndef CONCLAVE_ADMIN_DURATION_H
#define CONCLAVE_ADMIN_DURATION_H

#include <stdint.h>

/* Reads "90d", "1d12h" or "30s" as whole seconds. Returns 0, or -1 without a report. */
int admin_parse_seconds(const char *text, int64_t *ret);

#endif
