/* The table of the moves that are allowed between the states of the way back. */
#include "admin/adopt/return_state.h"

#define TO(state) (1U << RETURN_##state)
/* EXPORTED does not lead to NONE, because the record must stop promising the files before they are
 * deleted. */
static const unsigned int moves[] = {
    [RETURN_NONE] = TO(READY) | TO(EXPORTED),
    [RETURN_READY] = TO(NONE) | TO(EXPORTED) | TO(CANCELING),
    [RETURN_EXPORTED] = TO(READY) | TO(CANCELING) | TO(DECIDED),
    [RETURN_CANCELING] = TO(NONE) | TO(READY) | TO(EXPORTED) | TO(DECIDED),
    [RETURN_DECIDED] = TO(SET_ASIDE),
    [RETURN_SET_ASIDE] = TO(INSTALLED),
    [RETURN_INSTALLED] = 0,
};

bool return_may_move(enum return_state from, enum return_state to)
{
    return from == to || (moves[from] & (1U << to)) != 0;
}

bool return_is_decided(enum return_state state)
{
    return state == RETURN_DECIDED || state == RETURN_SET_ASIDE || state == RETURN_INSTALLED;
}
