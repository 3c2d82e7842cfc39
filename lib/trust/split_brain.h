/* Keeps a host that is no member from following a rescue or restore while its cluster still works. */
#ifndef CONCLAVE_TRUST_SPLIT_BRAIN_H
#define CONCLAVE_TRUST_SPLIT_BRAIN_H

#include "lib/trust/host.h"

/* If the bundle drops most of the members that the host knows, and these may still have a quorum:
 * the dropped ones as a new {NAME: ADDRESS}. Otherwise NULL, also once they have shown no quorum for
 * five minutes. One that knows of the sender's removal is returned alone, and needs no quorum.
 * `request` is that of a refresh. Blocks only if the bundle drops at least half. */
json_t *trust_find_working_members(const char *dir, const char *key, const json_t *request,
                                   const json_t *known, const json_t *bundle,
                                   const struct trust_host *host);
/* Notes that this host's members have a quorum beside a rescued member, so that their next outage does not
 * take the host or its proxy to the rescued member. */
void trust_note_split(const char *dir);

/* Whether the sender of an overview, a bundle or a refusal has given up most of the members that this host
 * knows, as a rescued member has. `response` may be NULL. */
bool trust_is_other_side(const char *dir, const json_t *response);
/* Whether a command may turn to that side. It may if none of this host's own members has responded and no
 * split is noted, because they may really be lost. *e has their best error, if any, and gets the refusal. */
int trust_allow_other_side(const char *dir, struct trust_error *e);

#endif
