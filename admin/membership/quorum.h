/* Whether the cluster can do without a member, by the survey: for `leave`, `remove` and `renumber`. */
#ifndef CONCLAVE_ADMIN_QUORUM_H
#define CONCLAVE_ADMIN_QUORUM_H

#include "admin/membership/managed.h"
#include "admin/status/status_survey.h"

/* Begin with zeros. */
struct quorum {
    struct host_survey host;   /* Only `cluster` is filled. */
    struct view view;          /* the local member's; empty if that does not respond */
    const struct listed *self; /* in `view`; NULL: it is not listed */
    const char *why_no_view;   /* NULL: the local member responds */
};

/* Replaces what `q` has. It takes a few seconds if a member does not respond. */
void quorum_survey(struct quorum *q, const struct managed *m);
void quorum_fini(struct quorum *q);

/* Each `member` is one of q->view. */
const char *quorum_name_of(struct quorum *q, const struct listed *member); /* else its ID */
bool quorum_counts_on(const struct quorum *q, const struct listed *member);
/* `except` may be NULL. */
size_t quorum_count_voters(const struct quorum *q, const struct listed *except);
/* Fails, with a report, unless the cluster has a quorum with and without the member. */
int quorum_check_removal(struct quorum *q, const struct listed *member);
/* A sentence on the cluster without the member, which `q` owns. */
const char *quorum_describe_rest(struct quorum *q, const struct listed *member);
/* Fails, with a report, if a restart of the local member would stop a quorum that could be kept by
 * starting other members first. */
int quorum_check_restart(struct quorum *q);

#endif
