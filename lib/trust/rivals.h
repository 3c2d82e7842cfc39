/* Keeps a host that is no member from following a rescue or restore while its cluster still works,
 * and leads it back if that cluster had removed the rescued member before. */
#ifndef CONCLAVE_TRUST_RIVALS_H
#define CONCLAVE_TRUST_RIVALS_H

#include "lib/trust/host.h"

/* If the bundle drops most of the members that the host knows, and these may still have a quorum:
 * the dropped ones as a new {NAME: ADDRESS}. Otherwise NULL, also once they have shown no quorum for
 * five minutes. One that knows of the sender's removal is returned alone, and needs no quorum.
 * `request` is that of a refresh. Blocks only if the bundle drops at least half. */
json_t *trust_find_working_members(const char *dir, const char *key, const json_t *request,
                                   const json_t *known, const json_t *bundle,
                                   const struct trust_host *host);
/* Asks the members that this host has left for a rival. If they had removed that rival before, it installs
 * their bundle and returns 1, or -1. A host that no longer trusts their CA, or has become a member, is
 * contested instead. Otherwise 0. Blocks only if it has left any. */
int trust_take_way_back(const char *dir, const char *key, const json_t *request,
                        const struct trust_host *host, struct trust_error *e);
/* What those members claimed when trust_take_way_back last declined to return, or NULL; free(). */
char *trust_describe_conflict(const char *dir);
#define TRUST_CONFLICT_ADVICE                                                                      \
    "If this side has the right data, stop those members for good. Otherwise get a token from them, and run `conclave join TOKEN` here, with this host's --proxy or --standby (docs/managed-clusters.md)."
/* Whether the host cannot tell which side is the rightful one, and serves neither until it joins again. */
bool trust_is_contested(const char *dir);
const char *trust_contested_advice(const char *dir);
/* Before a host that is no member believes that it was removed. The member that says so may be a rival
 * whose own removal this host has missed, so trust_take_way_back will ask the members that it knows now. */
void trust_doubt_removal(const char *dir, const char *key);
/* Notes that this host's members have a quorum beside a rival, so that their next outage does not
 * take the host or its proxy to the rival. */
void trust_note_split(const char *dir);

#endif
