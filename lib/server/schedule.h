/*
 * Fairness between clients: decides when the backend gets a request. Each kind, such as writes, gets,
 * scans and logins, has a class (lib/flow/admission/request_class.h), because their latencies have nothing in common.
 * Streams, maintenance, health checks and the admin socket do not wait.
 *
 * A request leaves its class with the first byte of its response, so a slow reader holds no place.
 */
#ifndef CONCLAVE_SERVER_SCHEDULE_H
#define CONCLAVE_SERVER_SCHEDULE_H

#include "lib/server/request.h"

struct loop;
struct schedule;
struct server_call;

struct schedule_ops {
    void (*arm_deadline)(struct server_call *call);
    /* Both finish it as not applied: in an overload, and at a stop. */
    void (*refuse)(struct server_request *r);
    void (*send_elsewhere)(struct server_request *r);
    void (*refuse_unrecordable)(struct server_request *r); /* The audit log fails. */
};

struct schedule *schedule_new(struct loop *loop, const struct schedule_ops *ops);
/* Sends locks and campaigns elsewhere from now on, and after that time all that has to wait. */
void schedule_stop(struct schedule *s, uint64_t after_ms);
void schedule_free(struct schedule *s); /* after all requests have finished */

/* Both pass the request on, at once or from the loop, unless it finishes first. */
void schedule_call(struct server_call *call); /* to the backend's `run` */
void schedule_http(struct server_request *r); /* to its front's on_request */

/* The response begins with `len` bytes, or the request has finished. */
void schedule_leave(struct server_request *r, size_t len);
/* From now on the request may take any time. Harmless if it has no place. */
void schedule_let_go(struct server_request *r);

#endif
