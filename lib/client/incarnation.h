/* Which history of writes a server belongs to, as it reports that in a response. */
#ifndef CONCLAVE_CLIENT_INCARNATION_H
#define CONCLAVE_CLIENT_INCARNATION_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

struct http_call;

/* The members of a cluster have marks in common, and two bootstraps or restores have none
 * (raftd/logs/README.md). 0.3.0 and earlier releases report none. */
struct marks {
    uint64_t list[32]; /* followed by zeros */
};
static inline bool marks_are_known(const struct marks *m)
{
    return m->list[0] != 0;
}
bool marks_overlap(const struct marks *a, const struct marks *b);
/* Returns whether one is new. If there is no room, the oldest are dropped. */
bool marks_add(struct marks *to, const struct marks *from);
/* As text, they are hexadecimal numbers with commas between them, or "0". */
struct marks marks_parse(struct bytes text);
void marks_put(struct buf *out, const struct marks *m);

struct incarnation {
    bool is_known; /* etcd and releases up to 0.2.0 report none */
    uint64_t number;
    struct marks marks;
    bool awaits_marks; /* The member has had no leader yet, so it may end up in any cluster. */
};
bool incarnations_differ(struct incarnation a, struct incarnation b);
bool incarnation_is_pending(const struct http_call *call); /* The member has no WAL yet. */
struct incarnation incarnation_parse(struct bytes field);  /* as a client port reports it */
struct incarnation incarnation_of_response(const struct http_call *call);
void incarnation_put(struct buf *out, const struct incarnation *incarnation); /* as members do */

#endif
