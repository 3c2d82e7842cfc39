/* The settings that all members should share, as metrics. `conclave doctor` compares them, and
 * `conclave join` copies them. */
#ifndef CONCLAVE_METRICS_SETTING_INFO_H
#define CONCLAVE_METRICS_SETTING_INFO_H

#include <string.h>
#include "lib/metrics/metrics.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

/* Not a flag: the fingerprint of the key that auth-token names (lib/auth/auth_jwt.h). */
#define SETTING_INFO_JWT_KEY "jwt-key"

static inline void setting_info_family(struct buf *b, const char *family)
{
    metrics_family(
        b, family, "gauge",
        "Always 1. The labels are the name and value of a setting that should be the same on all members.");
}

/* The value is formatted as the flag takes it. */
void setting_info(struct buf *b, const char *family, const char *name, const char *fmt, ...)
    PRINTF_LIKE(4, 5);

/* The value in a member's /metrics; NULL: the member does not show it. free() */
static inline char *setting_info_find(const char *metrics, const char *name)
{
    CLEANUP(freep) char *start = xasprintf("_setting_info{name=\"%s\",value=\"", name);
    const char *at = strstr(metrics, start);

    return at != NULL ? xstrndup(at + strlen(start), strcspn(at + strlen(start), "\"\n")) : NULL;
}

#endif
