/* The settings that all members should share, as metrics. `conclave doctor` compares them. */
#ifndef CONCLAVE_METRICS_SETTING_INFO_H
#define CONCLAVE_METRICS_SETTING_INFO_H

#include "lib/metrics/metrics.h"
#include "lib/util/macros.h"

static inline void setting_info_family(struct buf *b, const char *family)
{
    metrics_family(
        b, family, "gauge",
        "Always 1. The labels are the name and value of a setting that should be the same on all members.");
}

/* The value is formatted as the flag takes it. */
void setting_info(struct buf *b, const char *family, const char *name, const char *fmt, ...)
    PRINTF_LIKE(4, 5);

#endif
