/*
 * The choice of members for one forwarded request: each fit member in turn, then again after a
 * pause, for five seconds from the first failure. An election or a restart takes less.
 *
 * The owner decides what may be repeated. A read may, and so may a write that certainly was not
 * executed. A write that may have been executed is never sent twice.
 */
#ifndef CONCLAVE_PROXYD_FORWARD_ATTEMPTS_H
#define CONCLAVE_PROXYD_FORWARD_ATTEMPTS_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/server/budget.h"
#include "lib/util/bytes.h"
#include "lib/util/containers/list.h"
#include "proxyd/upstream/traffic.h"

struct endpoint;
struct http_call;
struct http_client;
struct loop_timer;
struct proxyd;
struct server_request;
struct slow_line;

enum {
    FORWARD_BYTES_MAX = 64 << 20, /* of a request; the member applies its own, lower limit */
    /* A response is collected up to this size. Until then the loss of its member can be hidden. */
    FORWARD_COLLECTED_BYTES_MAX = 4 << 20,
};

enum attempt_order {
    ATTEMPT_ANY,
    ATTEMPT_STEADY, /* see members_pick_steady */
    ATTEMPT_LEADER_FIRST,
};

struct attempts;
struct attempt_ops {
    bool (*send)(struct attempts *a); /* to a->at; false: it could not be started */
    /* Ends the request with an error: HTTP status 502, or 503 if no member was there to try. */
    void (*fail)(struct attempts *a, int status, const char *text);
};

/* Embedded in its owner, who sets the first four fields and zeroes the rest. */
struct attempts {
    struct proxyd *p;
    struct server_request *request;
    const struct attempt_ops *ops;
    enum attempt_order order;
    struct endpoint *at;        /* of the latest attempt */
    struct http_client *client; /* of that attempt, while it lasts */
    uint64_t refused;           /* a bit for each endpoint whose member has refused the request */
    uint64_t tried;             /* a bit for each endpoint of this round */
    uint64_t give_up_ms;        /* 0: nothing has failed yet */
    uint64_t began_ns, sent_ns; /* of the first and the latest attempt */
    struct list waiting;        /* in proxyd.waiting */
    struct budget_claim claim;  /* for the response that the owner collects */
    struct loop_timer *progress_timer;
    struct http_call *const *upstream; /* for that timer */
};

void attempts_start(struct attempts *a);
/* Sends to the next member, waits for one, or fails the request. */
void attempts_next(struct attempts *a);
/* The connection for the attempt at a->at. */
struct http_client *attempts_client(struct attempts *a, enum traffic traffic);
/* The attempt has failed with this text. Returns true if its member has refused the request for a reason
 * of its own, and another may serve it. */
bool attempts_note_failure(struct attempts *a, struct bytes text);
/* A learner was chosen because no voter is connected. Returns true if one may be found soon. */
bool attempts_await_voter(struct attempts *a);
/* Whether there is time for another attempt. The first call starts the clock. */
bool attempts_have_time(struct attempts *a);
/* A member has begun to serve a long request, so a later failure gets all members and time again. */
void attempts_reset(struct attempts *a);
/* Claims room for the large response of a read. If it returns false, the owner cancels the attempt,
 * and the next one starts when there is room. */
bool attempts_claim(struct attempts *a, size_t bytes);
/* The response waits for the client. The member would see no progress until the client has read all
 * that the proxy holds, and might evict it, so this passes the client's progress on meanwhile.
 * *upstream is NULL between attempts. */
void attempts_relay_progress(struct attempts *a, struct http_call *const *upstream);
/* Counts the request as dropped, and calls ops->fail. */
void attempts_fail(struct attempts *a, int status, const char *text);
/* Adds the stages of a slow request. `is_sent`: an attempt is under way, or is just ending. */
void attempts_explain(const struct attempts *a, bool is_sent, struct slow_line *line);
void attempts_fini(struct attempts *a);

/* Lets the requests that wait for a member try again. */
void attempts_resume(void *proxyd);

#endif
