/*
 * What the member's state (lib/proto/member_state.h) means for requests, open streams and proxies.
 * steering.h acts on that towards clients that can go elsewhere. Any other request waits, as for a
 * daemon that restarts.
 */
#ifndef CONCLAVE_GATEWAYD_AVAILABILITY_H
#define CONCLAVE_GATEWAYD_AVAILABILITY_H

#include <stdbool.h>
#include <stdint.h>

struct availability;
struct bytes;
struct gatewayd;
struct server_request;

struct availability *availability_new(struct gatewayd *gw);
void availability_free(struct availability *a);
void availability_start(struct availability *a);     /* begins to check the daemons */
void availability_on_change(struct availability *a); /* of the links or the status */
/* While a strict audit log refuses calls, the member declines those in any state. */
void availability_follow_audit_log(struct availability *a);

/* Whether another member should serve the request. `message` is NULL while only its headers have
 * arrived. */
bool availability_declines(const struct availability *a, const struct server_request *r,
                           const struct bytes *message);
/* Whether it takes no connections for a reason of its own. One that is cut off may be all that is left. */
bool availability_is_unfit(const struct availability *a);
bool availability_refuses_proxy(const struct availability *a, const struct server_request *r);
/* Has backend_status brought up to date. */
void availability_refresh(struct availability *a);
/* Whether proxies should use this member. It responds from memory, and has raftd and stored checked
 * for the next time, since neither can report that it is paused. */
bool availability_is_proxied(struct availability *a);
/* Has both checked unless that was just done, so that availability_is_at_fault knows in time. */
void availability_watch_daemons(struct availability *a);
/* Has both checked now, however lately they have responded, and returns the time. */
uint64_t availability_check_daemons(struct availability *a);
/* Whether both have responded since then, and the state is one for proxies. */
bool availability_passed_check(const struct availability *a, uint64_t check_ns);
/* Like availability_is_proxied, whether a keep-alive that waits here can get to a leader. */
bool availability_reaches_leader(struct availability *a);
/* Like that, whether this member has trouble that the others need not share. */
bool availability_is_at_fault(struct availability *a);
/* Whether raftd or stored has left a check unanswered for an election timeout. It starts none. */
bool availability_daemon_hangs(const struct availability *a);

#endif
