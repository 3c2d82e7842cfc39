#include "stored/lease_table/lease_table.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/proto/outcome.h"
#include "lib/util/containers/bytes_array.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/lease_table/lease_view.h"

enum op { OP_GRANT = 1, OP_REMOVE = 2, OP_DEADLINE = 3, OP_CLOCK = 4, OP_KEEPER = 5 };
/*
 * A tag follows the grant or the end of a client's lease, with what the journal needs. It is stored
 * as three OP_CLOCKs: the kind and the index, the revision, and the true clock. No clock reaches
 * the bits of the kind.
 */
enum { TAG_KIND_SHIFT = 60 };
enum { SPAN_KEYS_MIN = 64 };
enum { KEY_SLOTS_MIN = 4, MIGRATED_KEEPER = 1 /* with term 0, which no entry has */ };

struct lease_key {
    const uint8_t *data; /* NULL: the slot is free */
    uint32_t hash;
    uint32_t len : 31;
    uint32_t is_copy : 1;
};

/* ---- the span of a set: the prefix that all keys share which it has had ---- */

static void span_set(struct lease_span *span, struct bytes prefix)
{
    size_t len = prefix.len;

    *span = (struct lease_span){.key_len = (uint8_t)MAX(len, (size_t)1)};
    memcpy(span->key, prefix.data, len);
    while (len > 0 && prefix.data[len - 1] == 0xff)
        len--;
    memcpy(span->range_end, prefix.data, len);
    if (len > 0)
        span->range_end[len - 1]++;
    span->range_end_len = (uint8_t)MAX(len, (size_t)1);
}

static bool span_include(void *user, struct bytes key)
{
    struct lease_span *span = user;
    size_t len = 0;

    while (len < span->key_len && len < key.len && span->key[len] == key.data[len])
        len++;
    if (len < span->key_len)
        span_set(span, bytes_of(key.data, len));
    return true;
}

/* ---- sets of keys: open addressing, at most three quarters full ---- */

static uint32_t hash_key(struct bytes key)
{
    return (uint32_t)XXH3_64bits(key.data, key.len);
}

static bool is_key(const struct lease_key *k, uint32_t hash, struct bytes key)
{
    return k->hash == hash && k->len == key.len && memcmp(k->data, key.data, key.len) == 0;
}

static size_t key_slot(const struct lease_keys *k, uint32_t hash, struct bytes key)
{
    size_t i = hash & k->mask;

    while (k->slots[i].data != NULL && !is_key(&k->slots[i], hash, key))
        i = (i + 1) & k->mask;
    return i;
}

static void keys_grow(struct lease_keys *k)
{
    size_t cap = k->slots == NULL ? KEY_SLOTS_MIN : (k->mask + 1) * 2;
    struct lease_keys grown = {.slots = xcalloc(cap, sizeof(struct lease_key)), .mask = cap - 1};

    for (size_t i = 0; k->slots != NULL && i <= k->mask; i++) {
        struct lease_key key = k->slots[i];

        if (key.data != NULL)
            grown.slots[key_slot(&grown, key.hash, bytes_of(key.data, key.len))] = key;
    }
    grown.count = k->count;
    grown.span = k->span;
    free(k->slots);
    *k = grown;
}

static void key_clear(struct lease_key *key)
{
    if (key->is_copy)
        free((void *)(uintptr_t)key->data);
    *key = (struct lease_key){0};
}

static void keys_add(struct lease_keys *k, struct bytes key, bool copy)
{
    uint32_t hash = hash_key(key);
    size_t i;

    if (k->slots == NULL || (k->count + 1) * 4 > (k->mask + 1) * 3)
        keys_grow(k);
    i = key_slot(k, hash, key);
    if (k->slots[i].data != NULL)
        return;
    k->slots[i] = (struct lease_key){.data = copy ? xmemdup(key.data, key.len) : key.data,
                                     .hash = hash,
                                     .len = (uint32_t)key.len,
                                     .is_copy = copy};
    k->count++;
    if (k->span != NULL) {
        span_include(k->span, key);
    } else if (k->count == SPAN_KEYS_MIN) {
        k->span = xmalloc(sizeof(*k->span));
        span_set(k->span, bytes_of(key.data, MIN(key.len, (size_t)LEASE_SPAN_BYTES_MAX)));
        lease_keys_each(k, span_include, k->span);
    }
}

