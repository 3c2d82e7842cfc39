/*
 * The leases: which exist, their TTLs, and the keys attached to each. Replicated state: changed by
 * entries only, equal on every member (etcd rpc.proto Lease).
 *
 * Time is replicated as the lease clock, a count of milliseconds that the leader's stored moves on
 * by LEASE_CLOCK entries while there are leases; it stands still in an outage. A deadline is a reading of that clock; 0 says
 * that it is not known, and whoever becomes leader then assumes that the lease was renewed just
 * now. An id may be granted again once it is free; `number` tells the leases apart, for entries
 * that were proposed when the id still meant the one before. What runs between the entries, and who
 * decides that a lease is over, is lease_keeper.
 *
 * Every change is also appended to `ops`, which the keyspace writes into the batch record of its
 * turn; attachments are not, they follow from the keys' own records (lease_table_attach when a
 * store is opened).
 */
#ifndef CONCLAVE_STORED_LEASE_TABLE_H
#define CONCLAVE_STORED_LEASE_TABLE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"
#include "lib/util/containers/list.h"
#include "lib/util/containers/omap.h"
#include "lib/util/sim_bug.h"
#include "stored/lease_table/lease_journal.h"
#include "stored/lease_table/v2_lease.h"

#define LEASE_TTL_MAX_S INT64_C(9000000000) /* etcd lessor: MaxLeaseTTL */
/* The count after a migration; above any that a member can have reached before. */
#define LEASE_MIGRATED_GRANTED (UINT64_C(1) << 40)

struct lease_key;
/* A range as in a request, which contains all keys of a set, and usually few others. */
enum { LEASE_SPAN_BYTES_MAX = 128 };
struct lease_span {
    uint8_t key[LEASE_SPAN_BYTES_MAX], range_end[LEASE_SPAN_BYTES_MAX];
    uint8_t key_len, range_end_len;
};
/* A set of keys; no order. */
struct lease_keys {
    struct lease_key *slots; /* NULL while empty */
    size_t mask, count;
    struct lease_span *span; /* NULL until the set has had 64 keys */
};

/* What the primary lessor knows of a lease; only lease_keeper.c reads it. */
struct lease_local {
    uint32_t reign;    /* of the keeper that took it over last; all else is of then */
    uint32_t pace_ms;  /* the longest time between two keep-alives */
    struct list node;  /* in one of the keeper's lists */
    uint64_t due_ms;   /* of the lease clock, as the next */
    uint64_t wake_ms;  /* when the deadline is to be recorded, or the lease to expire */
    uint64_t asked_ms; /* when something was last proposed for it; monotonic */
    union {
        uint64_t stated_ms; /* the clock in the first entry with its latest deadline */
        uint64_t lost_ms;   /* of a v2 TTL: the lost time that due_ms accounts for */
    };
    uint32_t heap_pos; /* from 1; 0: not in the heap */
    uint8_t state;
};

struct lease {
    int64_t id;           /* in the table, and in the entries of the primary lessor */
    int64_t client_id;    /* in requests and keys; the same, unless `id` is an alias (v2_lease.h) */
    int64_t ttl;          /* granted, seconds */
    uint64_t number;      /* the how many-th lease ever granted */
    uint64_t deadline_ms; /* 0: not known */
    int64_t granted_at;   /* the revision; not replicated, and 0 in a lease that was loaded */
    struct lease_keys keys;
    struct lease_local local;
};

/* Told of changes that entries make; NULL members are skipped. */
struct lease_observer {
    void (*granted)(void *user, struct lease *l);
    void (*deadline_set)(void *user, struct lease *l);
    void (*removed)(void *user, struct lease *l); /* before it is freed */
};

struct lease_table {
    struct omap by_id;
    struct omap aliased; /* by client_id, those that have an alias */
    uint64_t clock_ms;
    uint64_t granted;                /* leases ever */
    uint64_t keeper_term, keeper_id; /* whose expiries and deadlines count */
    struct buf ops;
    uint64_t change_count; /* rises with everything an observer could be told of */
    const struct lease_observer *observer;
    void *observer_user;
    struct list views;     /* lease_view.h */
    size_t missing;        /* while it is loaded */
    uint64_t digest;       /* of the clients' leases; see lease_digest */
    uint64_t loaded_index; /* of the checkpoint or snapshot from which it was read */
    struct lease_journal journal;
};

void lease_table_init(struct lease_table *t);
void lease_table_fini(struct lease_table *t); /* and may be used again, empty */

