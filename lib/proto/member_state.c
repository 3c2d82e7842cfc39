/* The table of member states. */
#include "lib/proto/member_state.h"

#include <assert.h>

#define Y true
#define N false
#define ROW(state, name, connections, serves, healthy, counts, leads, proxied)                     \
    [MEMBER_##state] = {name,                                                                      \
                        connections,                                                               \
                        MEMBER_SERVES_##serves,                                                    \
                        healthy,                                                                   \
                        MEMBER_COUNTS_##counts,                                                    \
                        MEMBER_LEADS_##leads,                                                      \
                        proxied}

/* clang-format off */
static const struct member_rules table[MEMBER_STATE_COUNT] = {
    /*                                  connections   serves  healthy  counts   leads   proxied */
    ROW(STARTING,           "starting",           N,  NOTHING,     N,  NOT,     LAST,       N),
    ROW(JOINING,            "joining",            N,  NOTHING,     N,  AS_VOTE, IF_ELECTED, N),
    ROW(REPLAYING,          "replaying",          N,  NOTHING,     N,  AS_VOTE, IF_ELECTED, N),
    ROW(IN_DOUBT,           "in-doubt",           N,  RECOVERY,    N,  AS_VOTE, IF_ELECTED, N),
    ROW(CATCHING_UP,        "catching-up",        N,  KEEP_ALIVES, N,  AS_VOTE, IF_ELECTED, N),
    ROW(SERVING,            "serving",            Y,  ALL,         Y,  FULLY,   FREELY,     Y),
    ROW(LEARNER,            "learner",            Y,  ALL,         Y,  FULLY,   NEVER,      N),
    ROW(SLOW,               "slow",               Y,  ALL,         Y,  FULLY,   IF_ELECTED, N),
    ROW(LEAVING,            "leaving",            Y,  ALL,         Y,  FULLY,   LAST,       N),
    ROW(DISK_FULL,          "disk-full",          Y,  ALL,         Y,  FOR_NOW, LAST,       Y),
    ROW(LAGGING,            "lagging",            N,  ALL,         N,  AS_VOTE, IF_ELECTED, N),
    ROW(STALLED,            "stalled",            Y,  ALL,         N,  AS_VOTE, LAST,       N),
    ROW(HUNG,               "hung",               N,  ALL,         N,  AS_VOTE, LAST,       N),
    ROW(NO_QUORUM,          "no-quorum",          Y,  ALL,         N,  FULLY,   IF_ELECTED, N),
    ROW(REPAIRING_KEYSPACE, "repairing-keyspace", N,  NOTHING,     N,  AS_VOTE, LAST,       N),
    ROW(REPAIRING_WAL,      "repairing-wal",      N,  NOTHING,     N,  NOT,     NEVER,      N),
    ROW(REMOVED,            "removed",            Y,  ALL,         N,  NOT,     NEVER,      N),
};
/* clang-format on */

const struct member_rules *member_rules(enum member_state state)
{
    assert((unsigned int)state < MEMBER_STATE_COUNT);
    return &table[state];
}
