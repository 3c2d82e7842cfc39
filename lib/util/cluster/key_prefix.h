/* Groups keys by prefix for statistics, and writes such names as text. docs/reference/status-api.md has the rule. */
#ifndef CONCLAVE_UTIL_KEY_PREFIX_H
#define CONCLAVE_UTIL_KEY_PREFIX_H

#include <stdbool.h>
#include "lib/util/buf.h"

#define KEY_PREFIX_V2_MARK " (v2)"
enum { KEY_PREFIX_BYTES_MAX = 64 };

struct key_prefix_room {
    uint8_t data[KEY_PREFIX_BYTES_MAX + sizeof(KEY_PREFIX_V2_MARK)];
};

/* Returns the start of `key`. It is empty only if the key is. */
struct bytes key_prefix(struct bytes key);
/* Returns the prefix of the keys below "NAME/", in `room`. */
struct bytes key_prefix_below(struct bytes name, struct key_prefix_room *room);
/* Returns the prefix of a v2 key, or of the keys in a directory, with its mark, in `room`. */
struct bytes key_prefix_of_v2(struct bytes path, bool is_directory, struct key_prefix_room *room);

/* The length of the printable UTF-8 character with which `text` begins, or 0. */
size_t key_printable_len(struct bytes text);
/* Appends a JSON string in which a backslash is doubled and each unprintable byte is \xNN. */
void key_put_json(struct buf *out, struct bytes name);

#endif
