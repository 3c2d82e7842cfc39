/*
 * Asks every gatewayd of every member for a report, and collects the responses until a deadline.
 * raftd relays both over its peer connections (raftd/requests/reports.h), so this needs no quorum, no
 * client URL and no credentials. The route that starts a gathering checks the permission (guard.h).
 *
 * A member can run several gatewayds, so its report has one part from each. A part may come from
 * another release: check it like any input, and only ever extend its format.
 */
#ifndef CONCLAVE_GATEWAYD_STATUS_GATHER_H
#define CONCLAVE_GATEWAYD_STATUS_GATHER_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/proto/report.h"

struct backend_watch_ops;
struct gatewayd;
struct gather;
struct gatherer;

/* The numbers reach other members. Each kind has a producer in gather_kinds.c. */
enum gather_kind {
    GATHER_STATUS = 1,
    GATHER_SAMPLES = 2,
    GATHER_ACTIVITY = 3,
    GATHER_HASH = 4,
    GATHER_KIND_COUNT,
};

enum {
    GATHER_TIMEOUT_MS = 1000,
    GATHER_IN_FLIGHT_MAX = 32, /* per kind */
};

/* ---- asking ---- */

struct gather_member {
    uint64_t id;
    const char *name;    /* "": it has never started */
    const char *absence; /* why there is no part, for people; NULL: there is at least one */
    bool is_complete;    /* Every running gatewayd has sent its part. */
    const struct bytes *parts;
    size_t part_count;
};

/* Borrowed during `done`. */
struct gather_result {
    const char *error; /* a line for a 503 response, if nobody could be asked; else NULL */
    const struct gather_member *members; /* all members, in the order of the member list */
    size_t member_count;
};

struct gather_args {
    enum gather_kind kind;
    struct bytes argument; /* copied; at most PROTO_REPORT_ARGUMENT_BYTES_MAX */
    uint64_t timeout_ms;   /* 0: GATHER_TIMEOUT_MS */
    /* Called once, within that time, and never from gather_start. */
    void (*done)(void *user, const struct gather_result *result);
    void *user;
};

/* The handle is valid until `done` is called: clear your pointer first thing there. */
struct gather *gather_start(struct gatewayd *gw, const struct gather_args *args);
void gather_cancel(struct gather *g); /* NULL is fine */

/* ---- producing ---- */

/* Where a part goes. It is a plain value: copy it to respond later, or drop it. */
struct gather_job {
    struct proto_report query; /* gather.c's */
    bool is_first; /* True at one gatewayd per member, which adds what concerns the whole member. */
};

/* `job` and `argument` are borrowed until it returns. */
typedef void (*gather_producer)(struct gatewayd *gw, const struct gather_job *job,
                                struct bytes argument);

/* A part of more than PROTO_REPORT_BYTES_MAX is logged and counts as failed. */
void gather_respond(struct gatewayd *gw, const struct gather_job *job, struct bytes part);
void gather_fail(struct gatewayd *gw, const struct gather_job *job);

/* ---- the process ---- */

/* `producers` is indexed by kind, and borrowed. */
struct gatherer *gatherer_new(struct gatewayd *gw, const gather_producer *producers);
void gatherer_free(struct gatherer *all); /* Every gathering has ended or been canceled. */
extern const struct backend_watch_ops gather_backend_ops;

#endif
