/* Finds the members of the adopted cluster, and asks which program each of them runs. */
#ifndef CONCLAVE_ADMIN_ADOPT_MEMBERS_H
#define CONCLAVE_ADMIN_ADOPT_MEMBERS_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>
#include "admin/adopt/member_list.h"
#include "lib/util/bytes.h"

struct adoption;

/* Both add to a->members: those that this host's running member lists (or else another known one
 * that runs Conclave), or those in the database of the stopped etcd. A source that is unavailable
 * adds nothing, and adopt_members_ask then returns false. */
bool adopt_members_ask(struct adoption *a);
void adopt_members_read(struct adoption *a);

/* Asks each member at its peer URL. Returns those that are in one of `states`. */
struct adopt_members adopt_members_in(const struct adoption *a, unsigned int states);
/* Whether any member has moved on to that cluster. */
bool adopt_members_have_formed(const struct adoption *a, uint64_t cluster_id);
/* What a member without a leader should do about these foreign members (free()), or NULL if there
 * are none. */
char *adopt_members_advise(const struct adopt_members *foreign);

/* Asks all of a->members in another process, because an unreachable one takes seconds. Begin with
 * zeros. members_probe_take replaces *ret and returns true once the process has finished. */
struct members_probe {
    pid_t pid; /* 0: none is running. */
    int fd;
    struct adopt_members asked;
};
void members_probe_start(struct members_probe *p, const struct adoption *a);
bool members_probe_take(struct members_probe *p, struct adopt_members *ret);
void members_probe_cancel(struct members_probe *p);

/* The release of the etcd that responds there, or ""; free(). */
char *adopt_members_version(const struct adoption *a, const char *peer_url);

/* Posts a Raft message to an etcd. Reports nothing; returns NULL, or why it was not taken (free()). */
char *adopt_members_send(const struct adoption *a, const char *peer_url, uint64_t cluster_id,
                         struct bytes message);

#endif
