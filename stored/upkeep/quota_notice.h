/* What the operator is told about the quota and the alarms: log lines and the status line. */
#ifndef CONCLAVE_STORED_UPKEEP_QUOTA_NOTICE_H
#define CONCLAVE_STORED_UPKEEP_QUOTA_NOTICE_H

#include <stdbool.h>
#include <stdint.h>

struct quota_usage;
struct store_alarms;

/* All zero at first. */
struct quota_notice {
    bool is_high; /* the last line about the usage was the warning */
    uint64_t quiet_until_ms;
    bool has_nospace, has_corrupt, is_frozen;
};

enum quota_news { QUOTA_NEWS_NONE, QUOTA_NEWS_HIGH, QUOTA_NEWS_NORMAL };

/* Logs a warning above 80% of the quota, and its end below 70%. Returns what it logged. */
enum quota_news quota_notice_usage(struct quota_notice *n, const struct quota_usage *usage,
                                   uint64_t now_ms);
/* Returns the new status line, which is empty without alarms, or NULL if it has not changed. */
const char *quota_notice_alarms(struct quota_notice *n, const struct store_alarms *alarms);

#endif
