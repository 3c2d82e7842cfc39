/* What each URL has responded in a survey. All memory is the survey's. */
#ifndef CONCLAVE_SURVEY_SOURCES_H
#define CONCLAVE_SURVEY_SOURCES_H

#include "lib/client/request.h"
#include "lib/survey/facts.h"
#include "lib/survey/pool.h"

enum { SOURCES_MAX = 128 };

/* An entry of a member list. */
struct listed {
    uint64_t id;      /* 0: unknown */
    const char *name; /* "": it has never started */
    struct texts peer_urls, client_urls;
    bool is_learner;
    bool is_connected; /* This and the rest are only in a view. */
    bool has_lag;
    int64_t lag;
    double rtt_s; /* 0: unknown */
    uint64_t wal; /* stands for the number of its WAL; 0: unknown */
};

/* A member's /conclave/view, or a bare member list. */
struct view {
    uint64_t id; /* whose view it is; 0: it is a bare list */
    uint64_t leader;
    uint64_t process; /* random for each start of that member's raftd; 0: unknown */
    struct listed *members;
    size_t count;
    struct texts standbys; /* their peer URLs */
};

/* Which cluster a response comes from. etcd and early releases do not say all of it. */
struct history {
    uint64_t cluster_id; /* 0: unknown */
    uint64_t incarnation;
    bool has_incarnation;
};

/* From two hexadecimal numbers; "": unknown. */
struct history history_of(const char *cluster_id, const char *incarnation);

struct source {
    const char *url;
    enum member_port port;
    const char *host; /* of a trust port: the name of its host */
    bool is_given;    /* one of survey_args.client_urls */
    bool is_relayed;  /* It stands for a report over the peer connections; no port was asked. */
    bool
        is_asked; /* A request has reached the host, or has had an address and the time for that. */
    struct contact contact;
    struct history history;
    uint64_t id;                    /* of the member whose metrics `page` has; else 0 */
    const struct facts *page;       /* its /metrics; NULL: it gave none */
    const struct facts *unverified; /* the same, if its certificate was refused: anybody's word */
    struct view view;
    struct peer_head peer;
};

/* Each takes a response in. The text is copied; an invalid one adds nothing. */
void source_read_metrics(struct arena *pool, struct source *s, const struct facts *page);
void source_read_view(struct arena *pool, struct source *s, struct bytes json);
/* The response of a peer port, or of /v2/members. */
void view_read_etcd_list(struct arena *pool, struct view *v, const char *json);

/* Whether this is a peer or client URL of the member, and the member of the list that has it. */
bool listed_has_url(const struct listed *m, const char *url);
const struct listed *view_find_url(const struct view *v, const char *url);
const struct listed *view_find_id(const struct view *v, uint64_t id);

#endif
