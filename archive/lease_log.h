/* The content of a lease log, which README.md defines, and the set of leases that it changes. */
#ifndef CONCLAVE_ARCHIVE_LEASE_LOG_H
#define CONCLAVE_ARCHIVE_LEASE_LOG_H

#include "archive/layout.h"
#include "lib/etcd/lease_change.h"
#include "lib/util/omap.h"

void lease_log_put(struct buf *changes, const struct lease_change *c);
bool lease_log_next(struct pb_reader *changes, struct lease_change *ret);

/* Whether the time of a change is known well enough to choose by it. */
bool lease_change_is_dated(const struct lease_change *c);

enum lease_log_flaw { LEASE_LOG_WHOLE, LEASE_LOG_UNDATED, LEASE_LOG_BROKEN };
enum lease_log_flaw lease_log_find_flaw(struct bytes changes); /* the worst */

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

/* A zeroed one is empty. */
struct lease_set {
    struct omap ttls;
    uint64_t digest;
};

void lease_set_fini(struct lease_set *s); /* leaves it empty and usable */
/* In these two, a TTL of 0 means that the lease does not exist. */
void lease_set_put(struct lease_set *s, int64_t id, int64_t ttl);
int64_t lease_set_get(const struct lease_set *s, int64_t id);
/* In the order of the unsigned IDs. */
struct omap_iter lease_set_iter(const struct lease_set *s);
bool lease_set_next(struct omap_iter *it, int64_t *ret_id, int64_t *ret_ttl);

#endif
