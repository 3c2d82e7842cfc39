/*
 * Whether a trust directory is still on the machine that it was made for.
 *
 * A cloned disk has the same keys, and often the same host name and machine ID. What differs is the
 * network: the IP addresses and the MAC addresses. trustd keeps those in the file `machine`. They
 * are a guard against mistakes and no credential, since a copy has the key.
 *
 * Whoever has a member's IP address is that member to all others, so new hardware alone changes
 * nothing. The functions may ask a name server.
 */
#ifndef CONCLAVE_TRUST_MACHINE_H
#define CONCLAVE_TRUST_MACHINE_H

#include "lib/trust/host.h"

enum trust_placement {
    TRUST_AT_HOME,
    TRUST_DISPLACED, /* the same machine, without the host's address */
    TRUST_UNSURE,    /* without the host's address, and no machine is on record */
    TRUST_COPIED,    /* another machine, or another one has moved the host to its own address */
};

enum trust_placement trust_placement(const char *dir, const struct trust_host *host);

/* Declares this machine the host's own, also if it is about to get `next_address` (NULL: none). */
int trust_machine_record(const char *dir, const struct trust_host *host, const char *next_address,
                         struct trust_error *e);
bool trust_machine_is_recorded(const char *dir, const struct trust_host *host);
/* The IP address from which the recorded machine has reached the members, or ""; free(). */
char *trust_machine_source(const char *dir, const struct trust_host *host);

/* Links the host's files into a new directory below authority/, which *ret_path names (free()). */
int trust_keep_aside(const char *dir, char **ret_path, struct trust_error *e);

/* Tells each member that responds what became of this key here: "copy", "displaced" or "settled".
 * If one says that the key is revoked, the host records that. A host with the CA key needs the word
 * of half of the members. */
void trust_announce(const char *dir, const char *placement);

#endif
