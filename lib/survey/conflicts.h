/* Chooses the cluster that a survey is about, and finds the responses that do not fit it. */
#ifndef CONCLAVE_SURVEY_CONFLICTS_H
#define CONCLAVE_SURVEY_CONFLICTS_H

#include "lib/survey/survey.h"

struct subject {
    struct survey *survey;
    const struct source *first;  /* The first that named a member decides which cluster is meant. */
    const struct source *leader; /* Both may be NULL. */
    bool is_pinned;              /* The survey's `pin` has decided, and `first` fits it. */
};

/* Also sets the survey's `history` and `list`. */
struct subject subject_choose(struct survey *s, const struct view *given);
/* Whether the response comes from another cluster, or another history of the subject. */
bool subject_excludes(const struct subject *subject, const struct source *s);
/* The name of the member that has responded there, or else the URL. */
const char *subject_name_of(const struct subject *subject, const struct source *s);
/* Fills the survey's `conflicts` and `other_clusters`, once the quorum is known. */
void subject_list_conflicts(const struct subject *subject);

/* By a member's metrics: 1 if it is connected to that one, 0 if not, -1 if it does not know it. */
int source_hears(const struct source *s, uint64_t id);

#endif
