/*
 * Asks a member five times per election timeout whether proxies should use it, and notices when it
 * falls silent. The member responds from memory, so a slow disk or a slow quorum delays nothing here.
 * etcd and releases up to 0.2.0 do not know the question, and are asked only once.
 */
#ifndef CONCLAVE_PROXYD_PULSE_H
#define CONCLAVE_PROXYD_PULSE_H

#include "proxyd/upstream/fitness.h"

struct pool;
struct proxyd;
struct pulse;

struct pulse_args {
    const struct proxyd *p;
    struct pool *pool;           /* must stay open for the pulse's life */
    void (*on_news)(void *user); /* pulse_fitness may have changed */
    void (*on_beat)(void *user); /* five times per election timeout, once that is known */
    void *user;
};

struct pulse *pulse_new(const struct pulse_args *args);
void pulse_free(struct pulse *p); /* accepts NULL */
/* FITNESS_SILENT, FITNESS_STALLED or FITNESS_FIT. FITNESS_UNKNOWN if the member has not told, and for
 * NULL. */
enum fitness pulse_fitness(const struct pulse *p);

#endif
