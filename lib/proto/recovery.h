/*
 * The entry with which a restored or rescued cluster begins. Clients may have seen later states than
 * the one that it continues from, and stored/kv/apply/kv_recovery.h says what the entry does about that.
 * The layout stays in logs.
 */
#ifndef CONCLAVE_PROTO_RECOVERY_H
#define CONCLAVE_PROTO_RECOVERY_H

#include <errno.h>
#include "lib/proto/entry.h"
#include "lib/util/clock.h"
#include "lib/wire/wire.h"

/* The revision rises by at least this much. */
enum { PROTO_RECOVERY_JUMP_MIN = 1000000 };

/* What is known of the history that is given up. */
struct proto_recovery {
    int64_t revision; /* The highest one. 0: only the keyspace knows, and the entry always acts. */
    int64_t session_ttl_s; /* The longest TTL of a session with keys, or 0. */
    bool had_logins;
    int64_t unix_us; /* when the entry was made */
};

/* Takes the time from the clock. */
static inline void proto_recovery_encode(struct buf *b, const struct proto_recovery *m)
{
    wire_put_i64(b, m->revision);
    wire_put_i64(b, m->session_ttl_s);
    wire_put_u8(b, m->had_logins);
    wire_put_i64(b, clock_unix_ns() / 1000);
}

/* Likewise, as the whole entry, for a log that is written directly. */
static inline void proto_recovery_encode_entry(struct buf *b, const struct proto_recovery *m)
{
    proto_payload_encode(b, &(struct proto_payload){.kind = PROTO_KIND_RECOVERY});
    proto_recovery_encode(b, m);
}

static inline int proto_recovery_decode(struct bytes body, struct proto_recovery *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->revision = wire_get_i64(&r);
    ret->session_ttl_s = wire_get_i64(&r);
    ret->had_logins = wire_get_u8(&r) != 0;
    ret->unix_us = wire_get_i64(&r);
    return wire_reader_done(&r) != 0 ? -EBADMSG : 0;
}

#endif
