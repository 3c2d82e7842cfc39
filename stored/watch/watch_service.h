/* Serves the watches of API 3. README.md in this folder has the design. */
#ifndef CONCLAVE_STORED_WATCH_WATCH_SERVICE_H
#define CONCLAVE_STORED_WATCH_WATCH_SERVICE_H

#include <stdbool.h>
#include <stdint.h>

#include "lib/util/bytes.h"

struct buf;
struct loop;
struct stored_conf;
struct stored_gateway;
struct stored_gateways;
struct stored_state;
struct stored_turn;
struct stored_watch;

/* Everything here is borrowed and outlives the object. */
struct stored_watch_args {
    struct loop *loop;
    const struct stored_conf *conf;
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_gateways *gateways;
};

struct stored_watch *stored_watch_new(const struct stored_watch_args *args);
void stored_watch_free(struct stored_watch *watch);

/* Handles a WATCH_* message. Returns 0, or a negative errno if the message is malformed. */
int stored_watch_frame(struct stored_watch *watch, struct stored_gateway *gw, uint16_t type,
                       uint64_t id, struct bytes body);

void stored_watch_gateway_down(struct stored_watch *watch, struct stored_gateway *gw);
/* Sends the events of the entries that were just executed. */
void stored_watch_applied(struct stored_watch *watch);
/* Gives a slice of the turn to the watchers that are behind. Returns whether new events are left for the next turn. */
bool stored_watch_work(struct stored_watch *watch);
/* Call these after a state has opened and before it closes. The watchers keep their places. */
void stored_watch_state_open(struct stored_watch *watch);
void stored_watch_state_close(struct stored_watch *watch);

void stored_watch_metrics(struct stored_watch *watch, struct buf *b);

#endif
