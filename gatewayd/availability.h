/*
 * Acts on the member's state (lib/proto/member_state.h) towards clients and proxies. While the
 * member takes no connections, a client that can go elsewhere is sent there, and a proxy is refused.
 * Any other request waits, as for a daemon that restarts.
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
void availability_on_change(struct availability *a); /* of the links or the status */

/* Returns true if the request was ended so that its client repeats it at another member. Nothing of
 * it may have been applied. `message` is NULL while only its headers have arrived. */
bool availability_turns_away(const struct availability *a, struct server_request *r,
                             const struct bytes *message);
bool availability_refuses_proxy(const struct availability *a, const struct server_request *r);
/* Has backend_status brought up to date. */
void availability_refresh(struct availability *a);
/* Whether proxies should use this member. It responds from memory, and has raftd and stored checked
 * for the next time, since neither can report that it is paused. */
bool availability_is_proxied(struct availability *a);
/* Has both checked now, however lately they have responded, and returns the time. */
uint64_t availability_check_daemons(struct availability *a);
/* Whether both have responded since then, and the state is one for proxies. */
bool availability_passed_check(const struct availability *a, uint64_t check_ns);
/* Like availability_is_proxied, whether a keep-alive that waits here can get to a leader. */
bool availability_reaches_leader(struct availability *a);

#endif
