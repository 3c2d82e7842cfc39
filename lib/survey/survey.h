/* The state of a whole cluster. README.md says who fills it and who reads it. */
#ifndef CONCLAVE_SURVEY_SURVEY_H
#define CONCLAVE_SURVEY_SURVEY_H

#include "lib/survey/sources.h"

/* JSON has these. Users see the five of condition.h. */
enum survey_state {
    STATE_UP,
    STATE_CONNECTED,
    STATE_NO_LEADER,
    STATE_CUT_OFF,
    STATE_CATCHING_UP,
    STATE_STALLED,
    STATE_UNDER_REPAIR,
    STATE_DIFFERS,
    STATE_DOWN,
    STATE_NOT_STARTED,
    STATE_FOREIGN,
    STATE_EMPTY, /* Its host runs without data, and waits to be added again. */
};

struct survey_member {
    const struct listed *listed;
    const char *name; /* Its ID or URL stands in for a missing one. */
    uint64_t id;      /* 0: unknown */
    enum survey_state state;
    bool is_leader;
    bool is_available;
    bool is_displaced; /* Another member or cluster responds at one of its URLs. */
    bool has_rival;    /* That one is not in this cluster's member list. */
    bool shares_url;   /* Another member advertises one of its client URLs too. */
    bool runs_etcd;    /* It is unavailable because the others have moved to Conclave. */
    bool has_full_disk;
    const struct facts *facts; /* its own metrics; NULL: it could not be asked */
    /* For each port, the URL with the most evidence. NULL: none was asked. */
    const struct source *ports[PORT_COUNT];
    int64_t lag;         /* -1: unknown */
    int64_t last_backup; /* Unix time; -1: none */
    /* Of an unavailable member: one that ignores it for its log, or that it ignores. NULL: none. */
    const char *conflicts_with;
    /* From visit.h: */
    const char *rpc_error, *alarm; /* NULL: none */
    bool has_status;
};

/* A response that does not fit the cluster. */
struct conflict {
    const char *text;
    bool is_split;
    /* Of a split: this host's side is silent, and may have been lost and rescued. */
    bool is_uncertain;
    bool is_outvoted;   /* It is in another cluster and has no leader; the rest has a quorum. */
    const char *advice; /* NULL: the usual one */
};

struct certificate {
    const char *name;
    enum { FROM_MEMBER, FROM_ENDPOINT, FROM_FILE, FROM_REGISTRY } source;
    int64_t expires;
    bool is_managed, is_overdue;
};

/* The result of a rehearsed restore. Times are Unix milliseconds, and 0 is "none" throughout. */
struct survey_rehearsal {
    int64_t timeline; /* 0: no member's service rehearses */
    int64_t time_ms, first_revision, last_revision, first_ms, last_ms, competitor;
    bool is_broken;
};

struct offsite_problem {
    const char *text;
    const char *advice; /* NULL: the usual one */
};

/* The newest that any member knows of the off-host backups. Times are Unix seconds; 0: none. */
struct survey_offsite {
    bool is_unread; /* The services have failed since their start, so there may be backups. */
    bool is_on, is_expected;
    int64_t backup_time, gap_time, interval_s;
    int64_t archive_time; /* -1: there are only backups */
    int64_t failing_s;    /* of the member that has been failing longest */
    const char *failing_host;
    struct survey_rehearsal rehearsal;
    int64_t damage_time, trial_time, trial_revision;
    /* The worst comes first. A gap or past corruption is none, since nothing could end it. */
    struct offsite_problem *problems;
    size_t problem_count;
};

/* They are also exit statuses. */
enum status_verdict { STATUS_HEALTHY, STATUS_DEGRADED, STATUS_FAILED };

/* Begin with zeros. Everything that it points to is in `pool`. */
struct survey {
    struct arena pool;
    struct source *sources[SOURCES_MAX];
    size_t source_count;
    bool has_auto_membership; /* as far as the caller knows; set before the run */
    struct history pin;       /* what this host's proxy serves, or zeros; likewise */

    /* The conclusions: */
    struct history history;
    struct view list; /* the leader's if possible; empty if nobody gave one */
    struct survey_member *members;
    size_t member_count;
    const char *leader; /* its name; NULL: unknown */
    const char *led;    /* a member or URL that says, on any port, that it has a leader; or NULL */
    bool has_quorum;
    int voters, voters_available, failures_tolerated;
    const struct facts *replicated; /* the best page for what all members share; or NULL */
    int64_t standby_count;
    int64_t cluster_version;      /* 0: unknown */
    struct texts version_holders; /* the members that keep it from rising */
    struct texts alarms;
    struct conflict *conflicts;
    size_t conflict_count;
    struct texts other_clusters; /* URLs that lead to unrelated ones */
    struct certificate *certificates;
    size_t certificate_count;
    const char *backup_host;
    int64_t backup_time; /* 0: none is known */
    struct survey_offsite offsite;

    /* From verdict.h: */
    enum status_verdict verdict;
    struct texts problems;
};

void survey_fini(struct survey *s);
/* NULL if the URL is there already, or there is no room. */
struct source *survey_add_source(struct survey *s, const char *url, enum member_port port);
struct source *survey_find_source(const struct survey *s, const char *url);
/* Draws the conclusions from the sources. The list `given` may be NULL; it counts if no source has a view. */
void survey_conclude(struct survey *s, const struct view *given);

void survey_add_certificate(struct survey *s, struct certificate c); /* unless `expires` is 0 */
/* Chooses the newest of the members' backups and this other one, whose time may be 0. */
void survey_choose_backup(struct survey *s, const char *host, int64_t time);

const char *survey_state_name(enum survey_state state);
const char *survey_role_name(const struct survey_member *m);
/* The member's client URL if that gave no metrics; else NULL. */
const struct source *survey_failure_of(const struct survey_member *m);
/* Whether the source failed, and is no member's. */
bool survey_is_other_failure(const struct survey *s, const struct source *source);
/* The end of the source's certificate, if it is known to be over; else 0. */
int64_t survey_expired_at(const struct source *source);

#endif
