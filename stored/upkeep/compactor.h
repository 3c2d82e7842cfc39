/*
 * When and at which revision history is compacted automatically (etcd --auto-compaction-mode):
 *
 *   periodic  keep the changes of the last period: the current revision is noted ten times
 *             per period (or hour, if that is less), and the note of one period ago is compacted,
 *             for the first time after a period, then every period (or hour)
 *   revision  keep so many revisions, looked at every five minutes
 *
 * Every member notes revisions; only the leader compacts. The caller supplies the time.
 */
#ifndef CONCLAVE_STORED_UPKEEP_COMPACTOR_H
#define CONCLAVE_STORED_UPKEEP_COMPACTOR_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum compactor_mode { COMPACTOR_OFF, COMPACTOR_PERIODIC, COMPACTOR_REVISION };

struct compactor {
    enum compactor_mode mode;
    uint64_t period_ns;     /* periodic */
    int64_t keep_revisions; /* revision */
    int64_t *noted;         /* periodic: revisions, oldest first */
    size_t noted_count, noted_max;
    uint64_t wait_ns;       /* since the last success, until the next attempt */
    uint64_t last_ns;       /* of the last success, or the start */
    int64_t last_revision;  /* compacted at */
    int64_t asked_revision; /* an attempt whose result is not known yet; 0: none */
    uint64_t asked_ns;
};

/* retention: see conf_parse_retention; 0 or less: off. -EINVAL. */
int compactor_init(struct compactor *c, const char *mode, const char *retention, uint64_t now_ns);
void compactor_fini(struct compactor *c);
/* How often to call compactor_tick; 0: never. */
uint64_t compactor_interval_ns(const struct compactor *c);
/* Returns the revision to compact at, or 0. In periodic mode the first tick is due at once. The
 * two revisions are the keyspace's present ones; they show whether the last attempt succeeded. */
int64_t compactor_tick(struct compactor *c, uint64_t now_ns, int64_t revision,
                       int64_t compact_revision, bool is_leader);

#endif
