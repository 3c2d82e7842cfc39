/*
 * Tells from the host and port that a request names whether its client has chosen one member, or may
 * have come through a load balancer or a DNS name of several members. A URL that several members
 * advertise is such a shared one. raftd reports the others' URLs, and the last report outlives it.
 */
#ifndef CONCLAVE_GATEWAYD_TARGETS_H
#define CONCLAVE_GATEWAYD_TARGETS_H

#include <stdbool.h>
#include <stddef.h>

struct gatewayd;
struct http_req;
struct targets;

enum target {
    TARGET_MEMBER, /* not always this one: some libraries name the first of a list to all */
    TARGET_SHARED_ADDRESS,
    TARGET_SHARED_NAME,
};

struct targets *targets_new(struct gatewayd *gw);
void targets_free(struct targets *t);    /* accepts NULL */
void targets_refresh(struct targets *t); /* It also does so by itself, every few seconds. */

size_t targets_member_count(const struct targets *t); /* 0 before the first report */
enum target targets_classify(const struct targets *t, const struct http_req *req);
/* Whether this member advertises the scheme, host and port of the request. */
bool targets_is_advertised(const struct targets *t, const struct http_req *req);

#endif
