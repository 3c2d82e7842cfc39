/* See auth_snapshot.h. */
#include "stored/auth/auth_snapshot.h"

#include <inttypes.h>
#include <openssl/crypto.h>
#include <string.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/proto/outcome.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/macros.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/cluster/snapshot_token.h"
#include "lib/util/xmalloc.h"
#include "stored/auth_store/auth_store.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/apply/kv_v2.h"
#include "stored/v2/v2_store.h"

/* The MAC covers root's password hash, so a new password revokes the token. The prefix keeps the
 * signed text apart from that of any stamp. Returns false if no token is valid. */
static bool make_token(struct kv *kv, uint64_t cluster_id, struct buf *ret)
{
    const struct auth_store *v3 = kv_auth_store(kv);
    const struct v2_auth *v2 = &kv_v2(kv)->auth;
    const struct v2_account *root = v2_accounts_find(&v2->users, V2_AUTH_ROOT);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    uint8_t mac[SHA256_BYTES];
    bool has_use =
        kv_auth_has_migrated_v2_data(kv) || (v2->enabled && root != NULL && !v3->enabled);

    if (!v3->has_key || !has_use)
        return false;
    buf_appendf(ret, SNAPSHOT_TOKEN_PREFIX "%" PRIx64 ".", cluster_id);
    buf_append_bytes(&text, buf_bytes(ret));
    if (root != NULL)
        buf_append_bytes(&text, buf_bytes(&root->password));
    sha256_hmac(bytes_of(v3->key, sizeof(v3->key)), buf_bytes(&text), mac);
    for (size_t i = 0; i < sizeof(mac); i++)
        buf_appendf(ret, "%02x", mac[i]);
    return true;
}

static bool needs_no_token(struct kv *kv, enum snapshot_scope scope, struct bytes stamp)
{
    const struct v2_auth *v2 = &kv_v2(kv)->auth;
    bool is_v2_root = kv_v2_is_root(kv, stamp) == OUT_OK; /* So is anybody without v2 auth. */

    if (scope == SNAPSHOT_WHOLE || !kv_auth_has_migrated_v2_data(kv))
        return is_v2_root || kv_auth_store(kv)->enabled;
    /* etcd gave v3's root no v2 data, and its v2 API shows no password hashes. */
    return scope == SNAPSHOT_WHOLE_IF_READER && is_v2_root && (v2->enabled || v2->users.count == 0);
}

bool auth_snapshot_is_permitted(struct kv *kv, uint64_t cluster_id, struct bytes stamp,
                                struct bytes request)
{
    enum snapshot_scope scope = auth_snapshot_scope(request);
    struct bytes token = request.len > 0 ? bytes_of(request.data + 1, request.len - 1) : request;
    CLEANUP(buf_fini) struct buf valid = BUF_INIT;

    if (scope == SNAPSHOT_WITHOUT_V2 || needs_no_token(kv, scope, stamp))
        return true;
    return make_token(kv, cluster_id, &valid) && token.len == valid.len &&
           CRYPTO_memcmp(token.data, valid.data, valid.len) == 0;
}

void auth_snapshot_publish(struct kv *kv, uint64_t cluster_id, const char *run_dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/" SNAPSHOT_TOKEN_FILE, run_dir);
    CLEANUP(buf_fini) struct buf token = BUF_INIT;
    int r;

    if (!make_token(kv, cluster_id, &token)) {
        unlink(path);
        return;
    }
    r = atomic_file_write(path, buf_bytes(&token), 0600, false);
    if (r < 0)
        log_warn("cannot write %s: %s; backups need the v2 root user", path, strerror(-r));
}
