/* The members of the adopted cluster, and which program each of them runs. */
#ifndef CONCLAVE_ADMIN_ADOPT_MEMBERS_H
#define CONCLAVE_ADMIN_ADOPT_MEMBERS_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>
#include "lib/util/bytes.h"

struct adoption;

enum member_state {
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

/* Both add to a->members: those that this host's running member lists (or else another known one
 * that runs Conclave), or those in the database of the stopped etcd. A source that is unavailable
 * adds nothing, and adopt_members_ask then returns false. */
bool adopt_members_ask(struct adoption *a);
void adopt_members_read(struct adoption *a);

/* Asks each member at its peer URL. Returns [{name, peer_url, state}] for those in `states`. */
json_t *adopt_members_in(const struct adoption *a, unsigned int states);
json_t *adopt_member_json(const char *name, const char *peer_url, enum member_state state);
enum member_state adopt_member_state(const json_t *member);
/* Whether any member has moved on to that cluster. */
bool adopt_members_have_formed(const struct adoption *a, uint64_t cluster_id);
/* Such an array for people; free(). */
char *adopt_members_describe(const json_t *members);
/* What a member without a leader should do about such an array of foreign ones (free()), or NULL if it
 * is empty. */
char *adopt_members_advise(const json_t *foreign);

/* Asks all of a->members in another process, because an unreachable one takes seconds. Begin with
 * zeros. members_probe_take returns {peer URL: enum member_state} once, or NULL. */
struct members_probe {
    pid_t pid; /* 0: none is running. */
    int fd;
};
void members_probe_start(struct members_probe *p, const struct adoption *a);
json_t *members_probe_take(struct members_probe *p);
void members_probe_cancel(struct members_probe *p);

/* The release of the etcd that responds there, or ""; free(). */
char *adopt_members_version(const struct adoption *a, const char *peer_url);

/* Posts a Raft message to an etcd. Reports nothing; returns NULL, or why it was not taken (free()). */
char *adopt_members_send(const struct adoption *a, const char *peer_url, uint64_t cluster_id,
                         struct bytes message);

#endif
