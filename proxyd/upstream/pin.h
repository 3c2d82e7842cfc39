/*
 * The one cluster that a proxy serves, and the rules for choosing it. The rules are pure functions of
 * what the endpoints report; proxyd/upstream/README.md explains them.
 */
#ifndef CONCLAVE_PROXYD_PIN_H
#define CONCLAVE_PROXYD_PIN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "proxyd/upstream/cluster_list.h"
#include "proxyd/upstream/probe.h"

struct pin {
    uint64_t cluster_id; /* 0: none is chosen yet */
    uint64_t revision;   /* the highest that it has reported in this epoch */
    uint64_t epoch;      /* counts restores */
    struct incarnation incarnation;
    uint64_t left; /* the incarnation that was served before that one, or 0 */
    struct left_clusters left_clusters;
    struct marks left_marks; /* of the incarnations that were served before */
};
/* Rules out a return to the pinned cluster, which is about to be replaced. */
void pin_leave_cluster(struct pin *pin);
bool pin_has_left_cluster(const struct pin *pin, uint64_t cluster_id);
/* Whether that incarnation is known to be older than the pinned one. */
bool pin_has_left(const struct pin *pin, struct incarnation incarnation);
/* Whether such a member gets requests. One that reports no incarnation fits any. One that
 * awaits its marks fits only until the pin has some. */
bool pin_admits(const struct pin *pin, const struct identity *identity);
/* Whether it may have bootstrapped again: the same settings give the same ID, and incarnation 0. */
bool pin_suspects_wipe(const struct pin *pin, const struct identity *identity, bool was_empty);
/* Whether it has certainly done so: it was not restored, and its marks are new to the proxy. */
bool pin_is_second_bootstrap(const struct pin *pin, uint64_t cluster_id,
                             const struct incarnation *incarnation);
/* For a member of the pinned cluster in another incarnation: a few words, and a clause to be freed. */
const char *pin_cause(const struct pin *pin, const struct incarnation *other);
char *pin_explain(const struct pin *pin, const struct incarnation *other);
bool pin_has_served(const struct pin *pin, const struct marks *marks);
/* Returns whether the pin has learned a mark. */
bool pin_note_marks(struct pin *pin, const struct identity *identity);
void pin_note_revision(struct pin *pin, const struct identity *identity);

/* A connected endpoint. */
struct pin_vote {
    uint64_t cluster_id, member_id;
    uint64_t first_revision; /* when the proxy connected */
    bool has_leader;         /* also while the first check is in flight */
    struct incarnation incarnation;
};
struct pin_ballot {
    const struct pin_vote *votes;
    size_t vote_count;
    size_t endpoint_count;
    size_t member_count; /* of the pinned cluster; without a member list, the endpoint count */
    bool is_complete;    /* every endpoint has had the time to connect */
    bool is_outage;      /* no admitted member has had a leader for longer than an election takes */
    bool is_managed;     /* only hosts that the administrator has enrolled can be endpoints */
};
/* The cluster to serve from now on, which is the pinned one unless a rule says otherwise. */
uint64_t pin_choose(const struct pin *pin, const struct pin_ballot *ballot);
/* The same for the incarnation of the pinned cluster. */
struct incarnation pin_choose_incarnation(const struct pin *pin, const struct pin_ballot *ballot);

#endif
