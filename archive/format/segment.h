/* The content of a segment: whole revisions, their times and their leases.
 * README.md defines it. */
#ifndef CONCLAVE_ARCHIVE_FORMAT_SEGMENT_H
#define CONCLAVE_ARCHIVE_FORMAT_SEGMENT_H

#include "archive/format/layout.h"
#include "archive/format/scratch.h"
#include "lib/wire/pb.h"

/* A put or a deletion. */
struct change {
    struct bytes record; /* a KeyValue */
    struct bytes key;
    int64_t revision, create_revision, version, lease;
    size_t value_bytes;
    bool is_delete;
};

/* These return whether the message is well-formed, and borrow from it. */
bool change_of_record(struct bytes key_value, struct change *ret);
bool change_of_event(struct bytes event, struct change *ret);

/* The fingerprint of a revision: add its changes to 0, and shorten the sum. It is stored in the
 * clear, so it is short and does not depend on the values. It is never 0. */
uint32_t fingerprint_add(uint32_t sum, const struct change *c);
uint32_t fingerprint_of(uint32_t sum);

/* The revisions after those of the previous mark, up to this one, had been made by this time. */
struct time_mark {
    int64_t revision, time_ms;
    bool is_arrival; /* the time can be much later than the revision */
};

/* Since IDs can be granted again, a TTL holds only for the keys of certain revisions. */
struct lease_ttl {
    int64_t id, ttl;  /* in seconds, as granted */
    int64_t from, to; /* 0 in a segment that does not say */
    bool is_grant;    /* The lease did not exist before `from`; otherwise that is not known. */
};

/* The events that the uploader has seen from revision `first` up to its segment. Unlike a fingerprint,
 * this covers the values, because it is encrypted with them. */
struct segment_link {
    int64_t first; /* 0: none */
    uint32_t crc;  /* of the events, one after the other */
};

/* The CRC of a link to the revisions `first` to `last` of verified events. */
uint32_t segment_crc(struct bytes events, int64_t first, int64_t last);

/* Writing: begin, the events, the marks, leases and links in any order, and end. */
void segment_begin(struct buf *out);
void segment_put_event(struct buf *out, struct bytes event);
void segment_put_mark(struct buf *out, const struct time_mark *mark);
void segment_put_lease(struct buf *out, const struct lease_ttl *lease);
void segment_put_link(struct buf *out, const struct segment_link *link);
void segment_put_lease_index(struct buf *out, uint64_t index);
int segment_end(struct scratch *out, const struct timeline_id *id, uint64_t wal,
                const struct segment_object *s, int64_t compact_revision, struct io_error *e);

/* Checks the first line and the CRC of a segment or lease log, and finds the message between them. */
int segment_unframe(struct bytes content, struct bytes magic, const char *kind, struct bytes *ret,
                    struct io_error *e);

struct segment {
    struct bytes events; /* for segment_next_event */
    struct time_mark *marks;
    struct lease_ttl *leases;
    struct segment_link links[2];
    size_t mark_count, lease_count, link_count;
    int64_t compact_revision;
    uint64_t lease_index; /* Its revisions need no later lease log; 0: it does not say. */
};

/* Verifies all of the content, and that it belongs under this name; else IO_CORRUPT. Borrows it. */
int segment_parse(struct bytes content, const struct timeline *t, const struct segment_object *s,
                  struct segment *ret, struct io_error *e);
void segment_fini(struct segment *s); /* also after a failure */
/* The events of a segment that is being written. */
struct bytes segment_events_of(struct bytes content);
/* Reads verified events; false at their end. */
bool segment_next_event(struct pb_reader *r, struct bytes *ret_event, struct change *ret);

#endif
