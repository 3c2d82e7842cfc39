/*
 * Asks the server at the other end of a connection which member of which cluster it is. The proxy has
 * no credentials, so it reads the header of a response that anybody gets.
 */
#ifndef CONCLAVE_PROXYD_PROBE_H
#define CONCLAVE_PROXYD_PROBE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/client/incarnation.h"

struct http_client;
struct probe;

/* All 0 for a server that implements none of the methods that report it. */
struct identity {
    uint64_t cluster_id, member_id, revision;
    uint64_t leader_id; /* only from Status; 0: not known */
    struct incarnation incarnation;
};

struct probe_result {
    const char *error; /* NULL: the identity is valid */
    bool is_loop;      /* the error is that the server is this proxy */
    bool is_refused;   /* the server rejects the method, and will again */
    struct identity identity;
};

struct probe_args {
    const char *proxy_id; /* borrowed */
    bool status_only;     /* for the leader's ID; with authentication it may be refused */
    void (*done)(void *user, const struct probe_result *result); /* once; the probe is gone */
    void *user;
};
/* Its calls skip the hold of the connection. NULL: the connection takes no more calls. */
struct probe *probe_start(struct http_client *client, const struct probe_args *args);
void probe_forget(struct probe *p); /* done does not come; NULL is fine */

#endif
