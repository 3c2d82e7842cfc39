/* Checked readers that the decoders of lib/proto share. */
#ifndef CONCLAVE_PROTO_PROTO_INTERNAL_H
#define CONCLAVE_PROTO_PROTO_INTERNAL_H

#include "lib/wire/wire.h"

/* An enum read from the wire must be one of ours; anything else marks the reader bad. */
static inline unsigned int get_enum(struct wire_reader *r, unsigned int min, unsigned int max)
{
    unsigned int v = wire_get_u8(r);

    if (v < min || v > max)
        r->bad = true;
    return v;
}

static inline bool get_bool(struct wire_reader *r)
{
    return get_enum(r, 0, 1) != 0;
}

#endif
