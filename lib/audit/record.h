/*
 * One event of the audit log, and its two text forms (docs/reference/audit-format.md). A record has no field for a
 * value, a password or a token, so none can be written.
 */
#ifndef CONCLAVE_AUDIT_RECORD_H
#define CONCLAVE_AUDIT_RECORD_H

#include <stdbool.h>
#include <stdint.h>
#include <time.h>
#include "lib/api/request_keys.h"
#include "lib/util/buf.h"

enum {
    AUDIT_KEYS_MAX = 128,         /* in a line; the default of max-txn-ops */
    AUDIT_TEXT_BYTES_MAX = 1024,  /* of a key or a name */
    AUDIT_LINE_BYTES = 32 * 1024, /* a line that has reached this length gets no further key */
};

enum audit_kind { AUDIT_READ, AUDIT_WRITE, AUDIT_ADMIN, AUDIT_LOGIN, AUDIT_EXPIRY };
enum audit_result { AUDIT_OK, AUDIT_FAILED, AUDIT_DENIED, AUDIT_UNKNOWN };

struct audit_key {
    struct request_key named;
    bool is_recursive; /* of a v2 deletion */
    bool has_deleted;
    uint64_t deleted;
};

/* Bounds of keys and ranges, both inclusive. As in a range, a `to` of "\0" means no end. */
struct audit_span {
    struct bytes from, to; /* empty: it contains nothing yet */
};
void audit_span_add(struct audit_span *span, const struct request_key *key);

/* Everything is borrowed. Empty, NULL and 0 mean that the line does not have the field. */
struct audit_record {
    enum audit_kind kind;
    struct bytes user, certificate, client, proxy;
    const char *protocol;
    bool is_console;
    const char *method; /* "Put", or with a route "PUT" */
    const char *route;

    struct bytes target_user, target_role, peer_url, change;
    const char *action, *permission;
    struct bytes permission_key, permission_end;
    uint64_t member, compact_revision;
    int64_t lease;
    struct audit_key *keys; /* the first AUDIT_KEYS_MAX of key_count */
    size_t key_count;
    uint64_t omitted_count;    /* further keys of a lease, which stored has not named */
    struct audit_span omitted; /* of all that are not in `keys`; empty if unknown */
    bool has_ended_keys; /* The keys are those that ended with the lease, even if there are none. */

    uint64_t revision;
    enum audit_result result;
    const char *error;
    int status; /* of a request that is no v3 call */
};

/* What all lines of a process begin with. Zero it, then set `server`. */
struct audit_stamp {
    const char *server;
    time_t second; /* that `text` shows */
    char text[sizeof("2026-01-02T03:04:05.")];
};

/* These append one JSON object and a newline. */
void audit_put_line(struct buf *out, struct audit_stamp *stamp, struct timespec now,
                    const struct audit_record *record);
/* A line about the log itself, with one number. */
void audit_put_mark(struct buf *out, struct audit_stamp *stamp, struct timespec now,
                    const char *kind, const char *field, uint64_t number);
/* Appends " name=value" pairs for the ordinary log, with the first few keys. */
void audit_put_summary(struct buf *out, const struct audit_record *record);

#endif