static inline struct lease *lease_table_find(const struct lease_table *t, int64_t id)
{
    return id == 0 ? NULL : omap_get(&t->by_id, (uint64_t)id);
}
/* The same for what a client names: those that end nodes of API 2 are none of its business. */
static inline struct lease *lease_table_find_client(const struct lease_table *t, int64_t id)
{
    return proto_lease_is_reserved(id) ? omap_get(&t->aliased, (uint64_t)id)
                                       : lease_table_find(t, id);
}
/* As an entry means it that was proposed when `granted` leases had been granted. */
static inline struct lease *lease_table_find_as_of(const struct lease_table *t, int64_t id,
                                                   uint64_t granted)
{
    struct lease *l = lease_table_find(t, id);

    if (t->granted >= LEASE_MIGRATED_GRANTED && granted < LEASE_MIGRATED_GRANTED)
        return l; /* The leader was migrated by release 0.1.0, and its count means nothing here. */
    return l != NULL && (l->number <= granted || SIM_BUG(LEASE_REGRANTED)) ? l : NULL;
}
static inline size_t lease_table_count(const struct lease_table *t)
{
    return t->by_id.count;
}

/* The number of grants and ends so far, with those of v2 leases. */
static inline uint64_t lease_table_sequence(const struct lease_table *t)
{
    return 2 * t->granted - lease_table_count(t);
}

/* `id` is the client's. OUT_OK with the new lease, OUT_LEASE_NOT_FOUND (id 0), OUT_LEASE_TTL_TOO_LARGE,
 * OUT_LEASE_EXIST: etcd's order. */
int lease_table_grant(struct lease_table *t, int64_t id, int64_t ttl, int64_t ttl_min,
                      struct lease **ret);
/* One that is no client's, from 0 seconds on (stored/lease_table/v2_lease.h); nothing when the id is taken. */
void lease_table_grant_own(struct lease_table *t, int64_t id, int64_t ttl);
/* Takes its keys, which the caller deletes from the keyspace and frees (lease_keys_fini). */
void lease_table_remove(struct lease_table *t, struct lease *l, struct lease_keys *ret_keys);
/* Adds the grant or the end that was just made to the journal, and tags its op for the next start. */
void lease_table_note_change(struct lease_table *t, const struct lease_change *c);
/* Members that migrate from etcd import their leases as of different entries, and so count different
 * numbers of grants. In a marked table the first keeper resets the count and the leases' numbers.
 * The mark also clears the deadlines: they come from checkpoints, which only some members have. */
void lease_table_mark_migrated(struct lease_table *t);
bool lease_table_is_migrating(const struct lease_table *t); /* marked, and no keeper since */
void lease_table_set_keeper(struct lease_table *t, uint64_t term, uint64_t id);
void lease_table_set_clock(struct lease_table *t, uint64_t now_ms); /* never back */
void lease_table_set_deadline(struct lease_table *t, struct lease *l, uint64_t deadline_ms);

/* Leases that do not exist are ignored. */
void lease_table_attach(struct lease_table *t, int64_t id, struct bytes key);
/* These two take the ID that a key names. Its bytes stay while it is in the set, because freeing
 * the copies of a large lease's keys would stall the allocator. */
void lease_table_attach_borrowed(struct lease_table *t, int64_t id, struct bytes key);
void lease_table_detach(struct lease_table *t, int64_t id, struct bytes key);

/* Replaces the table by what a lease_view encoded: first its head, then the leases in parts.
 * -EBADMSG. */
int lease_table_load_head(struct lease_table *t, struct bytes head);
int lease_table_load_leases(struct lease_table *t, struct bytes part);
static inline bool lease_table_is_loaded(const struct lease_table *t)
{
    return t->missing == 0;
}
/* What `ops` said of one turn. -EBADMSG when it does not fit the table. */
int lease_table_replay(struct lease_table *t, struct bytes ops);
/* After a load or a replay: the table is that of this entry. */
void lease_table_loaded_at(struct lease_table *t, uint64_t index, int64_t revision);

/* The keys in ascending order, borrowed from the set; free() the array. */
struct bytes *lease_keys_sorted(const struct lease_keys *k);
/* Sorts up to `max` further keys into ret, and returns their number. *slot begins at 0. */
size_t lease_keys_sort_some(const struct lease_keys *k, size_t *slot, struct bytes *ret,
                            size_t max);
bool lease_keys_has(const struct lease_keys *k, struct bytes key);
/* Each key, in no order, until visit returns false. */
void lease_keys_each(const struct lease_keys *k, bool (*visit)(void *visitor, struct bytes key),
                     void *visitor);
void lease_keys_fini(struct lease_keys *k);

#endif
