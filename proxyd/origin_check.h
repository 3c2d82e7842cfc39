/*
 * Asks a member what it allows to a web page of a foreign origin, as a browser's preflight does. A call
 * that ends at the proxy reaches members as gRPC, so it would otherwise get around their setting cors.
 */
#ifndef CONCLAVE_PROXYD_ORIGIN_CHECK_H
#define CONCLAVE_PROXYD_ORIGIN_CHECK_H

#include "lib/util/bytes.h"

struct origin_check;
struct proxyd;

enum origin_rights { ORIGIN_MAY_READ, ORIGIN_MAY_SEND, ORIGIN_REFUSED };

/* Borrows `origin`. Members are asked until one answers; then `done` is called once, from the loop. */
struct origin_check *origin_check_new(struct proxyd *p, struct bytes origin,
                                      void (*done)(void *user, enum origin_rights rights),
                                      void *user);
void origin_check_free(struct origin_check *c); /* also from `done`; accepts NULL */

#endif
