/*
 * At which revision the cluster is, asked by a linearizable read: a watch "from now on" that begins at a
 * member which is behind would tell of what its client knows already.
 */
#ifndef CONCLAVE_PROXYD_NOW_H
#define CONCLAVE_PROXYD_NOW_H

#include <stdint.h>
#include "lib/util/bytes.h"

struct caller;
struct now;
struct proxyd;

/* Reads `key`, for which the borrowed `caller` needs permission, and retries until a member responds.
 * `done` is called once, from the loop, with the ResponseHeader. That is empty if the read was refused
 * and, for a caller with a token, an anonymous AuthStatus too. It is no proof of a permission. */
struct now *now_ask(struct proxyd *p, struct bytes key, const struct caller *caller,
                    void (*done)(void *user, struct bytes header, int64_t revision), void *user);
void now_forget(struct now *n); /* done does not come; NULL is fine */

#endif
