/*
 * Writes many keys in pipelined transactions, each key only if its mod_revision is still the one
 * that the caller saw. A key that fails this test is reported, and does not hold up the others.
 * The writer finds the server's limits by itself, and outlasts elections and unknown outcomes.
 */
#ifndef CONCLAVE_CTL_GUARDED_WRITER_H
#define CONCLAVE_CTL_GUARDED_WRITER_H

#include "ctl/requests/key_range.h"

struct guarded_writer;

struct guarded_change {
    struct bytes key, value;
    int64_t mod_revision; /* 0: the key is absent */
    bool deletes;
    bool keeps_lease; /* of a present key */
};

enum guarded_result {
    GUARDED_WRITTEN,
    GUARDED_CONFLICT,
    GUARDED_TOO_LARGE, /* for one request, together with its comparison */
    GUARDED_RESULT_COUNT,
};

struct guarded_writer_args {
    /*
     * A comparison cannot tell an absent key from one that was created and deleted again. If `range`
     * is not NULL, the writer watches it, and such a deletion after `revision` is a conflict. This
     * misses a deletion that is on its way to the writer while a transaction is on its way back.
     * If a compaction takes events before they are delivered, all later creations are conflicts.
     */
    const struct key_range *range;
    int64_t revision;
    const char *gap_advice; /* how the user can create those keys; completes a sentence */
    void (*on_result)(void *user, struct bytes key, enum guarded_result result);
    void *user;
};

struct guarded_writer *guarded_writer_new(struct ctl *c, const struct guarded_writer_args *args);
/* Copies the change, and waits if enough is in flight. Each key may come once. False after an error. */
bool guarded_writer_add(struct guarded_writer *w, const struct guarded_change *change);
/* Waits for the results so far, and raises *revision to that of the last write. False after an error. */
bool guarded_writer_drain(struct guarded_writer *w, int64_t *revision);
/* Waits for the results and frees the writer. Returns NULL or an error text (free()); a key without a
 * result may then have been written or not. */
char *guarded_writer_finish(struct guarded_writer *w);

#endif
