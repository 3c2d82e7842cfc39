/*
 * One client URL of a member: it is dialed until it responds, and then checked once a second.
 * members.c reads the fields of the first group; the functions for requests are in members.h.
 */
#ifndef CONCLAVE_PROXYD_ENDPOINT_H
#define CONCLAVE_PROXYD_ENDPOINT_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/net/url.h"
#include "proxyd/upstream/fitness.h"
#include "proxyd/upstream/probe.h"

struct endpoint;
struct http_call;
struct pin;
struct proxyd;
struct refusers;
struct tls_context;

enum endpoint_event {
    ENDPOINT_CHANGED,
    ENDPOINT_FAILED,   /* it was lost or stopped serving, so the member list may have changed */
    ENDPOINT_RESTORED, /* its revision is below one that the cluster had before */
    ENDPOINT_BEAT,     /* as on_beat in pulse.h; nothing has changed */
};

struct endpoint_args {
    const struct proxyd *p; /* the pointers are borrowed for the endpoint's life */
    struct tls_context *tls;
    struct pin *pin;
    const struct refusers *refusers;
    unsigned int number;
    void (*on_event)(void *user, struct endpoint *e, enum endpoint_event event);
    void *user;
};

struct endpoint {
    struct endpoint_args args;
    struct url url;
    struct pool *pool;
    bool is_up;                /* connected, with a known identity */
    bool is_loop;              /* it leads back to this proxy */
    bool is_logged_as_foreign; /* on this connection */
    bool was_empty;            /* and has not caught up since, on any connection */
    bool is_wiped;             /* a linearizable read on this connection has confirmed that */
    bool is_gone;             /* from the member list, or replaced; freed when its calls are over */
    bool is_candidate;        /* of scout.h; it logs nothing */
    char *error;              /* why it was last lost; NULL while it is up and before that */
    struct identity identity; /* while it is up */
    uint64_t first_revision;  /* when this connection was opened */
    enum fitness fitness;
    uint64_t lost_ns;               /* when it was last up; 0: never */
    uint64_t dialed_ms;             /* of the connection that is being opened; or 0 */
    struct pulse *pulse;            /* while it is up */
    unsigned int passed_over_beats; /* in a row; members.c counts them */

    struct lookup *lookup;
    struct probe *probe;
    struct loop_timer *timer;
    uint64_t pause_ms;
    size_t address_turn, candidate_count; /* choose among the addresses of a name */
    enum fitness checked;                 /* by the checks alone */
    bool is_low_on_space;                 /* as of the last check that succeeded */
    bool is_checking, is_reading;         /* the first two parts of a check */
    bool lacks_readyz;                    /* etcd, or a port for gRPC alone */
    bool refuses_status;
    bool has_several_addresses;
    bool is_suspect;                           /* see endpoint_suspect */
    uint64_t revision_due, revision_due_epoch; /* that it must reach unless it was restored; or 0 */
};

struct endpoint *endpoint_new(const struct endpoint_args *args, const char *url); /* NULL: no URL */
/* Another one for the same URL. Each starts at the next address of its name. */
struct endpoint *endpoint_new_candidate(struct endpoint *of,
                                        void (*on_event)(void *user, struct endpoint *e,
                                                         enum endpoint_event event),
                                        void *user);
void endpoint_free(struct endpoint *e);           /* its calls end */
void endpoint_update_fitness(struct endpoint *e); /* after a change of the refusers */
void endpoint_reconnect(struct endpoint *e);      /* its calls end, from the loop */
/* Whether its URL is known to lead to several members. */
bool endpoint_is_shared(const struct endpoint *e);
/* It is connected and belongs to the pinned cluster. */
bool endpoint_is_usable(const struct endpoint *e);
/* Returns true if the response came from this proxy; the endpoint is then never used again. */
bool endpoint_note_loop(struct endpoint *e, const struct http_call *call);

#endif
