/* Why a member is missing, by what its ports have responded, and what to do about it. */
#ifndef CONCLAVE_SURVEY_CAUSES_H
#define CONCLAVE_SURVEY_CAUSES_H

#include "lib/survey/survey.h"
#include "lib/util/process/pod.h"

/* A later cause can explain an earlier one, at the same member or at another. */
enum cause {
    CAUSE_NONE,
    CAUSE_UNWELL,
    CAUSE_CLIENT_URL,
    CAUSE_NO_LEADER,
    CAUSE_LOG_CONFLICT,
    CAUSE_NOT_STARTED,
    CAUSE_EMPTY,
    CAUSE_UNREACHABLE,
    CAUSE_STOPPED,
    CAUSE_SILENT,
    CAUSE_RUNS_ETCD,
    CAUSE_UNRESOLVED,
    CAUSE_CLIENT_PORT,
    CAUSE_PEER_PORT,
    CAUSE_PROTOCOL,
    CAUSE_PEER_URL,
    CAUSE_CERTIFICATE,
    CAUSE_OTHER_CA,
    CAUSE_MISSED_ROTATION,
    CAUSE_REMOVED,
    CAUSE_DISK_FULL,
    CAUSE_EXPIRED,
    CAUSE_CLOCK,
    CAUSE_SPLIT,
};

/* For advice that gives up a member. One that has exited cannot tell a survey what it holds. */
#define ADVICE_KEEP_DATA                                                                           \
    "Before you replace or remove a member, read its journal and keep a copy of its data directory: it may have the only copy of some writes."

#define ADVICE_LOG_CONFLICT                                                                        \
    "Members ignore each other because their data differs, and their journals say why. Decide which side has the right data (docs/emergencies.md#data-differs). " ADVICE_KEEP_DATA

#define POD_KEEP_DATA                                                                              \
    "Before you replace a member, read " POD_LOGS                                                  \
    " and keep a copy of its volume: it may have the only copy of some writes."
#define POD_LOG_CONFLICT                                                                           \
    "Members ignore each other because their data differs. Decide which side has the right data (docs/emergencies.md#data-differs). " POD_KEEP_DATA
#define POD_SEE "See " POD_LOGS " and `kubectl describe pod POD`."

#define POD_CLEAN "`kubectl exec -it POD -- conclave clean`"

/* Below this, a member's state is disk-full. */
enum { DISK_FULL_BYTES = 16 << 20 };

enum cause cause_of_member(const struct survey_member *m);
/* The weightiest among the members, and among the refusals at other URLs. */
enum cause cause_of_cluster(const struct survey *s);
const char *cause_advice(enum cause cause);

/* The most that any of its ports has shown. */
enum reach survey_reach_of(const struct survey_member *m);
/* The voters that are not known to be without a leader. */
int survey_count_unseen(const struct survey *s);
/* False only if so many voters are seen without a leader that the rest is no majority. Then each
 * acknowledged write is at a member that responds, or was lost with the disks of the empty ones. */
bool survey_majority_may_work(const struct survey *s);

#endif
