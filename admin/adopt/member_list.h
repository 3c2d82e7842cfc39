/* A list of the adopted cluster's members, with the program that each was seen to run. */
#ifndef CONCLAVE_ADMIN_ADOPT_MEMBER_LIST_H
#define CONCLAVE_ADMIN_ADOPT_MEMBER_LIST_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

/* The values are bits, so that a set of states fits an integer. */
enum member_state {
    MEMBER_NOT_ASKED = 0,
    MEMBER_RUNS_ETCD = 1,
    MEMBER_RUNS_CONCLAVE = 2,
    MEMBER_RUNS_UNKNOWN = 4, /* Its peer port accepts a connection, but gives no member list. */
    MEMBER_STOPPED = 8,
    MEMBER_UNREACHABLE = 16,
    /* It runs either program under another cluster ID, as after a return that one host has missed. */
    MEMBER_FOREIGN = 32,
};

/* The states in which a member takes no part in this cluster. */
#define MEMBER_DOWN (MEMBER_STOPPED | MEMBER_UNREACHABLE | MEMBER_FOREIGN)

struct adopt_member {
    uint64_t id; /* Only the way back needs it. Elsewhere it is 0. */
    char *name;
    char *peer_url; /* The member's first peer URL. */
    enum member_state state;
    uint64_t seen_ms; /* For agree.c: when it last ran etcd without being ready, or 0. */
};

/* Begin with zeros. The list owns its texts. */
struct adopt_members {
    struct adopt_member *items;
    size_t count;
};

void adopt_members_fini(struct adopt_members *list);
/* Releases *list, and moves *from into it. */
void adopt_members_move(struct adopt_members *list, struct adopt_members *from);
/* Appends a member. The result is valid until the list changes again. */
struct adopt_member *adopt_members_add(struct adopt_members *list, const char *name,
                                       const char *peer_url, enum member_state state);
/* Renames the member with this peer URL, or appends it if the list has none. */
struct adopt_member *adopt_members_put(struct adopt_members *list, const char *name,
                                       const char *peer_url);
/* Returns NULL if no member has this peer URL. */
struct adopt_member *adopt_members_find(const struct adopt_members *list, const char *peer_url);
bool adopt_member_is_down(const struct adopt_member *member);

/* The list for people; free(). */
char *adopt_members_describe(const struct adopt_members *list);
/* The list as the field `waiting_for` of a result. */
json_t *adopt_members_encode_states(const struct adopt_members *list);
/* The list as {peer URL: name}, which is its form in the record and in a plan. */
json_t *adopt_members_encode_names(const struct adopt_members *list);

#endif
