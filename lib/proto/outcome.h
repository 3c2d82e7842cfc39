/*
 * Answers that are "no": the one list. Positive, so a function can return 0,
 * an outcome, or a negative errno. The numbers stay: they travel between members, which may have
 * different versions, and the outcome of an entry is part of the chain hash that members compare. A
 * new one goes to the end.
 * lib/api/errors.c turns them into gRPC codes and etcd's exact texts, nobody else does.
 * Names follow etcd's rpctypes.
 */
#ifndef CONCLAVE_PROTO_OUTCOME_H
#define CONCLAVE_PROTO_OUTCOME_H

enum outcome {
    OUT_OK = 0,
    OUT_MALFORMED = 1, /* bytes that do not decode */
    OUT_INTERNAL = 2,  /* our own failure; details in the daemon's log */
    OUT_UNIMPLEMENTED = 3,
    OUT_CANCELED = 4, /* the caller went away */
    /* KV */
    OUT_EMPTY_KEY = 5,
    OUT_KEY_NOT_FOUND = 6,
    OUT_VALUE_PROVIDED = 7,
    OUT_LEASE_PROVIDED = 8,
    OUT_TOO_MANY_OPS = 9,
    OUT_DUPLICATE_KEY = 10,
    OUT_INVALID_SORT_OPTION = 11,
    OUT_INVALID_CLIENT_API_VERSION = 12,
    OUT_COMPACTED = 13,
    OUT_FUTURE_REVISION = 14,
    OUT_NO_SPACE = 15,
    /* lease */
    OUT_LEASE_NOT_FOUND = 16,
    OUT_LEASE_EXIST = 17,
    OUT_LEASE_TTL_TOO_LARGE = 18,
    OUT_WATCH_CANCELED = 19,
    /* membership */
    OUT_MEMBER_EXIST = 20,
    OUT_PEER_URL_EXIST = 21,
    OUT_MEMBER_NOT_ENOUGH_STARTED = 22,
    OUT_MEMBER_BAD_URLS = 23,
    OUT_MEMBER_NOT_FOUND = 24,
    OUT_MEMBER_NOT_LEARNER = 25,
    OUT_LEARNER_NOT_READY = 26,
    OUT_TOO_MANY_LEARNERS = 27,
    OUT_CLUSTER_ID_MISMATCH = 28,
    /* capacity and availability */
    OUT_REQUEST_TOO_LARGE = 29,
    OUT_TOO_MANY_REQUESTS = 30,
    OUT_NO_LEADER = 31,
    OUT_NOT_LEADER = 32,
    OUT_LEADER_CHANGED = 33,
    OUT_NOT_CAPABLE = 34,
    OUT_STOPPED = 35,
    OUT_TIMEOUT = 36,
    OUT_TIMEOUT_LEADER_FAIL = 37,
    OUT_TIMEOUT_CONN_LOST = 38, /* also: a link broke, the outcome is unknown */
    OUT_TIMEOUT_WAIT_APPLIED = 39,
    OUT_UNHEALTHY = 40,
    OUT_CORRUPT = 41,
    OUT_NOT_SUPPORTED_FOR_LEARNER = 42,
    OUT_BAD_LEADER_TRANSFEREE = 43,
    OUT_LEADER_TRANSFER_TIMEOUT = 44,
    /* downgrade */
    OUT_WRONG_DOWNGRADE_VERSION_FORMAT = 45,
    OUT_INVALID_DOWNGRADE_TARGET = 46,
    OUT_CLUSTER_VERSION_UNAVAILABLE = 47,
    OUT_DOWNGRADE_IN_PROGRESS = 48,
    OUT_NO_INFLIGHT_DOWNGRADE = 49,
    /* auth */
    OUT_ROOT_USER_NOT_EXIST = 50,
    OUT_ROOT_ROLE_NOT_EXIST = 51,
    OUT_USER_ALREADY_EXIST = 52,
    OUT_USER_EMPTY = 53,
    OUT_USER_NOT_FOUND = 54,
    OUT_ROLE_ALREADY_EXIST = 55,
    OUT_ROLE_NOT_FOUND = 56,
    OUT_ROLE_EMPTY = 57,
    OUT_AUTH_FAILED = 58,
    OUT_PERMISSION_NOT_GIVEN = 59,
    OUT_PERMISSION_DENIED = 60,
    OUT_ROLE_NOT_GRANTED = 61,
    OUT_PERMISSION_NOT_GRANTED = 62,
    OUT_AUTH_NOT_ENABLED = 63,
    OUT_INVALID_AUTH_TOKEN = 64,
    OUT_INVALID_AUTH_MGMT = 65,
    OUT_AUTH_OLD_REVISION = 66,
    OUT_NO_PASSWORD_USER = 67, /* a password was given for a user without one */
    OUT_PASSWORD_TOO_LONG = 68,
    /* watch */
    OUT_WATCH_TOO_SLOW = 69,  /* its client took nothing for too long */
    OUT_NOT_PROPOSED = 70,    /* there was no leader for it in all its time: nothing happened */
    OUT_READ_TOO_SLOW = 71,   /* a read in parts held old data for too long; it may be retried */
    OUT_MEMBERS_MANAGED = 72, /* only an administrator changes the members of a managed cluster */
    OUT_VERIFY_ONLY = 73,     /* a login at a member that has no private key for JWTs */
    OUT_COUNT
};

/* The enumerator's name without OUT_, for logs; "?" when out of range. */
const char *outcome_name(int outcome);

#endif
