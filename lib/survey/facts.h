/* Look-ups in a page of /metrics. Each accepts NULL as a page without metrics. */
#ifndef CONCLAVE_SURVEY_FACTS_H
#define CONCLAVE_SURVEY_FACTS_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"

enum metric {
#define METRIC(id, name) id,
#include "lib/survey/metrics.def"
#undef METRIC
};

struct facts {
    const char *page;
    double asked_s, answered_s; /* Unix time on this host */
};

/* The first sample whose labels begin with `labels`, such as `dir="wal"`. NAN: there is none. */
double fact_at(const struct facts *f, enum metric m, const char *labels);
double fact(const struct facts *f, enum metric m);
bool fact_is(const struct facts *f, enum metric m);       /* above 0 */
int64_t fact_count(const struct facts *f, enum metric m); /* -1: absent or absurd */
bool facts_have_state(const struct facts *f, const char *state);

struct label {
    char text[128]; /* "": absent */
};
struct label fact_label(const struct facts *f, enum metric m, const char *name);
struct label facts_setting(const struct facts *f, const char *flag);

/* for (struct sample s = {0}; facts_next(f, m, &s);) */
struct sample {
    const char *labels; /* the line after the name */
    double value;
};
bool facts_next(const struct facts *f, enum metric m, struct sample *s);
struct label sample_label(const struct sample *s, const char *name);

struct bucket {
    double low, high; /* `high` may be infinite */
};
/* Finds the bucket of a histogram that holds the quantile. The rank is rounded down, so one slow
 * sample never decides. Returns false with fewer than two samples. */
bool fact_quantile(const struct facts *f, enum metric m, const char *labels, double quantile,
                   struct bucket *ret);

int64_t facts_disk_free(const struct facts *f, const char *dir); /* "data" or "wal"; -1: unknown */
/* The earliest end of a certificate that the page of a member or a proxy names; 0: none. */
int64_t facts_certificate_expiry(const struct facts *f);
/* Its clock minus this host's. A slow response is no offset. NAN: unknown. */
double facts_clock_offset_s(const struct facts *f);

/* A running transfer of the keyspace. A total or a time of 0 is unknown. */
struct transfer_fact {
    const char *kind, *doing; /* "send", "sends its keyspace to a member" */
    uint64_t bytes, total, remaining_s;
};
/* for (size_t position = 0; facts_next_transfer(f, &position, &t);) */
bool facts_next_transfer(const struct facts *f, size_t *position, struct transfer_fact *ret);

/* Appends the lines of `page` that metrics.def names. */
void facts_select(struct bytes page, struct buf *out);
/* The route for only those lines, for slow links. Other servers ignore the query. */
#define FACTS_PATH "/metrics?brief"

#endif
