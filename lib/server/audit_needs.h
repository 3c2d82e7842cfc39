/* What a backend with a strict audit log tells it, and has to do for it. */
#ifndef CONCLAVE_SERVER_AUDIT_NEEDS_H
#define CONCLAVE_SERVER_AUDIT_NEEDS_H

#include <stdbool.h>

#define SERVER_AUDIT_FAILURE "the audit log cannot be written, or is too slow"
#define SERVER_AUDIT_REFUSAL "etcdserver: too many requests: " SERVER_AUDIT_FAILURE
/* A 0.4.0 member gives that error only to a proxy that puts its ID in this field. */
#define SERVER_RETRIES_FIELD "x-conclave-retries"

struct server;
struct server_call;
struct server_request;

void server_audit_needs_user(struct server *s, bool of_v3, bool of_v2); /* audit_set_needs_user */
bool server_audit_is_overloaded(const struct server *s);

/* The backend asks this before it runs a call, since it may send a direct gRPC client elsewhere. If it
 * is true, the call must not run, and gets no line. */
bool server_audit_blocks(struct server_call *call);
void server_audit_refuse(struct server_request *r);

#endif
