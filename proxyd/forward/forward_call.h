/*
 * Forwards a unary or server-streaming v3 call to a member over gRPC, whatever the client speaks.
 * Messages stay bytes; only a namespace rewrites them.
 */
#ifndef CONCLAVE_PROXYD_FORWARD_CALL_H
#define CONCLAVE_PROXYD_FORWARD_CALL_H

struct forward_call;
struct proxyd;
struct server_call;
struct slow_line;

/* The result lives in the request's memory. */
struct forward_call *forward_call_new(struct proxyd *p, struct server_call *call);
void forward_call_drained(struct forward_call *f);
void forward_call_explain(const struct forward_call *f, struct slow_line *line);
void forward_call_free(struct forward_call *f); /* accepts NULL */

#endif
