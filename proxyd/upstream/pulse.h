/*
 * Asks a member five times per election timeout whether proxies should use it, and notices when it
 * falls silent. The member responds from memory, so a slow disk or a slow quorum delays nothing here.
 * etcd does not know the question, and is asked only once, unless the pulse is the only check.
 */
#ifndef CONCLAVE_PROXYD_PULSE_H
#define CONCLAVE_PROXYD_PULSE_H

#include <stdbool.h>
#include <stdint.h>
#include "proxyd/upstream/fitness.h"

struct http_client;
struct proxyd;
struct pulse;

struct pulse_args {
    const struct proxyd *p;
    struct http_client *client; /* borrowed for the pulse's life */
    /* It then also requires a leader, and asks a server that reports no state once a second. */
    bool is_only_check;
    uint64_t (*bytes_received)(void *user); /* A change is a sign of life. */
    void (*on_news)(void *user);            /* pulse_fitness may have changed */
    void (*on_beat)(void *user); /* five times per election timeout, once that is known */
    void *user;
};

struct pulse *pulse_new(const struct pulse_args *args);
void pulse_free(struct pulse *p); /* accepts NULL */
/* FITNESS_SILENT, FITNESS_STALLED or FITNESS_FIT. FITNESS_UNKNOWN if the member has not told, and for
 * NULL. */
enum fitness pulse_fitness(const struct pulse *p);
/* Its share of the connection's calls, open and in total. 0 for NULL. */
uint64_t pulse_open_calls(const struct pulse *p);
uint64_t pulse_calls_total(const struct pulse *p);

#endif
