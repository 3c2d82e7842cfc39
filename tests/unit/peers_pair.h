/*
 * Members that talk to each other in one process, over real sockets of loopback: for test_peers and
 * test_peer_tls.
 */
#ifndef CONCLAVE_TESTS_PEERS_PAIR_H
#define CONCLAVE_TESTS_PEERS_PAIR_H

#include "lib/loop/loop.h"
#include "raftd/peer/peers.h"

enum { CLUSTER = 77, A = 1, B = 2 };

/* The timeout of the test ends a wait that never comes true. */
#define WAIT_FOR(loop, condition)                                                                  \
    do {                                                                                           \
        while (!(condition))                                                                       \
            loop_run_once((loop), 20);                                                             \
    } while (0)

struct end {
    struct loop *loop;
    struct peers *peers;
    uint64_t id;
    const char *scheme;
    int fd, port; /* where it listens */
    uint64_t generation;
    struct peer_tls_conf tls;
    unsigned int ups, downs, bulk_downs, hellos;
    /* of frames that are no HELLO; `last`: the number that the last one began with */
    unsigned int frames, out_of_order;
    uint64_t bytes, sum, last;
    char caller_urls[64]; /* from the HELLO that came with the last one */
};

/* In a network of the test's own, which has nothing but loopback. */
void set_network(bool up);
/* Into such a one, where no name server is asked. Who may not have one waits a second for each. */
void leave_network(void);
/* A bound, listening, non-blocking socket of loopback. *port 0: a free one, which it tells. */
int listen_at(int *port);
/* Without TLS: scheme "http". */
void end_start(struct end *e, struct loop *loop, uint64_t id, const char *scheme,
               const struct peer_tls_conf *tls);
void end_restart(struct end *e); /* after end_stop: at the same port, as a later process */
void end_stop(struct end *e);
void end_meet(struct end *from, const struct end *to);
void end_meet_at(struct end *from, uint64_t id, const char *urls); /* comma list */
/* One frame whose body is `number`, then zeros; false: not connected. */
bool end_say(struct end *from, uint64_t to, enum peer_lane lane, uint64_t number, size_t len);
void end_converse(struct end *a, struct end *b);     /* until each has heard the other again */
int end_call(const struct end *e, const char *from); /* a socket of our own, blocking */

#endif
