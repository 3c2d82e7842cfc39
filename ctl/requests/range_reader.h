/* Reads a range of any size at one revision, in key order and in bounded memory. */
#ifndef CONCLAVE_CTL_RANGE_READER_H
#define CONCLAVE_CTL_RANGE_READER_H

#include "ctl/requests/key_range.h"

struct range_reader;

/* Reads the first page. Revision 0 means the current one. Both functions die on an error, and name
 * `remedy` (borrowed) if the revision has been compacted. */
struct range_reader *range_reader_new(struct ctl *c, struct key_range range, int64_t revision,
                                      const char *remedy);
/* False at the end. *ret is valid until the next call. */
bool range_reader_next(struct range_reader *r, struct key_value *ret);
int64_t range_reader_revision(const struct range_reader *r);
void range_reader_free(struct range_reader *r);

/* The cluster's current revision, by a linearizable read that needs only the range's permission. */
int range_reader_current_revision(struct ctl *c, struct key_range range, int64_t *ret,
                                  struct grpc_error *ret_error);
/* Whether a read of the key at that revision succeeds. */
bool range_reader_can_read(struct ctl *c, struct bytes key, int64_t revision);

#endif
