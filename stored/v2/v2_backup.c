#include "stored/v2/v2_backup.h"

#include <string.h>

#include "lib/util/macros.h"
#include "lib/wire/wire.h"
#include "stored/lease_table/lease_table.h"
#include "stored/lease_table/v2_lease.h"

enum { PART_BYTES = 900 /* four to a page of the file */ };

#define HEAD BYTES_LIT(V2_BACKUP_HEAD)
#define PART BYTES_LIT(V2_BACKUP_PART)
#define TTL BYTES_LIT("ttl")

/* ---- writing ---- */

void v2_backup_begin(struct v2_backup *b, struct v2_store *s, uint64_t index, uint64_t term)
{
    *b = (struct v2_backup){.index = index, .term = term};
    v2_state_begin(&b->state, s);
}

void v2_backup_fini(struct v2_backup *b)
{
    v2_state_fini(&b->state);
    buf_fini(&b->value);
}

void v2_backup_rewind(struct v2_backup *b)
{
    v2_state_rewind(&b->state);
    b->has_head = false;
    b->next_part = 0;
}

bool v2_backup_next(struct v2_backup *b, struct bytes *ret_key, struct bytes *ret_value)
{
    size_t key_len = HEAD.len;

    buf_clear(&b->value);
    if (!b->has_head) {
        memcpy(b->key, HEAD.data, HEAD.len);
        wire_put_u64(&b->value, b->index);
        wire_put_u64(&b->value, b->term);
        v2_state_head(&b->state, &b->value);
        b->has_head = true;
    } else if (v2_state_next(&b->state, PART_BYTES, &b->value)) {
        memcpy(b->key, PART.data, PART.len);
        wire_store_be32(b->key + PART.len, b->next_part++);
        key_len = PART.len + sizeof(uint32_t);
    } else {
        return false;
    }
    *ret_key = bytes_of(b->key, key_len);
    *ret_value = buf_bytes(&b->value);
    return true;
}

void v2_backup_lease(struct v2_backup *b, int64_t id, int64_t ttl, int64_t left,
                     struct bytes *ret_key, struct bytes *ret_value)
{
    memcpy(b->key, TTL.data, TTL.len);
    wire_store_be64(b->key + TTL.len, (uint64_t)id);
    buf_clear(&b->value);
    wire_put_i64(&b->value, ttl);
    wire_put_i64(&b->value, left);
    *ret_key = bytes_of(b->key, TTL.len + sizeof(uint64_t));
    *ret_value = buf_bytes(&b->value);
}

/* ---- reading ---- */

void v2_backup_reader_fini(struct v2_backup_reader *r)
{
    v2_loader_free(TAKE(r->loader));
}

bool v2_backup_is_of(struct bytes head, uint64_t index, uint64_t term)
{
    struct wire_reader in = wire_reader(head);

    return wire_get_u64(&in) == index && wire_get_u64(&in) == term;
}

static bool begins_with(struct bytes key, struct bytes prefix, size_t more)
{
    return key.len == prefix.len + more && memcmp(key.data, prefix.data, prefix.len) == 0;
}

static const char *take_head(struct v2_backup_reader *r, struct bytes value)
{
    struct wire_reader in = wire_reader(value);

    (void)wire_get_u64(&in);
    (void)wire_get_u64(&in);
    r->loader = v2_loader_new(r->store);
    return v2_loader_head(r->loader, wire_rest(&in)) == 0 ? NULL : "its head cannot be read";
}

/* What is left of it runs on from the first start, as that of other leases. */
static const char *take_lease(struct v2_backup_reader *r, int64_t id, struct bytes value)
{
    struct wire_reader in = wire_reader(value);
    int64_t ttl = wire_get_i64(&in), left = wire_get_i64(&in);

    if (wire_reader_done(&in) != 0 || !v2_lease_is(id) || ttl < 0 || ttl > LEASE_TTL_MAX_S ||
        left < 0 || left > ttl)
        return "it has an impossible TTL";
    lease_table_grant_own(r->leases, id, ttl);
    if (left > 0)
        lease_table_set_deadline(r->leases, lease_table_find(r->leases, id),
                                 r->leases->clock_ms + (uint64_t)left * 1000);
    r->lease_count++;
    return NULL;
}

const char *v2_backup_take(struct v2_backup_reader *r, struct bytes key, struct bytes value)
{
    if (r->loader == NULL)
        return bytes_eq(key, HEAD) ? take_head(r, value) : "it has no head";
    if (begins_with(key, PART, sizeof(uint32_t))) {
        if (wire_load_be32(key.data + PART.len) != r->next_part++)
            return "a part of it is missing";
        return v2_loader_part(r->loader, value) == 0 ? NULL : "its keys are damaged";
    }
    if (begins_with(key, TTL, sizeof(uint64_t)))
        return take_lease(r, (int64_t)wire_load_be64(key.data + TTL.len), value);
    return "something in it has no place there";
}

/* Clients are shown when the node will end by the lease clock: nobody knows yet when that goes on. False:
 * a lease is missing, or is that of another node too. */
static bool bind_leases(struct v2_backup_reader *r, const struct v2_node *n)
{
    struct v2_map_iter it;
    const struct v2_node *child;

    if (n->expiry != NULL) {
        struct lease *l = lease_table_find(r->leases, n->expiry->lease);
        uint64_t at_ms;

        if (l == NULL || !v2_lease_is(l->id) || l->keys.count > 0)
            return false;
        lease_table_attach(r->leases, l->id, v2_node_name(n));
        at_ms =
            l->deadline_ms != 0 ? l->deadline_ms : r->leases->clock_ms + (uint64_t)l->ttl * 1000;
        n->expiry->expires_ns = -(int64_t)MAX(at_ms * 1000000, UINT64_C(1));
    }
    if (!n->is_dir || n->children.timed == 0)
        return true;
    v2_map_first(&n->children.map, &it);
    while ((child = v2_map_iter_next(&it)) != NULL)
        if (!bind_leases(r, child))
            return false;
    return true;
}

const char *v2_backup_finish(struct v2_backup_reader *r)
{
    if (r->loader == NULL)
        return "it has no head";
    if (!v2_loader_is_done(r->loader))
        return "a part of it is missing";
    if (r->store->root->children.timed != r->lease_count || !bind_leases(r, r->store->root))
        return "its TTLs are not those of its keys";
    return NULL;
}
