/*
 * The doctor's gRPC requests: a linearizable read, the member list, and each member's Status. Each
 * blocks until a deadline at most, and a failure becomes a finding that does not end the run.
 */
#ifndef CONCLAVE_SURVEY_VISIT_H
#define CONCLAVE_SURVEY_VISIT_H

#include "lib/survey/checkup.h"

struct grpc_channel;
struct grpc_error;

struct visit {
    struct checkup *checkup;
    struct loop *loop;
    struct texts endpoints;     /* They may be proxies. */
    struct request_args access; /* TLS settings and timeout; the authorization is for the v2 API. */
    /* Returns NULL and *error if it fails. A login is tried only if `access` has an authorization. */
    struct grpc_channel *(*connect)(void *user, const char *url, bool logs_in,
                                    struct grpc_error *error);
    void *user;

    struct grpc_channel *channel; /* of an endpoint with a quorum; NULL: there is none */
    const char *read_error;       /* why there is none */
    const char *login_error;      /* NULL: none */
    bool is_login_denied;
    struct view members;
};

/* Looks for an endpoint that serves a read, and for the member list. */
void visit_endpoints(struct visit *v);
/* Once the survey is concluded: fills the checkup's members, and asks each for its status. */
void visit_members(struct visit *v);
void visit_fini(struct visit *v);

#endif
