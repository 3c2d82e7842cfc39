/*
 * Sends the calls that this member declines (availability.h) to other members, in a way that the
 * client's library repeats without an error. Nothing of such a call has been applied.
 *
 * - etcd's Go client repeats even a write, up to 100 times, after one particular error.
 * - Other gRPC clients repeat a call once, if a GOAWAY has excluded it (lib/http/http_steer.h). If
 *   it comes back, its client has no other member, and it is parked until this one serves.
 * - A client that may have come through a load balancer or a DNS name of all members (targets.h)
 *   is made to connect again without delay.
 * - Go's dialer takes the first address of a name that accepts TCP. If its call comes back, the port
 *   refuses connections for a moment, and for longer if other members send it back too.
 * - A client with one name or balancer opens its next keep-alive stream on the same connection. So
 *   it loses that too, in any state, if a stream ends because this member cannot renew leases.
 * - etcd's v2 client repeats a request that is redirected, also to the same URL.
 *
 * A refusal also hits those who read from this member, and is useless if no member has a quorum. A
 * member that hears nobody learns that only from a client that is back afterwards. It then pauses
 * its refusals: sooner and for longer if it has such readers, and never for good.
 *
 * Forwarding was rejected: it would lose the client's certificate or address, report another member's
 * health as this one's, and fail at a member that is cut off. So was refusing connections for as long
 * as the member is unhealthy, which would hide its status and metrics when they are needed.
 */
#ifndef CONCLAVE_GATEWAYD_STEERING_H
#define CONCLAVE_GATEWAYD_STEERING_H

#include <stdbool.h>

struct gatewayd;
struct grpc_call;
struct server_call;
struct server_request;
struct steering;

/* `resume` gets a parked call, and admits it again. */
struct steering *steering_new(struct gatewayd *gw,
                              void (*resume)(void *gw, struct server_call *call));
void steering_free(struct steering *s); /* after all calls are closed; accepts NULL */
void steering_on_change(struct steering *s);

/* By its headers. Returns false after it has ended the request. */
bool steering_admits_request(struct steering *s, struct server_request *r);
/* With its message. Returns false after it has ended or parked the call. */
bool steering_admits_call(struct steering *s, struct grpc_call *call);
/* An admitted call is about to fail without an effect. This may end it instead. */
void steering_on_refusal(struct steering *s, struct grpc_call *call);
/* Whether its client may have other members, but reaches them only with a new connection. */
bool steering_can_move(const struct steering *s, const struct server_request *r);
/* Its stream is about to end, because a keep-alive has had no response. */
void steering_on_stuck_keep_alive(struct steering *s, struct server_request *r);
/* A response with a status of 500 or more is about to begin. */
void steering_on_failure(struct steering *s, const struct server_request *r);
void steering_on_finished(struct steering *s, const struct server_request *r);
void steering_forget(struct grpc_call *call); /* It is closed. */

#endif
