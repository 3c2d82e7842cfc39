/* The lists and watchers of the workload "apiserver", and what they are compared with. */
#ifndef CONCLAVE_BENCH_APISERVER_READS_H
#define CONCLAVE_BENCH_APISERVER_READS_H

#include "bench/load.h"
#include "lib/util/macros.h"

struct apiserver_model {
    int64_t *revisions; /* the mod_revision of each key; negated while an update is in flight */
    int64_t revision;   /* the highest one that the store has reported */
};

enum lister_mode {
    LISTER_LEARN,  /* fills the model from all keys */
    LISTER_PAGES,  /* lists parts of the key space with their values, each at one revision */
    LISTER_VERIFY, /* compares all keys with the model */
};

struct lister {
    const struct load_options *options;
    struct apiserver_model *model;
    enum lister_mode mode;
    uint64_t next, end; /* the keys that the list has left */
    int64_t revision;   /* of the list; 0 until its first page */
    struct grpc_call call;
    struct buf response;
    uint64_t due_ns, page_count, error_count;
    struct histogram latency;
};

void lister_begin(struct lister *l, enum lister_mode mode, uint64_t first, uint64_t count);
/* Asks for the next page, unless one is in flight. A page that failed is asked for again. */
void lister_send(struct lister *l, struct grpc_client *client, uint64_t due_ns);

/* An API server has a stream for each kind of resource. */
enum { WATCH_STREAMS = 100 };

struct watch_stream {
    struct watchers *owner;
    struct grpc_call call;
    struct buf rest;
};

struct watchers {
    const struct load_options *options;
    int64_t *revisions; /* up to which each has its events */
    uint64_t created, event_count, error_count;
    struct watch_stream streams[WATCH_STREAMS];
};

void watchers_init(struct watchers *w, const struct load_options *options, int64_t revision);
void watchers_fini(struct watchers *w);
/* Creates those whose stream is not open, after their last events. */
void watchers_send(struct watchers *w, struct grpc_client *client);

NORETURN void apiserver_fail(const char *fmt, ...) PRINTF_LIKE(1, 2);
/* Of any response that begins with a header. */
int64_t apiserver_header_revision(struct bytes response);

#endif
