/*
 * When and at which revision history is compacted automatically (etcd --auto-compaction-mode):
 *
 *   periodic  keep the changes of the last period: checked ten times per period (or hour, if that
 *             is less) until there is older history, then compacted every period (or hour)
 *   revision  keep so many revisions, looked at every five minutes
 *
 * Only the leader compacts. The caller supplies the time.
 */
#ifndef CONCLAVE_STORED_UPKEEP_COMPACTOR_H
#define CONCLAVE_STORED_UPKEEP_COMPACTOR_H

#include <stdbool.h>
#include <stdint.h>

enum compactor_mode { COMPACTOR_OFF, COMPACTOR_PERIODIC, COMPACTOR_REVISION };

struct compactor {
    enum compactor_mode mode;
    uint64_t period_ns;     /* periodic */
    int64_t keep_revisions; /* revision */
    uint64_t next_ns;       /* periodic: no attempt before then */
    int64_t last_revision;  /* compacted at */
    int64_t asked_revision; /* an attempt whose result is not known yet; 0: none */
    uint64_t asked_ns;
};

/* retention: see conf_parse_retention; 0 or less: off. -EINVAL. */
int compactor_init(struct compactor *c, const char *mode, const char *retention);
/* How often to call compactor_tick; 0: never. */
uint64_t compactor_interval_ns(const struct compactor *c);
/* Returns the revision to compact at, or 0. `revision` is the present one, or in periodic mode the
 * newest that is a period old, or 0. `compact_revision` shows whether the last attempt succeeded. */
int64_t compactor_tick(struct compactor *c, uint64_t now_ns, int64_t revision,
                       int64_t compact_revision, bool is_leader);

#endif
