/*
 * Digests of the leases, users, roles and alarms, by which members compare them. The fingerprint is taken
 * often, and must equal that of a 0.4.0 member. The hash covers more, and is part of the contents hash.
 */
#include "stored/kv/kv_internal.h"

#include <xxhash.h>

#include "lib/proto/raftd_stored.h"
#include "lib/util/macros.h"
#include "lib/wire/wire.h"
#include "lib/auth/auth_password.h"

/* A sum, because etcd does not keep the order of the permissions of one key. */
static uint64_t sum_permissions(const struct auth_store *auth)
{
    uint64_t sum = 0;

    for (size_t i = 0; i < auth->role_count; i++) {
        for (size_t k = 0; k < auth->roles[i].permission_count; k++) {
            const struct auth_permission *p = &auth->roles[i].permissions[k];
            uint64_t hash = XXH3_64bits_withSeed(p->key.data, p->key.len,
                                                 (uint64_t)i << 32 | (uint32_t)p->type);

            sum += XXH3_64bits_withSeed(p->range_end.data, p->range_end.len, hash);
        }
    }
    return sum;
}

bool kv_get_fingerprint(const struct kv *kv, struct proto_fingerprint *ret)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    if (lease_table_is_migrating(&kv->leases))
        return false;
    wire_put_u64(&b, lease_table_count(&kv->leases));
    wire_put_u64(&b, kv->auth.revision);
    wire_put_u64(&b, sum_permissions(&kv->auth));
    for (size_t i = 0; i < kv->members.count; i++)
        if (!kv->members.list[i].removed)
            wire_put_bytes(&b, buf_bytes(&kv->members.list[i].client_urls));
    *ret = (struct proto_fingerprint){.index = kv->applied_index,
                                      .chain_hash = kv->chain_hash,
                                      .granted = kv->leases.granted,
                                      /* V2_BEGIN settles it after a migration. */
                                      .v2_index = kv->v2.begun ? kv->v2.index : 0,
                                      .digest = XXH3_64bits(b.data, b.len)};
    return true;
}

/* The table's own IDs and order are equal only from the first keeper after a migration on. */
static uint64_t sum_leases(const struct lease_table *leases)
{
    struct omap_iter it = omap_seek(&leases->by_id, 0);
    uint64_t id, sum = 0;
    void *item;

    while (omap_next(&it, &id, &item)) {
        const struct lease *l = item;

        if (!v2_lease_is(l->id))
            sum += lease_digest(l->client_id, l->ttl);
    }
    return sum;
}

/* Each member of etcd 3.4 salts a password by itself, so the hashes cannot be compared. */
static void put_auth(struct buf *b, const struct auth_store *auth)
{
    wire_put_u8(b, auth->enabled);
    wire_put_u64(b, auth->revision);
    wire_put_u64(b, sum_permissions(auth));
    wire_put_u64(b, auth->role_count);
    for (size_t i = 0; i < auth->role_count; i++)
        wire_put_bytes(b, buf_bytes(&auth->roles[i].name));
    wire_put_u64(b, auth->user_count);
    for (size_t i = 0; i < auth->user_count; i++) {
        const struct auth_user *user = &auth->users[i];

        wire_put_bytes(b, buf_bytes(&user->name));
        wire_put_u8(b, !user->no_password &&
                           bytes_eq(buf_bytes(&user->password), AUTH_EMPTY_PASSWORD_HASH));
        wire_put_u64(b, user->role_count);
        for (size_t k = 0; k < user->role_count; k++)
            wire_put_bytes(b, buf_bytes(&user->roles[k]));
    }
}

uint64_t kv_hash_metadata(const struct kv *kv)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    wire_put_u64(&b, lease_table_count(&kv->leases));
    wire_put_u64(&b, sum_leases(&kv->leases));
    put_auth(&b, &kv->auth);
    store_alarms_encode_raised(&kv->alarms, &b);
    return XXH3_64bits(b.data, b.len);
}
