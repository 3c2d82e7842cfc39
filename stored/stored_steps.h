/* The sequences that involve several objects of stored. */
#ifndef CONCLAVE_STORED_STORED_STEPS_H
#define CONCLAVE_STORED_STORED_STEPS_H

#include <stdint.h>
#include "lib/util/bytes.h"

struct stored;

/* One turn of work. The loop calls this with the struct stored after it has handled its input. */
void stored_steps_turn(void *user);
/* Calls args.ready the first time that stored has caught up with raftd. */
void stored_steps_check_ready(struct stored *s);
/* Opening returns 0 or a logged negative errno. Closing accepts a state that is not open. */
int stored_steps_open_state(struct stored *s);
void stored_steps_close_state(struct stored *s);
/* Replaces the state with the one that transfer `id` has staged. The former one is deleted, unless
 * there is a reason to keep it. */
void stored_steps_activate(struct stored *s, uint64_t id, struct bytes why_keep);

#endif
