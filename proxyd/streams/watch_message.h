/* The messages of etcd's Watch service as far as a proxy has to understand them. */
#ifndef CONCLAVE_PROXYD_WATCH_MESSAGE_H
#define CONCLAVE_PROXYD_WATCH_MESSAGE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

struct shared_bytes;

/* These take a ResponseHeader. The last one appends it with another revision. */
int64_t watch_header_revision(struct bytes header);
uint64_t watch_header_cluster_id(struct bytes header);
void watch_header_put(struct buf *out, struct bytes header, int64_t revision);

/* A WatchResponse. The bytes are borrowed from it. */
struct watch_response {
    struct bytes message, header, cancel_reason;
    int64_t header_revision, watch_id, compact_revision;
    int64_t first, last; /* mod_revision of its events; 0: there is none */
    bool created, canceled, fragment;
    bool is_restored; /* made by the proxy, because the cluster was restored */
};
/* Returns false if the message is malformed. */
bool watch_response_read(struct bytes message, struct watch_response *ret);
/* Both copy it without the watch ID and the events before `start`. The caller has the reference. */
void watch_response_put(struct buf *out, const struct watch_response *r, int64_t start);
struct shared_bytes *watch_response_body(const struct watch_response *r, int64_t start);

struct watch_create {
    int64_t start, watch_id;
    bool progress_notify;
};
/* Appends all other fields to *spec. Watches with the same spec get the same events. */
bool watch_create_read(struct bytes message, struct watch_create *ret, struct buf *spec);
struct bytes watch_spec_key(struct bytes spec); /* the first key of its range */

/* A WatchCreateRequest, and a WatchResponse, as members and clients know them; *message is in `room` then. "": there is
 * no namespace. False: malformed. */
bool watch_enter_namespace(const char *prefix, struct bytes *message, struct buf *room);
bool watch_leave_namespace(const char *prefix, struct bytes *message, struct buf *room);

/* These append a WatchRequest in a gRPC frame. */
void watch_create_put(struct buf *b, struct bytes spec, int64_t id, int64_t start, bool is_resumed);
void watch_cancel_put(struct buf *b, int64_t id);
void watch_progress_put(struct buf *b);

#endif
