/* Leads a host back from a rescue or restore if its former cluster had removed the rescued member before. */
#ifndef CONCLAVE_TRUST_WAY_BACK_H
#define CONCLAVE_TRUST_WAY_BACK_H

#include "lib/trust/call.h"
#include "lib/trust/host.h"

/* Before the host follows the bundle: records the members that it drops, and the files that verify them. */
void trust_keep_way_back(const char *dir, const struct trust_peer *peer, json_t *dropped,
                         const json_t *bundle);
/* For every bundle: lets the host ask those recorded members that the bundle declares lost. */
void trust_open_way_back(const char *dir, const json_t *bundle);
/* Asks the members that this host has left in order to follow a rescued member. If they had removed that
 * member before, it installs their bundle and returns 1, or -1. A host that no longer trusts their CA, or
 * has become a member, writes TRUST_CONTESTED_FILE instead. Otherwise 0. Blocks only if it has left any.
 * A host that knew only two members has no way back. */
int trust_take_way_back(const char *dir, const char *key, const json_t *request,
                        const struct trust_host *host, struct trust_error *e);
/* What those members claimed when trust_take_way_back last declined to return, or NULL; free(). */
char *trust_describe_conflict(const char *dir);
#define TRUST_CONFLICT_ADVICE                                                                      \
    "If this side has the right data, stop those members for good. Otherwise get a token from them, and run `conclave join` here, with this host's --proxy or --standby (docs/emergencies.md#a-member-belongs-to-another-cluster)."
/* Whether the host cannot tell which side is the rightful one, and serves neither until it joins again. */
bool trust_is_contested(const char *dir);
const char *trust_contested_advice(const char *dir);
/* Before a host that is no member believes that it was removed. The report may come from a rescued member
 * whose own removal this host has missed, so trust_take_way_back will ask the members that it knows now. */
void trust_note_unconfirmed_removal(const char *dir, const char *key);

#endif
