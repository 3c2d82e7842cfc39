/*
 * The off-host mark: the replicated fact that a cluster expects off-host backups. It outlives every
 * host that has their settings, and snapshot files carry it.
 *
 * It is a row of the alarm table, and a request is a DEACTIVATE of its type, with a number in the
 * field memberID. Members that were restored separately may differ in the mark, which no hash
 * covers, until stored/upkeep/offsite_mark.h repeats it.
 *
 * An odd mark is "on". Of two marks the higher is the later, so a repetition undoes no decision.
 */
#ifndef CONCLAVE_PROTO_OFFSITE_MARK_H
#define CONCLAVE_PROTO_OFFSITE_MARK_H

#include "lib/proto/freeze.h"

enum { OFFSITE_MARK_ROW = FREEZE_OBSTACLE, OFFSITE_MARK_ACTION = 2 };

enum {
    OFFSITE_MARK_NONE,
    OFFSITE_MARK_INFERRED, /* from a restore, or from backups that run */
    /* Only in requests. The mark becomes this number plus twice the entry's index. */
    OFFSITE_MARK_SWITCH_OFF,
    OFFSITE_MARK_SWITCH_ON,
};

#endif
