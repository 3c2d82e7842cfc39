/*
 * A lease kept alive: one request every third of its time, on a stream that is made again when it
 * breaks. It is lost when the server says so, or when no answer came for the lease's whole time.
 */
#ifndef CONCLAVE_CTL_CTL_KEEPALIVE_H
#define CONCLAVE_CTL_CTL_KEEPALIVE_H

#include "lib/etcd/rpc.pb-c.h"
#include "lib/grpc/grpc_channel.h"

struct loop;
struct ctl_keepalive;

struct ctl_keepalive_handler {
    void (*on_alive)(void *user, const Etcdserverpb__LeaseKeepAliveResponse *r); /* may be NULL */
    /* The last call; it must still be freed. error: why renewals failed; NULL if none did. */
    void (*on_lost)(void *user, const char *error);
};
/* ttl: the seconds until the first response is due. 0: no limit, but a refusal is final. */
struct ctl_keepalive *ctl_keepalive_new(struct loop *loop, struct grpc_channel *client,
                                        int64_t lease, int64_t ttl,
                                        const struct ctl_keepalive_handler *handler, void *user);
/* For one with a ttl of 0: it is lost unless the first response comes within this time. */
void ctl_keepalive_limit_wait(struct ctl_keepalive *k, uint64_t timeout_ns);
void ctl_keepalive_free(struct ctl_keepalive *k); /* not from a callback */
/* Whether a member has said that the lease does not exist. A loss without that is only a timeout. */
bool ctl_keepalive_has_ended(const struct ctl_keepalive *k);
/* The lease cannot expire before this time of ctl_lease_clock_ns: its TTL after the last acknowledged
 * request was sent. 0 before the first. */
uint64_t ctl_keepalive_valid_until_ns(const struct ctl_keepalive *k);
/* Monotonic, and it also runs while this host is suspended, as a lease does. */
uint64_t ctl_lease_clock_ns(void);

#endif
