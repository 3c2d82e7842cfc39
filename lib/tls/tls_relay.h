/* What a member needs beyond tls.h to pass revoked keys on, and to take back those of a removed member. */
#ifndef CONCLAVE_TLS_RELAY_H
#define CONCLAVE_TLS_RELAY_H

#include "lib/tls/tls.h"

bool tls_keys_are_ids(struct bytes keys);
/* Adds `keys` to a sorted list. */
void tls_keys_add(struct buf *sorted, struct bytes keys);
/* Those of the trust directory alone; sorted, and valid until a change. */
struct bytes tls_context_own_revoked_keys(const struct tls_context *ctx);
/* Drops the keys of TLS_RELAYED_FILE that `sorted` lacks. Returns their number, or a negative errno
 * with *ret_error. */
int tls_context_keep_relayed(struct tls_context *ctx, struct bytes sorted, char **ret_error);
/* Creates TLS_RELAYED_FILE with the keys of the file `saved` that the trust directory lacks. An
 * unreadable file is left for raftd to report. Returns 0, or a negative errno with *ret_error. */
int tls_restore_relayed(const char *trust_dir, const char *run_dir, const char *saved,
                        char **ret_error);

#endif
