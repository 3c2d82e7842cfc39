/*
 * A lease kept alive for as long as a command runs, and the queue of keys below a name that locks
 * and elections are made of: who created the oldest key is the owner; who waits, waits until all
 * older ones are gone.
 */
#ifndef CONCLAVE_CTL_CTL_SESSION_H
#define CONCLAVE_CTL_CTL_SESSION_H

#include "ctl/ctl.h"
#include "ctl/session/place_watch.h"

struct ctl_session;

#define CTL_WAIT_FOREVER INT64_C(-1)

/* Dies when no lease is granted. SIGINT and SIGTERM are noted from here on. Unless ctl_session_enter
 * has succeeded within `wait_ns`, the program ends with CTL_EXIT_LOCK_TIMEOUT. With 0 it waits for no
 * other client, and for the cluster as other commands do. */
struct ctl_session *ctl_session_new(struct ctl *c, int64_t ttl_s, int64_t wait_ns);
/* Revokes the lease only if that takes little time, because the cluster may be unreachable. */
void ctl_session_abandon(struct ctl_session *s);
uint64_t ctl_session_ttl_ns(const struct ctl_session *s); /* as granted */
/* The lease cannot expire before this time of ctl_lease_clock_ns. */
uint64_t ctl_session_valid_until_ns(const struct ctl_session *s);
/* Revokes the lease. False: the session had been lost. */
bool ctl_session_free(struct ctl_session *s);
/* Has this line printed to stderr as soon as the session is lost. Borrowed; NULL: none. */
void ctl_session_set_warning(struct ctl_session *s, const char *warning);
bool ctl_session_lost(const struct ctl_session *s);
bool ctl_session_interrupted(const struct ctl_session *s);

/* Takes a place in the queue and waits to be the first. Dies if it is interrupted or loses the place;
 * the message of a loss begins with `error_prefix`. */
void ctl_session_enter(struct ctl_session *s, const char *name, const char *value,
                       const char *error_prefix, struct ctl_place *ret);
/* False: the key was gone already. */
bool ctl_session_leave(struct ctl_session *s, struct ctl_place *place);

#endif
