/* What a v3 call can show to get at v2 data. */
#ifndef CONCLAVE_CTL_V2_CREDENTIALS_H
#define CONCLAVE_CTL_V2_CREDENTIALS_H

#include <stdbool.h>
#include <stdint.h>

struct buf;
struct ctl;
struct grpc_channel;

/* Sends --user as a v2 user, unless the login has given a token. */
void v2_credentials_offer_user(const struct ctl *c, struct grpc_channel *channel);
/* Appends the different snapshot tokens of local members of that cluster (lib/util/cluster/snapshot_token.h),
 * each with its NUL. Returns whether it withheld one, because the server at `endpoint` may not be
 * trusted with it. */
bool v2_credentials_find_tokens(const struct ctl *c, const char *endpoint, uint64_t cluster_id,
                                struct buf *tokens);

#endif
