/*
 * The file of `export` and `import`, which is the console's (console/keys/exchange.js). The reader
 * also takes the output of `get -w json`. Both hold one key at a time.
 */
#ifndef CONCLAVE_CTL_EXPORT_FILE_H
#define CONCLAVE_CTL_EXPORT_FILE_H

#include "ctl/requests/key_range.h"
#include "lib/util/buf.h"

#define EXPORT_FORMAT "conclave-export-1"
#define EXPORT_TAIL "\n]}\n"

/* Appends "NAME":"text" if the bytes are printable UTF-8, and "NAME_base64":"..." otherwise. */
void export_put_member(struct buf *out, const char *name, struct bytes bytes);
/* `prefix` is NULL unless the range was given as one. */
void export_put_head(struct buf *out, int64_t revision, const char *prefix, struct key_range range);
void export_put_entry(struct buf *out, const struct key_value *kv, bool is_first);

struct export_summary {
    uint64_t key_count;
    bool is_sorted; /* strictly, so no key occurs twice */
    bool is_v2;
    /* of `get -w json`: */
    bool has_more, lacks_values;
    uint64_t range_count;
};

/* Only key, value and lease are set. The lease is 1 for any lease or TTL. */
typedef void (*export_visitor)(void *user, const struct key_value *kv, uint64_t line);

/* Reads a plain file in UTF-8. `visit` may be NULL. Dies at the first fault, and names its
 * place in the file `name`; earlier keys have been visited by then. */
struct export_summary export_read(const char *path, const char *name, export_visitor visit,
                                  void *user);

#endif
