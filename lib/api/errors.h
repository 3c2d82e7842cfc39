/*
 * The table of errors: the gRPC code and etcd's exact text for each outcome (etcd api/v3rpc/rpctypes).
 * etcd's clients recognize an error by its text, so these texts are protocol. A program that acts on
 * a server's error looks up its outcome here, and compares no text itself.
 */
#ifndef CONCLAVE_API_ERRORS_H
#define CONCLAVE_API_ERRORS_H

#include "lib/api/grpc_code.h"
#include "lib/proto/outcome.h"

struct grpc_status {
    enum grpc_code code;
    const char *text; /* UTF-8, static */
};

/* An outcome that is not in the table has the code UNKNOWN. */
struct grpc_status grpc_status_of_outcome(int outcome);

/* The outcome with exactly this text, or -1. The code plays no part: it differs between etcd's
 * releases, and the Lock and Election services report every failed step as UNKNOWN. */
int grpc_outcome_of_text(struct bytes text);

#endif
