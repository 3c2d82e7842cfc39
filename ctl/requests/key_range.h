/* A range of keys as the command line names it, and the key-values in it. */
#ifndef CONCLAVE_CTL_KEY_RANGE_H
#define CONCLAVE_CTL_KEY_RANGE_H

#include "ctl/ctl.h"
#include "lib/util/bytes.h"

/* As in the API: an empty end means one key, and a zero byte means no end. */
struct key_range {
    ProtobufCBinaryData key, end;
};

/* From "KEY [RANGE_END]" and the command's flags "prefix" and "from-key". Dies if they name no
 * range. The result lives as long as the process. */
struct key_range key_range_of_args(const struct ctl_args *a);
bool key_range_has(const struct key_range *range, struct bytes key);
/* Removes the namespace from a key. False if the key is outside it, or the rest outside the range. */
bool key_range_strip(const struct key_range *range, struct bytes namespace, struct bytes *key);

/* Follows a sentence that says that nothing was found. */
static inline const char *key_range_hint(struct key_range range)
{
    return range.end.len == 0 ? " For the keys that begin with this one, add --prefix." : "";
}

struct key_value {
    struct bytes key, value;
    int64_t create_revision, mod_revision, version, lease;
};

/* Borrows from an encoded mvccpb.KeyValue. False if that is malformed. */
bool key_value_decode(struct bytes message, struct key_value *ret);

/* For a message to be sent, whose bytes are not const. */
static inline ProtobufCBinaryData key_data(struct bytes bytes)
{
    return (ProtobufCBinaryData){.data = (uint8_t *)(uintptr_t)bytes.data, .len = bytes.len};
}

/* Prints a key or a value in quotes, on one line and safe for a terminal; obeys --hex. */
void key_print(const struct ctl *c, struct bytes bytes);

#endif
