/* The lines of audit logs (docs/reference/audit-format.md) that may concern a range of keys, in the order of events. */
#ifndef CONCLAVE_CTL_AUDIT_ENTRIES_H
#define CONCLAVE_CTL_AUDIT_ENTRIES_H

#include "ctl/audit/coverage.h"
#include "ctl/requests/key_range.h"
#include "lib/cli/moment.h"
#include "lib/util/arena.h"
#include "lib/util/containers/hmap.h"

enum truth { NO, MAYBE, YES };

/* A key as a line has it: possibly only its beginning. */
struct logged_key {
    struct bytes start;
    size_t len;
};

enum change_op { CHANGE_PUT, CHANGE_DELETE, CHANGE_OMITTED };

struct change {
    enum change_op op;
    struct logged_key key, end; /* as in the API; the end of omitted keys is inclusive */
    uint64_t lease;
    bool keeps_lease;
    enum truth is_hit; /* whether it names a wanted key; never NO */
    bool is_inside;    /* it names no others */
    bool is_whole;     /* it names them all */
};

struct entry {
    int64_t time_us, revision; /* revision 0: unknown */
    const char *server, *user, *client, *method;
    const char *json; /* the line without its keys, if the search wants that */
    bool is_unknown;  /* its result */
    bool is_expiry;
    uint64_t ended_lease;  /* 0: none */
    bool names_ended_keys; /* Old logs do not, nor does a line with an unknown result. */
    struct change *changes;
    size_t change_count;
};

/* The caller sets the first group of fields, and zeroes the others. */
struct entries {
    struct key_range range;
    bool is_v2, keeps_json;
    struct moment since, until; /* zero: no limit */

    struct buf list;    /* of struct entry; those outside the limits too */
    struct buf servers; /* their names, each with a NUL */
    struct coverage coverage;
    int64_t first_us, last_us;               /* of all lines */
    int64_t before_revision, after_revision; /* the nearest ones outside the limits, or 0 */
    uint64_t dropped_count, other_api_count; /* lines */
    bool is_by_time;                         /* The revisions are not those of one history. */

    struct arena arena;
    struct hmap places; /* in `list`, by the identity of a line */
    struct buf changes, text;
};

bool entries_take_line(void *entries, struct bytes line); /* for log_files.h */
void entries_sort(struct entries *all);
/* -1 before `since`, 1 after `until`, and otherwise 0. */
int entries_place(const struct entries *all, const struct entry *e);
bool entries_have_server(const struct entries *all, const char *name);
void entries_fini(struct entries *all);

/* Puts the path into the empty `out`, as the v2 API understands it. */
void v2_path_clean(struct buf *out, struct bytes path);

#endif
