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

/* range: the keys that whoever asks is to read, as the beginning of a RangeRequest.
 * `caller` is borrowed. done comes once, from the
 * loop: header is a ResponseHeader; empty: the question was refused. Until then it is asked again and again. */
struct now *now_ask(struct proxyd *p, struct bytes range, const struct caller *caller,
                    void (*done)(void *user, struct bytes header, int64_t revision), void *user);
void now_forget(struct now *n); /* done does not come; NULL is fine */

#endif
