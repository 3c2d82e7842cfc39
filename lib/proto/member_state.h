/*
 * The states of a member, and what each permits. raftd decides the state (raftd/state/standing.h),
 * except that gatewayd finds out when a daemon has failed (gatewayd/backend/liveness.h).
 * stored, gatewayd, the leader and the proxies act on its row and on nothing else.
 * docs/reference/status-api.md shows the same table, and a test compares the two.
 */
#ifndef CONCLAVE_PROTO_MEMBER_STATE_H
#define CONCLAVE_PROTO_MEMBER_STATE_H

#include <stdbool.h>

/* The numbers travel between members. */
enum member_state {
    MEMBER_STARTING = 0,
    MEMBER_JOINING = 1,
    MEMBER_CATCHING_UP = 2,
    MEMBER_SERVING = 3,
    MEMBER_LEARNER = 4,
    MEMBER_SLOW = 5,
    MEMBER_LAGGING = 6,
    MEMBER_STALLED = 7,
    MEMBER_NO_QUORUM = 8,
    MEMBER_REPAIRING_KEYSPACE = 9,
    MEMBER_REPAIRING_WAL = 10,
    MEMBER_REMOVED = 11,
    MEMBER_REPLAYING = 12,
    MEMBER_IN_DOUBT = 13,
    MEMBER_LEAVING = 14,
    MEMBER_HUNG = 15,
    MEMBER_DISK_FULL = 16,
    MEMBER_CUT_OFF = 17,
    MEMBER_FAILED = 18,
    MEMBER_DIFFERING = 19,
    MEMBER_DISPUTED = 20,
    MEMBER_STATE_COUNT
};

/* What clients get from the keyspace. The two partial services exclude each other. */
enum member_service {
    MEMBER_SERVES_NOTHING,
    MEMBER_SERVES_RECOVERY,    /* the member list */
    MEMBER_SERVES_KEEP_ALIVES, /* They go to the leader. */
    MEMBER_SERVES_ALL,         /* also serializable reads and watches */
};

/* What a membership change may rely on. Each value includes the one before it. */
enum member_counts {
    MEMBER_COUNTS_NOT,
    MEMBER_COUNTS_AS_VOTE, /* It votes, but its keyspace is not current. */
    MEMBER_COUNTS_FOR_NOW, /* It works, but no healthy member may be given up for it. */
    MEMBER_COUNTS_FULLY,
};

enum member_leads {
    MEMBER_LEADS_NEVER,
    MEMBER_LEADS_LAST,       /* It campaigns only after two election timeouts without a leader. */
    MEMBER_LEADS_IF_ELECTED, /* It campaigns, but no leader chooses it as successor. */
    MEMBER_LEADS_FREELY,
};

struct member_rules {
    const char *name;
    bool takes_connections; /* of gRPC clients, other than for status and health */
    enum member_service service;
    /* Otherwise open watches, and the lock waiters that depend on them, would miss events unawares. */
    bool keeps_streams;
    bool is_healthy;
    enum member_counts counts;
    enum member_leads leads;
    bool is_proxied; /* Proxies choose other members only if no member has this. */
};

const struct member_rules *member_rules(enum member_state state);

static inline bool member_serves_all(enum member_state state)
{
    return member_rules(state)->service == MEMBER_SERVES_ALL;
}

static inline bool member_is_under_repair(enum member_state state)
{
    return state == MEMBER_REPAIRING_KEYSPACE || state == MEMBER_REPAIRING_WAL;
}

#endif
