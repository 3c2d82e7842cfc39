/* The content of a lease log, which README.md defines. */
#ifndef CONCLAVE_ARCHIVE_FORMAT_LEASE_LOG_H
#define CONCLAVE_ARCHIVE_FORMAT_LEASE_LOG_H

#include "archive/format/layout.h"
#include "lib/etcd/lease_change.h"

void lease_log_put(struct buf *changes, const struct lease_change *c);
bool lease_log_next(struct pb_reader *changes, struct lease_change *ret);

/* Whether the time of a change is known well enough to choose by it. */
bool lease_change_is_dated(const struct lease_change *c);

enum lease_log_flaw { LEASE_LOG_WHOLE, LEASE_LOG_UNDATED, LEASE_LOG_BROKEN };
enum lease_log_flaw lease_log_find_flaw(struct bytes changes); /* the worst */
struct flaws lease_log_flaws(struct bytes changes, int64_t now_ms);

struct lease_log {
    struct bytes changes;
    uint64_t digest;  /* of the leases after them */
    bool is_supplied; /* The head has asked for it, so it is of the head's history. */
};

void lease_log_make(const struct lease_log *log, const struct timeline_id *id,
                    const struct lease_object *o, struct buf *out);
/* Verifies all of the content, and that it belongs under this name; else IO_CORRUPT. Borrows it. */
int lease_log_parse(struct bytes content, const struct timeline *t, const struct lease_object *o,
                    struct lease_log *ret, struct io_error *e);

/* Whether both have the same changes in these entries, apart from those before a break's end. */
bool lease_logs_agree(const struct lease_log logs[2], uint64_t after, uint64_t last);

#endif
