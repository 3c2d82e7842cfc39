/* Who may take a snapshot, and the token of lib/util/cluster/snapshot_token.h. */
#ifndef CONCLAVE_STORED_AUTH_SNAPSHOT_H
#define CONCLAVE_STORED_AUTH_SNAPSHOT_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "lib/util/cluster/snapshot_token.h"

struct kv;

/* `request` is the body of PROTO_READ_SNAPSHOT. */
static inline enum snapshot_scope auth_snapshot_scope(struct bytes request)
{
    return request.len > 0 ? (enum snapshot_scope)request.data[0] : SNAPSHOT_WHOLE;
}

/* For a caller whom the rules of v3 authentication have admitted. */
bool auth_snapshot_is_permitted(struct kv *kv, uint64_t cluster_id, struct bytes stamp,
                                struct bytes request);
/* Writes the token's file, or removes it if no token is valid. Logs a failure. */
void auth_snapshot_publish(struct kv *kv, uint64_t cluster_id, const char *run_dir);

#endif
