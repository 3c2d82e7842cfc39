/* Keeps a host and its commands from following a rescue or restore while its cluster still works. */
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

/* What a command has heard from the members that it has asked so far. Zeroed at first. The addresses are
 * borrowed. Commands never choose a side: the refresh does that, or trustd on a host with the CA. */
struct trust_poll {
    struct trust_error best; /* of the members on this host's side */
    const char
        *other_side;     /* a member that accepts this host, but has given up most of its members */
    const char *refuser; /* a member that says that this host was removed */
    size_t refusals;
};

/* Whether the sender of an overview, a member list, a bundle or a refusal has given up most of the members
 * that this host knows, as a rescued member has. `response` may be NULL. */
bool trust_is_other_side(const char *dir, const json_t *response);
/* Notes a response with TRUST_REMOVED, and returns whether enough members agree to believe it. */
bool trust_poll_confirms_removal(struct trust_poll *p, const char *dir, const char *address,
                                 const json_t *response);
/* Explains why no member has served the command. Returns -1. */
int trust_poll_fail(const struct trust_poll *p, struct trust_error *e);

#endif
