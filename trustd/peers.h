/*
 * What this process has observed of other hosts, by key ID. None of it is stored, or merged with the
 * observations of another CA host. Times are of the monotonic clock, and 0 means never.
 *
 * The lock of struct trustd guards the map. A pointer into the map is invalid after a wait.
 */
#ifndef CONCLAVE_TRUSTD_PEERS_H
#define CONCLAVE_TRUSTD_PEERS_H

#include <stddef.h>
#include <stdint.h>
#include "lib/trust/pki.h"
#include "trustd/requests.h"

enum { PEER_IP_BYTES = 64 };

/* A machine that uses the host's key, but is not the host in its usual place. */
struct sighting {
    char where[2 * PEER_IP_BYTES + sizeof(" and ")];
    uint64_t at_ms;
};

/* The machine from which a refresh came. */
struct machine_use {
    char mark[PKI_ID_BYTES], address[PEER_IP_BYTES];
    bool has_returned; /* The machine before the previous one had the same mark. */
    uint64_t at_ms;
};

struct sightings {
    struct sighting copy, displaced, shared;
    struct machine_use last, before;
};

/* A host that is not enrolled here, and has declared this one lost. */
struct successor {
    char name[TRUST_NAME_BYTES], address[TRUST_ADDRESS_BYTES];
    char occupant[PKI_ID_BYTES]; /* the enrolled host that had this address at first, or "" */
    uint64_t until_ms;
};

struct roll_call {
    int64_t began_ms, waits_since_ms, repeated_ms;
};

struct peer_observation {
    char *id;

    /* cluster.c */
    bool is_unlisted;        /* a CA host that was no voter in the last confirmed member list */
    bool is_revoked_in_raft; /* The local member has its revocation from Raft's leader. */

    /* certificates.c */
    uint64_t unknown_ca_since_ms; /* It shows a certificate of a CA that the registry lacks. */

    /* exchange.c */
    bool is_logged_as_too_old;

    /* introductions.c */
    struct introduction *introduction; /* owned; NULL: none */
    uint64_t introduction_until_ms;

    /* roll_call.c */
    int64_t refreshed_ms;       /* when it last asked this host for a refresh */
    struct roll_call roll_call; /* for its own removal */

    /* split.c and successors.c */
    bool has_taken_over;         /* a CA host that has declared this one lost */
    uint64_t notice_ms;          /* when it last called to say so */
    bool survives;               /* It was declared lost here, and continues. */
    struct successor *successor; /* owned; NULL: it is none */

    /* copies.c */
    struct sightings *sightings; /* owned; NULL: none */
};

/* Empty if zeroed. */
struct peer_map {
    struct peer_observation **entries; /* sorted by ID */
    size_t count;
};

/* Declares the pointer `peer`. The body must not add a peer. */
#define FOR_EACH_PEER(peer, map)                                                                   \
    for (struct peer_observation * peer, **peer##_at = (map)->entries;                             \
         peer##_at != NULL && peer##_at < (map)->entries + (map)->count && (peer = *peer##_at);    \
         peer##_at++)

void peers_fini(struct peer_map *map);
/* Never NULL: an unknown host has an empty observation. */
const struct peer_observation *peers_get(const struct peer_map *map, const char *id);
/* Adds the host if it is unknown. */
struct peer_observation *peers_edit(struct peer_map *map, const char *id);
/* Drops the empty observations. */
void peers_prune(struct peer_map *map);

/* Copies `introduction`. NULL deletes the present one. */
void peer_set_introduction(struct peer_observation *peer, const struct introduction *introduction);

#endif
