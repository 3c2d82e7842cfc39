/* The table of member states. */
#include "lib/proto/member_state.h"

#include <assert.h>

#define Y true
#define N false
#define ROW(state, name, connections, serves, streams, healthy, counts, leads, proxied)            \
    [MEMBER_##state] = {name,                                                                      \
                        connections,                                                               \
                        MEMBER_SERVES_##serves,                                                    \
                        streams,                                                                   \
                        healthy,                                                                   \
                        MEMBER_COUNTS_##counts,                                                    \
                        MEMBER_LEADS_##leads,                                                      \
                        proxied}

/* clang-format off */
static const struct member_rules table[MEMBER_STATE_COUNT] = {
    /*                                  connections   serves  streams  healthy  counts   leads   proxied */
    ROW(STARTING,           "starting",           N,  NOTHING,     N,      N,  NOT,     LAST,       N),
    ROW(JOINING,            "joining",            N,  NOTHING,     N,      N,  AS_VOTE, IF_ELECTED, N),
    ROW(REPLAYING,          "replaying",          N,  NOTHING,     N,      N,  AS_VOTE, IF_ELECTED, N),
    ROW(IN_DOUBT,           "in-doubt",           N,  RECOVERY,    N,      N,  AS_VOTE, IF_ELECTED, N),
    ROW(CATCHING_UP,        "catching-up",        N,  KEEP_ALIVES, N,      N,  AS_VOTE, IF_ELECTED, N),
    ROW(SERVING,            "serving",            Y,  ALL,         Y,      Y,  FULLY,   FREELY,     Y),
    ROW(LEARNER,            "learner",            Y,  ALL,         Y,      Y,  FULLY,   NEVER,      N),
    ROW(SLOW,               "slow",               Y,  ALL,         Y,      Y,  FULLY,   IF_ELECTED, N),
    ROW(LEAVING,            "leaving",            Y,  ALL,         Y,      Y,  FULLY,   LAST,       N),
    ROW(DISK_FULL,          "disk-full",          Y,  ALL,         Y,      Y,  FOR_NOW, LAST,       Y),
    ROW(LAGGING,            "lagging",            N,  ALL,         Y,      N,  AS_VOTE, IF_ELECTED, N),
    ROW(STALLED,            "stalled",            Y,  ALL,         Y,      N,  AS_VOTE, LAST,       N),
    ROW(HUNG,               "hung",               N,  ALL,         N,      N,  AS_VOTE, LAST,       N),
    ROW(NO_QUORUM,          "no-quorum",          Y,  ALL,         Y,      N,  FULLY,   IF_ELECTED, N),
    ROW(CUT_OFF,            "cut-off",            N,  ALL,         N,      N,  FULLY,   IF_ELECTED, N),
    ROW(DISPUTED,           "disputed",           Y,  ALL,         Y,      N,  FULLY,   LAST,       N),
    ROW(DIFFERING,          "differing",          N,  ALL,         N,      N,  FULLY,   LAST,       N),
    ROW(FAILED,             "failed",             N,  ALL,         N,      N,  NOT,     NEVER,      N),
    ROW(REPAIRING_KEYSPACE, "repairing-keyspace", N,  NOTHING,     N,      N,  AS_VOTE, LAST,       N),
    ROW(REPAIRING_WAL,      "repairing-wal",      N,  NOTHING,     N,      N,  NOT,     NEVER,      N),
    ROW(REMOVED,            "removed",            Y,  ALL,         Y,      N,  NOT,     NEVER,      N),
};
/* clang-format on */

const struct member_rules *member_rules(enum member_state state)
{
    assert((unsigned int)state < MEMBER_STATE_COUNT);
    return &table[state];
}
