/*
 * Gives a host another address, and finds members that have done so, also without a quorum.
 *
 * A member has the CA key, so it changes its own record and certificate, and marks the record as
 * `moving`. It then tells each other member that it can reach, by their keys, and both note where the
 * other is. Of two members, the one that moves later so meets the earlier one. The notes enter the file
 * `members`, where raftd finds the new addresses. Once Raft has a quorum, the registry spreads as
 * usual. The member's trustd then changes its peer URL in Raft, and clears the mark.
 *
 * A *plan* is {NAME: ADDRESS}, as the administrator has typed it. The address of another host is
 * only a place to look, and is never stored unless that host has said so.
 */
#ifndef CONCLAVE_TRUST_RENUMBER_H
#define CONCLAVE_TRUST_RENUMBER_H

#include "lib/trust/host.h"
#include "lib/trust/records.h"

/* The members and standbys: a new {NAME: ADDRESS}. */
json_t *registry_places(const json_t *registry);
/* TRUST_CONFLICT: another of `places` has the address, and the plan gives it no other. */
int trust_check_place(json_t *places, const char *name, const char *address, const json_t *plan,
                      struct trust_error *e);
void registry_renumber(json_t *registry, const char *id, const char *address);

/* Notes that the member with the key `id` is at `address`, until its `record` has another address. */
int trust_note_place(const char *dir, const char *id, struct host_record record,
                     const char *address, struct trust_error *e);
/* Where to call that member; free(). */
char *trust_place_of(const char *dir, const char *id, struct host_record record);

/* What a member has learned from the others. Zeroed at first. */
struct trust_meeting {
    json_t *places;    /* as another member knows them, or else as this one does */
    json_t *unreached; /* {NAME: why} */
    json_t *refusal;   /* the last response with an error */
    bool has_majority;
    bool is_dismissed; /* another member says that this host is none any more */
};
void trust_meeting_fini(struct trust_meeting *m);

/* On a host with the CA: calls each other member, at its planned and then at its known address. With
 * `has_moved`, both sides note where the other is. Fails if this host was removed, or if a member
 * says so and no majority accepts it. */
int trust_meet(const char *dir, const json_t *plan, bool has_moved, struct trust_meeting *m,
               struct trust_error *e);
/* Asks each other member, except the keys of `skipped`, whether it sees a machine with this host's
 * key. Returns the response to `locate` of one that does, preferably one with `responds`, or NULL. */
json_t *trust_ask_for_original(const char *dir, const json_t *plan, const json_t *skipped);
/* On a host with the CA, while its trustd is stopped: changes its record and its certificate. */
int trust_renumber_member(const char *dir, const char *address, struct trust_error *e);
/* Whether the member's peer URL has yet to follow. */
bool trust_is_moving(const char *dir, const struct trust_host *host);

/* On other hosts: refreshes the files from a member at one of the plan's addresses, or else at a
 * known one. A rescued member is followed only if a refresh would follow it. */
int trust_find_members(const char *dir, json_t *plan, struct trust_error *e);
int trust_renumber_standby(const char *dir, const char *address, json_t *plan,
                           struct trust_error *e);

#endif
