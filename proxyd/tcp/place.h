/*
 * Where an endpoint is: the addresses of its name. Names move, so that they are looked up again for
 * a connection that comes when the answer is some seconds old; those that come meanwhile wait with it.
 * When the name service fails or hangs, the last answer goes on to count.
 */
#ifndef CONCLAVE_GATEWAY_PLACE_H
#define CONCLAVE_GATEWAY_PLACE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>
#include "lib/util/containers/list.h"

struct loop;
struct place;

struct place_waiter {
    struct list node;
    void (*ready)(void *user);
    void *user;
};

/* addresses: as lookup_now has them; they stay the caller's. */
struct place *place_new(struct loop *loop, const char *host, uint16_t port, char *const *addresses);
/* False: `ready` comes from the loop. */
bool place_ready(struct place *p, struct place_waiter *waiter);
void place_forget(
    struct place_waiter *waiter); /* also of one that never waited, once initialised */
/* Nobody answered there: the next one looks it up anew, however old the answer is. */
void place_mark_stale(struct place *p);
/* A name may stand for all members, and one of them may be broken, so each connection begins with the
 * next address. */
size_t place_next_turn(struct place *p);
/* False: it has no more than `number` addresses. */
bool place_address(const struct place *p, size_t turn, size_t number, struct sockaddr_storage *ret,
                   socklen_t *ret_len);

#endif
