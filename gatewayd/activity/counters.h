/*
 * What this gatewayd has served in the last seconds, by client, user and key prefix.
 *
 * The counters exist only while somebody asks: gw->activity is NULL until a report is requested, and
 * again a minute after the last one. So they cost neither time nor memory while nobody is looking.
 */
#ifndef CONCLAVE_GATEWAYD_ACTIVITY_COUNTERS_H
#define CONCLAVE_GATEWAYD_ACTIVITY_COUNTERS_H

#include "lib/util/containers/heavy_hitters.h"

struct activity;
struct buf;
struct gatewayd;
struct gather_job;

/* These orders are part of the report, which other releases read. */
enum activity_column { ACTIVITY_REQUESTS, ACTIVITY_WRITES, ACTIVITY_BYTES_IN, ACTIVITY_BYTES_OUT };
enum activity_list {
    ACTIVITY_CLIENTS,
    ACTIVITY_USERS,
    ACTIVITY_PREFIXES,
    ACTIVITY_HELD_BACK, /* requests that have waited for their turn; has the columns below */
    ACTIVITY_LIST_COUNT
};
enum { ACTIVITY_DELAYED, ACTIVITY_WAITED_US };

struct activity_counts {
    uint64_t total[HITTER_COLUMNS];
    struct heavy_hitters lists[ACTIVITY_LIST_COUNT];
};

/* Where to count what happens now. */
struct activity_counts *activity_current(struct activity *a);
/* Counts in the list of clients, but apart from that client's other requests. */
void activity_add_health_check(struct activity *a, struct bytes client,
                               const uint64_t counts[HITTER_COLUMNS]);
void activity_free(struct activity *a); /* accepts NULL */

/* The producer of GATHER_ACTIVITY. It starts the counting, or prolongs it. */
void activity_report(struct gatewayd *gw, const struct gather_job *job, struct bytes argument);
/* Its argument: the state of authentication by which this member has admitted the caller. */
void activity_put_argument(const struct gatewayd *gw, struct buf *out);

enum { ACTIVITY_RATE_SCALE = 1000 };
/* Adds a report to `rates`, in units of 1/ACTIVITY_RATE_SCALE per second, and returns the
 * milliseconds that it covers. Returns -EBADMSG, and adds nothing, if it is malformed. */
int64_t activity_add_report(struct activity_counts *rates, struct bytes report);

#endif