static void keys_remove(struct lease_keys *k, struct bytes key)
{
    size_t i, j;

    if (k->slots == NULL)
        return;
    i = key_slot(k, hash_key(key), key);
    if (k->slots[i].data == NULL)
        return;
    key_clear(&k->slots[i]);
    k->count--;
    /* no gap may cut a later key off from the slot its search starts at */
    for (j = (i + 1) & k->mask; k->slots[j].data != NULL; j = (j + 1) & k->mask) {
        size_t home = k->slots[j].hash & k->mask;

        if (((j - home) & k->mask) < ((j - i) & k->mask))
            continue;
        k->slots[i] = k->slots[j];
        k->slots[j] = (struct lease_key){0};
        i = j;
    }
}

void lease_keys_fini(struct lease_keys *k)
{
    for (size_t i = 0; k->slots != NULL && i <= k->mask; i++)
        if (k->slots[i].is_copy)
            key_clear(&k->slots[i]);
    free(k->slots);
    free(k->span);
    *k = (struct lease_keys){0};
}

size_t lease_keys_sort_some(const struct lease_keys *k, size_t *slot, struct bytes *ret, size_t max)
{
    size_t n = 0, i = *slot;

    for (; k->slots != NULL && i <= k->mask && n < max; i++)
        if (k->slots[i].data != NULL)
            ret[n++] = bytes_of(k->slots[i].data, k->slots[i].len);
    *slot = i;
    bytes_array_sort(ret, n);
    return n;
}

struct bytes *lease_keys_sorted(const struct lease_keys *k)
{
    struct bytes *list = xcalloc(k->count + 1, sizeof(*list));
    size_t slot = 0;

    lease_keys_sort_some(k, &slot, list, k->count);
    return list;
}

bool lease_keys_has(const struct lease_keys *k, struct bytes key)
{
    return k->slots != NULL && k->slots[key_slot(k, hash_key(key), key)].data != NULL;
}

void lease_keys_each(const struct lease_keys *k, bool (*visit)(void *visitor, struct bytes key),
                     void *visitor)
{
    for (size_t i = 0; k->slots != NULL && i <= k->mask; i++)
        if (k->slots[i].data != NULL &&
            !visit(visitor, bytes_of(k->slots[i].data, k->slots[i].len)))
            return;
}

/* ---- the table ---- */

void lease_table_init(struct lease_table *t)
{
    *t = (struct lease_table){.by_id = OMAP_INIT, .aliased = OMAP_INIT};
    list_init(&t->views);
}

static void lease_free(struct lease *l)
{
    lease_keys_fini(&l->keys);
    free(l);
}

void lease_table_fini(struct lease_table *t)
{
    struct omap_iter it = omap_seek(&t->by_id, 0);
    uint64_t id;
    void *l;

    assert(list_empty(&t->views));
    while (omap_next(&it, &id, &l))
        lease_free(l);
    omap_fini(&t->by_id);
    omap_fini(&t->aliased);
    buf_fini(&t->ops);
    lease_journal_fini(&t->journal);
    lease_table_init(t);
}

static struct lease *add(struct lease_table *t, struct lease_record record)
{
    struct lease *l = xcalloc(1, sizeof(*l));

    l->id = record.id;
    l->client_id = record.client_id;
    l->ttl = record.ttl;
    l->number = record.number;
    l->deadline_ms = record.deadline_ms;
    list_init(&l->local.node);
    omap_add(&t->by_id, (uint64_t)l->id, l);
    if (lease_is_alias(l->id))
        omap_add(&t->aliased, (uint64_t)l->client_id, l);
    if (!v2_lease_is(l->id))
        t->digest += lease_digest(l->client_id, l->ttl);
    return l;
}

