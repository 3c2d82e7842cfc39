/* Passes requests for a turn to the loop, and remembers a failure or a stop. */
#include "stored/turn/turn.h"

#include <stdlib.h>

#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

struct stored_turn {
    struct stored_turn_args args;
    bool failed, stopping;
};

struct stored_turn *stored_turn_new(const struct stored_turn_args *args)
{
    struct stored_turn *turn = xcalloc(1, sizeof(*turn));

    turn->args = *args;
    return turn;
}

void stored_turn_free(struct stored_turn *turn)
{
    free(turn);
}

void stored_turn_request(struct stored_turn *turn)
{
    loop_hook_arm(turn->args.work_hook);
}

void stored_turn_fatal(struct stored_turn *turn, const char *text)
{
    turn->failed = true;
    turn->args.fatal(turn->args.user, text);
}

bool stored_turn_has_failed(const struct stored_turn *turn)
{
    return turn->failed;
}

void stored_turn_stop(struct stored_turn *turn)
{
    turn->stopping = true;
}

bool stored_turn_is_stopping(const struct stored_turn *turn)
{
    return turn->stopping;
}
