/*
 * Turns a watch of all keys into segments. It holds one sealed segment that awaits its upload, and
 * one open one. When that is full too, it closes the watch: the cluster's history is the buffer.
 * A revision is sealed only once the changes of leases before it have been read.
 */
#ifndef CONCLAVE_ARCHIVE_UPLOAD_FEED_H
#define CONCLAVE_ARCHIVE_UPLOAD_FEED_H

#include "archive/upload/lease_feed.h"
#include "archive/format/segment.h"

struct feed;

struct feed_state {
    bool has_revisions, is_full; /* of the open segment; it can be sealed */
    bool is_checked;             /* the member has the history that the feed was to continue */
    bool is_diverged;            /* it has another one */
    bool is_watching;
    bool is_compacted; /* The member cannot tell any more. */
    int64_t last;      /* the last whole revision */
    uint32_t tail;     /* its fingerprint; 0: unknown */
    uint64_t bytes;    /* of the open segment */
    int64_t lost;      /* nonzero: the revisions after the open segment up to this were compacted */
    int64_t compact_revision; /* with `lost`: the first revision that the member still has */
};

struct sealed {
    int64_t undated_ms;           /* as in struct flaws */
    struct segment_object object; /* without a name */
    struct bytes content;
    uint32_t tail;
    int64_t made_ms; /* of the last revision; 0: unknown */
    bool is_last;    /* Later revisions were dropped, so the feed cannot go on. */
};

/* Continues after `head`. The member and the directory are borrowed. */
struct feed *feed_new(struct member *member, const char *dir, const struct head *head);
void feed_free(struct feed *f); /* NULL is fine */

/* After each observation of the same cluster. Opens the watch if needed, and runs the loop. Returns
 * 0, or -1 if the last watch ended with an error of this host, or the leases cannot be read. */
int feed_resume(struct feed *f, struct io_error *e);
struct feed_state feed_state(const struct feed *f);
struct lease_feed *feed_leases(const struct feed *f);

/* The sealed segment, or NULL. */
const struct sealed *feed_sealed(const struct feed *f);
/* Seals the open one. Runs the loop. After -1 the feed can only be freed. */
int feed_seal(struct feed *f, const struct timeline_id *id, uint64_t wal, struct io_error *e);
void feed_release(struct feed *f); /* the sealed one is uploaded */

#endif