static void drop(struct lease_table *t, struct lease *l)
{
    omap_remove(&t->by_id, (uint64_t)l->id);
    if (lease_is_alias(l->id))
        omap_remove(&t->aliased, (uint64_t)l->client_id);
    if (!v2_lease_is(l->id))
        t->digest -= lease_digest(l->client_id, l->ttl);
    lease_free(l);
}

static int64_t alias_of(uint64_t number)
{
    return (int64_t)(LEASE_ALIAS_FIRST + number % LEASE_ALIAS_COUNT);
}

static struct lease *grant(struct lease_table *t, int64_t id, int64_t client_id, int64_t ttl)
{
    struct lease *l =
        add(t, (struct lease_record){
                   .id = id, .client_id = client_id, .ttl = ttl, .number = ++t->granted});

    wire_put_u8(&t->ops, OP_GRANT);
    lease_put_ids(&t->ops, id, client_id);
    wire_put_i64(&t->ops, ttl);
    t->change_count++;
    if (t->observer != NULL && t->observer->granted != NULL)
        t->observer->granted(t->observer_user, l);
    return l;
}

void lease_table_grant_own(struct lease_table *t, int64_t id, int64_t ttl)
{
    if (lease_table_find(t, id) == NULL)
        grant(t, id, id, ttl);
}

int lease_table_grant(struct lease_table *t, int64_t id, int64_t ttl, int64_t ttl_min,
                      struct lease **ret)
{
    if (id == 0)
        return OUT_LEASE_NOT_FOUND;
    if (ttl > LEASE_TTL_MAX_S)
        return OUT_LEASE_TTL_TOO_LARGE;
    if (lease_table_find_client(t, id) != NULL)
        return OUT_LEASE_EXIST;
    ttl_min = ttl_min < 1 ? 1 : ttl_min > LEASE_TTL_MAX_S ? LEASE_TTL_MAX_S : ttl_min;
    *ret = grant(t, proto_lease_is_reserved(id) ? alias_of(t->granted + 1) : id, id,
                 MAX(ttl, ttl_min));
    return OUT_OK;
}

void lease_table_remove(struct lease_table *t, struct lease *l, struct lease_keys *ret_keys)
{
    assert(lease_table_find(t, l->id) == l);
    lease_views_save(t, l);
    wire_put_u8(&t->ops, OP_REMOVE);
    wire_put_i64(&t->ops, l->id);
    t->change_count++;
    if (t->observer != NULL && t->observer->removed != NULL)
        t->observer->removed(t->observer_user, l);
    lease_views_note_detach(t, l, BYTES_EMPTY);
    *ret_keys = l->keys;
    l->keys = (struct lease_keys){0};
    drop(t, l);
}

void lease_table_note_change(struct lease_table *t, const struct lease_change *c)
{
    const uint64_t tag[] = {(uint64_t)c->kind << TAG_KIND_SHIFT | c->index, (uint64_t)c->revision,
                            t->clock_ms};

    lease_journal_add(&t->journal, c);
    for (size_t i = 0; i < ARRAY_LEN(tag); i++) {
        wire_put_u8(&t->ops, OP_CLOCK);
        wire_put_u64(&t->ops, tag[i]);
    }
}

void lease_table_mark_migrated(struct lease_table *t)
{
    struct omap_iter it = omap_seek(&t->by_id, 0);
    uint64_t id;
    void *l;

    assert(t->keeper_term == 0);
    t->keeper_id = MIGRATED_KEEPER;
    while (omap_next(&it, &id, &l))
        ((struct lease *)l)->deadline_ms = 0;
}

bool lease_table_is_migrating(const struct lease_table *t)
{
    return t->keeper_term == 0 && t->keeper_id == MIGRATED_KEEPER;
}

