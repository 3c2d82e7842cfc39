/*
 * The workload "apiserver": what Kubernetes' API server asks of a store that --fill has filled and
 * that nobody else writes to. It updates random objects at a fixed rate, comparing the mod_revision
 * that it knows, lists them in pages, and watches all of them in equal parts.
 *
 * It knows every acknowledged revision. A response, list or event that contradicts them ends the
 * program with status 1, and a run ends with a list of all keys. Lost connections move to the next
 * endpoint, and requests are repeated until they succeed.
 *
 * Each interval prints a line of JSON. Latencies count from when a request was first due.
 */
#ifndef CONCLAVE_BENCH_APISERVER_H
#define CONCLAVE_BENCH_APISERVER_H

#include "bench/load.h"

/* Like load_run. */
int apiserver_run(const struct load_options *options, void (*go)(void *user), void *user,
                  struct load_result *ret);

#endif
