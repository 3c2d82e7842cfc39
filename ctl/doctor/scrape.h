/* A page fetched from a member, and look-ups in the text of /metrics. */
#ifndef CONCLAVE_CTL_DOCTOR_SCRAPE_H
#define CONCLAVE_CTL_DOCTOR_SCRAPE_H

#include <stdbool.h>

struct ctl;

struct scrape {
    char *text, *error; /* exactly one is set */
    bool is_unreachable;
    double asked_s, answered_s; /* Unix time on this host */
};

/* Takes at most --command-timeout. */
void scrape_fetch(struct ctl *c, const char *url, const char *path, struct scrape *ret);
void scrape_fini(struct scrape *s);

/* A series is a name, optionally with its first labels: `name` or `name{a="b"`. */
double scrape_value(const struct scrape *s, const char *series);      /* NAN: absent */
char *scrape_first_label(const struct scrape *s, const char *series); /* NULL: absent; free() */

struct bucket {
    double low, high; /* `high` may be infinite */
};
/* Finds the bucket of a histogram that holds the quantile. The rank is rounded down, so one
 * slow sample never decides. Returns false with fewer than two samples. */
bool scrape_quantile(const struct scrape *s, const char *series, double quantile,
                     struct bucket *ret);

#endif