/* Aliases come from the count too. The new ones are above all before, and below all to come. */
static void renew_aliases(struct lease_table *t)
{
    struct omap_iter it = omap_seek(&t->aliased, 0);
    uint64_t client_id, number = LEASE_MIGRATED_GRANTED;
    void *item;

    while (omap_next(&it, &client_id, &item)) {
        struct lease *l = item;

        omap_remove(&t->by_id, (uint64_t)l->id);
        l->id = alias_of(number--);
        omap_add(&t->by_id, (uint64_t)l->id, l);
    }
}

/* The numbers rise, so that open views use their saved records. */
static void renumber(struct lease_table *t)
{
    struct omap_iter it = omap_seek(&t->by_id, 0);
    uint64_t id;
    void *l;

    t->granted = LEASE_MIGRATED_GRANTED;
    while (omap_next(&it, &id, &l)) {
        lease_views_save(t, l);
        ((struct lease *)l)->number = LEASE_MIGRATED_GRANTED;
    }
    renew_aliases(t);
}

static void take_keeper(struct lease_table *t, uint64_t term, uint64_t id)
{
    if (lease_table_is_migrating(t))
        renumber(t);
    t->keeper_term = term;
    t->keeper_id = id;
}

void lease_table_set_keeper(struct lease_table *t, uint64_t term, uint64_t id)
{
    take_keeper(t, term, id);
    wire_put_u8(&t->ops, OP_KEEPER);
    wire_put_u64(&t->ops, term);
    wire_put_u64(&t->ops, id);
    t->change_count++;
}

void lease_table_set_clock(struct lease_table *t, uint64_t now_ms)
{
    if (now_ms <= t->clock_ms)
        return;
    t->clock_ms = now_ms;
    wire_put_u8(&t->ops, OP_CLOCK);
    wire_put_u64(&t->ops, now_ms);
}

void lease_table_set_deadline(struct lease_table *t, struct lease *l, uint64_t deadline_ms)
{
    lease_views_save(t, l);
    l->deadline_ms = deadline_ms;
    wire_put_u8(&t->ops, OP_DEADLINE);
    wire_put_i64(&t->ops, l->id);
    wire_put_u64(&t->ops, deadline_ms);
    t->change_count++;
    if (t->observer != NULL && t->observer->deadline_set != NULL)
        t->observer->deadline_set(t->observer_user, l);
}

void lease_table_attach(struct lease_table *t, int64_t id, struct bytes key)
{
    struct lease *l = lease_table_find(t, id);

    if (l != NULL)
        keys_add(&l->keys, key, true);
}

void lease_table_attach_borrowed(struct lease_table *t, int64_t id, struct bytes key)
{
    struct lease *l = lease_table_find_client(t, id);

    if (l != NULL)
        keys_add(&l->keys, key, false);
}

void lease_table_detach(struct lease_table *t, int64_t id, struct bytes key)
{
    struct lease *l = lease_table_find_client(t, id);

    if (l == NULL)
        return;
    if (!list_empty(&t->views) && lease_keys_has(&l->keys, key))
        lease_views_note_detach(t, l, key);
    keys_remove(&l->keys, key);
}

/* ---- on disk ---- */

/* Reads the IDs and the TTL. Returns whether the table can take such a lease. */
static bool read_lease(const struct lease_table *t, struct wire_reader *r, struct lease_record *ret)
{
    bool has_alias;

    *ret = (struct lease_record){.id = wire_get_i64(r)};
    has_alias = ret->id == 0;
    ret->client_id = has_alias ? wire_get_i64(r) : ret->id;
    if (has_alias)
        ret->id = wire_get_i64(r);
    ret->ttl = wire_get_i64(r);
    if (has_alias && (!proto_lease_is_reserved(ret->client_id) ||
                      lease_table_find_client(t, ret->client_id) != NULL))
        return false;
    return !r->bad && has_alias == lease_is_alias(ret->id) && ret->ttl >= 0 &&
           ret->ttl <= LEASE_TTL_MAX_S && lease_table_find(t, ret->id) == NULL;
}

