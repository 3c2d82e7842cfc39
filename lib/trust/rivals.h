/* Keeps a host that is no member from following a rescue or restore while its cluster still works,
 * and leads it back once that cluster has removed the rescued member. */
#ifndef CONCLAVE_TRUST_RIVALS_H
#define CONCLAVE_TRUST_RIVALS_H

#include "lib/trust/host.h"

/* If the bundle drops most of the members that the host knows, and these may still have a quorum:
 * the dropped ones as a new {NAME: ADDRESS}. Otherwise NULL, also once they have shown no quorum for
 * five minutes. Blocks only if the bundle drops them. */
json_t *trust_find_working_members(const char *dir, const char *key, const json_t *known,
                                   const json_t *bundle, const struct trust_host *host);
/* A confirmed bundle of the members that this host has left for a rival, if they have removed that
 * rival; otherwise NULL. `request` is that of a refresh. Blocks only if it has left any. */
json_t *trust_find_way_back(const char *dir, const char *key, const json_t *request,
                            const struct trust_host *host);
/* Before a host that is no member believes that it was removed. The member that says so may be a rival
 * whose own removal this host has missed, so trust_find_way_back will ask the members that it knows now. */
void trust_doubt_removal(const char *dir, const char *key);
/* After the bundle of the way back is installed. */
void trust_forget_way_back(const char *dir);
/* Notes that this host's members have a quorum beside a rival, so that their next outage does not
 * take the host or its proxy to the rival. */
void trust_note_split(const char *dir);

#endif
