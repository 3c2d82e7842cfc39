/* The state that members.c and members_cluster.c keep, and that members_report.c describes. */
#ifndef CONCLAVE_PROXYD_MEMBERS_INTERNAL_H
#define CONCLAVE_PROXYD_MEMBERS_INTERNAL_H

#include "lib/log/log_pace.h"
#include "proxyd/upstream/endpoint.h"
#include "proxyd/upstream/list_cache.h"
#include "proxyd/upstream/pin.h"
#include "proxyd/upstream/refusers.h"

enum { ENDPOINTS_MAX = 64 /* numbers are bits */ };

struct members {
    struct proxyd *p;
    struct endpoint *endpoints[ENDPOINTS_MAX]; /* by number */
    unsigned int next;                         /* round robin */
    unsigned int steady; /* for members_pick_steady; ENDPOINTS_MAX: none yet */
    uint64_t fittest;    /* bits of the endpoints that get requests */
    struct pin pin;
    struct refusers refusers;
    struct log_pace refusal_pace;
    size_t member_count; /* of the pinned cluster; 0: no list has told */
    struct list_cache cache;
    struct peer_poll *poll;     /* NULL with proxy-endpoints */
    struct endpoint_sync *sync; /* NULL without an interval */
    struct scout *scout;
    struct tls_context *tls, *peer_tls; /* for https:// */
    struct loop_timer *tick;
    uint64_t tick_count;
    uint64_t added_tick, led_tick; /* when an endpoint was last added, and one had a leader */
    char *own_address;             /* of a managed member's or standby's host; otherwise NULL */
    bool has_list;
    void (*on_change)(void *user), (*on_epoch)(void *user);
    void *change_user;

    unsigned int outage_ticks; /* for how long no member has served */
    struct log_pace outage_pace;
    bool is_outage_logged;
    struct buf unavailable_text;
    char *status; /* as the supervisor has it */
};

/* Calls its body with each endpoint that is in the member list. */
#define FOR_EACH_ENDPOINT(e, m)                                                                    \
    for (size_t e##_number = 0; e##_number < ENDPOINTS_MAX; e##_number++)                          \
        for (struct endpoint *e = (m)->endpoints[e##_number]; e != NULL && !e->is_gone; e = NULL)

/* Whether each URL seems to lead to one member only, so that another connection would find no other. */
bool members_have_own_urls(const struct members *m);
/* Once a second: tells the log and the service manager whether members serve, and why not. */
void members_report(struct members *m);

enum {
    CONNECT_TICKS = 2, /* the first choice of a cluster waits no longer for a silent endpoint */
};

/* members_cluster.c */
bool members_is_managed(const struct members *m);
bool members_has_leader(const struct endpoint *e);
void members_begin_epoch(struct members *m, uint64_t revision);
void members_pin_cluster(struct members *m, uint64_t cluster_id, const char *why);
bool members_is_led(const struct members *m);
bool members_is_outage(const struct members *m);
bool members_must_stay(const struct members *m);
const struct endpoint *members_own_member(const struct members *m);
void members_follow_host(struct members *m, uint64_t cluster_id, struct incarnation incarnation,
                         bool is_own);
void members_learn_marks(struct members *m);
void members_update_pin(struct members *m);
void members_log_foreign(const struct members *m, struct endpoint *e);

#endif