int lease_table_load_head(struct lease_table *t, struct bytes head)
{
    struct wire_reader r = wire_reader(head);

    assert(t->observer == NULL);
    lease_table_fini(t);
    t->clock_ms = wire_get_u64(&r);
    t->granted = wire_get_u64(&r);
    t->keeper_term = wire_get_u64(&r);
    t->keeper_id = wire_get_u64(&r);
    t->missing = wire_get_u64(&r);
    t->journal.is_incomplete = true;
    return wire_reader_done(&r);
}

int lease_table_load_leases(struct lease_table *t, struct bytes part)
{
    struct wire_reader r = wire_reader(part);

    while (r.pos < r.end && !r.bad) {
        struct lease_record record;
        bool is_sane = read_lease(t, &r, &record);

        record.number = wire_get_u64(&r);
        record.deadline_ms = wire_get_u64(&r);
        if (r.bad || !is_sane || record.number > t->granted || t->missing == 0)
            return -EBADMSG;
        add(t, record);
        t->missing--;
    }
    return wire_reader_done(&r);
}

/* Looks ahead for the tag, which ops that were stored before 0.4.0 lack. */
static void replay_change(struct lease_table *t, struct wire_reader ahead, const struct lease *l)
{
    uint64_t first = wire_get_u8(&ahead) == OP_CLOCK ? wire_get_u64(&ahead) : 0;
    struct lease_change c = {.kind = (enum lease_change_kind)(first >> TAG_KIND_SHIFT),
                             .id = l->client_id,
                             .ttl = l->ttl,
                             .index = first % (UINT64_C(1) << TAG_KIND_SHIFT)};

    if (v2_lease_is(l->id))
        return;
    if (c.kind < LEASE_GRANTED || c.kind > LEASE_ENDED_WITH_KEYS ||
        wire_get_u8(&ahead) != OP_CLOCK) {
        t->journal.is_incomplete = true;
        return;
    }
    c.revision = wire_get_i64(&ahead);
    lease_journal_add(&t->journal, &c);
}

static int replay_one(struct lease_table *t, struct wire_reader *r)
{
    enum op op = (enum op)wire_get_u8(r);
    struct lease *l;
    struct lease_record record;
    uint64_t term;

    switch (op) {
    case OP_GRANT:
        if (!read_lease(t, r, &record))
            return -EBADMSG;
        record.number = ++t->granted;
        replay_change(t, *r, add(t, record));
        return 0;
    case OP_REMOVE:
        l = lease_table_find(t, wire_get_i64(r));
        if (l == NULL)
            return -EBADMSG;
        replay_change(t, *r, l);
        drop(t, l);
        return 0;
    case OP_DEADLINE:
        l = lease_table_find(t, wire_get_i64(r));
        if (l == NULL)
            return -EBADMSG;
        l->deadline_ms = wire_get_u64(r);
        return 0;
    case OP_CLOCK:
        t->clock_ms = wire_get_u64(r);
        return 0;
    case OP_KEEPER:
        term = wire_get_u64(r);
        take_keeper(t, term, wire_get_u64(r));
        return 0;
    }
    return -EBADMSG;
}

int lease_table_replay(struct lease_table *t, struct bytes ops)
{
    struct wire_reader r = wire_reader(ops);
    int result = 0;

    assert(t->observer == NULL);
    while (r.pos < r.end && result == 0)
        result = replay_one(t, &r);
    return result == 0 && r.bad ? -EBADMSG : result;
}

void lease_table_loaded_at(struct lease_table *t, uint64_t index, int64_t revision)
{
    t->loaded_index = index;
    if (t->journal.is_incomplete)
        lease_journal_begin(&t->journal, index, revision, lease_table_sequence(t));
}
