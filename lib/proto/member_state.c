/* The table of member states. */
#include "lib/proto/member_state.h"

#include <assert.h>

#define Y true
#define N false
#define ROW(state, name, connections, serves, healthy, counts, leads, proxied)                     \
    [MEMBER_##state] = {                                                                           \
        name, connections, serves, healthy, MEMBER_COUNTS_##counts, MEMBER_LEADS_##leads, proxied}

/* clang-format off */
static const struct member_rules table[MEMBER_STATE_COUNT] = {
    /*                                   connections serves healthy counts   leads       proxied */
    ROW(STARTING,           "starting",           N,     N,     N,  NOT,     LAST,       N),
    ROW(JOINING,            "joining",            N,     N,     N,  AS_VOTE, IF_ELECTED, N),
    ROW(CATCHING_UP,        "catching-up",        N,     N,     N,  AS_VOTE, IF_ELECTED, N),
    ROW(SERVING,            "serving",            Y,     Y,     Y,  FULLY,   FREELY,     Y),
    ROW(LEARNER,            "learner",            Y,     Y,     Y,  FULLY,   NEVER,      N),
    ROW(SLOW,               "slow",               Y,     Y,     Y,  FULLY,   IF_ELECTED, N),
    ROW(LAGGING,            "lagging",            N,     Y,     N,  AS_VOTE, IF_ELECTED, N),
    ROW(STALLED,            "stalled",            Y,     Y,     N,  AS_VOTE, LAST,       N),
    ROW(NO_QUORUM,          "no-quorum",          Y,     Y,     N,  FULLY,   IF_ELECTED, N),
    ROW(REPAIRING_KEYSPACE, "repairing-keyspace", N,     N,     N,  AS_VOTE, LAST,       N),
    ROW(REPAIRING_WAL,      "repairing-wal",      N,     N,     N,  NOT,     NEVER,      N),
    ROW(REMOVED,            "removed",            Y,     Y,     N,  NOT,     NEVER,      N),
};
/* clang-format on */

const struct member_rules *member_rules(enum member_state state)
{
    assert((unsigned int)state < MEMBER_STATE_COUNT);
    return &table[state];
}
