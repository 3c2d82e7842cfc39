/* What a v3 call can show while only v2 authentication is enabled. */
#ifndef CONCLAVE_CTL_V2_CREDENTIALS_H
#define CONCLAVE_CTL_V2_CREDENTIALS_H

#include <stdint.h>

struct ctl;
struct grpc_channel;

/* Sends --user as a v2 user, unless the login has given a token. */
void v2_credentials_offer_user(const struct ctl *c, struct grpc_channel *channel);
/* Without --user, sends the snapshot token of a local member of that cluster
 * (lib/util/snapshot_token.h), if the server at `endpoint` may be trusted with it. */
void v2_credentials_offer_token(const struct ctl *c, struct grpc_channel *channel,
                                const char *endpoint, uint64_t cluster_id);

#endif
