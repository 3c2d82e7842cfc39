/* A chained hash table. Records come from slabs and are reused, because every write needs one. */
#include "raftd/requests/records.h"

#include <stdlib.h>
#include "lib/util/containers/list.h"
#include "lib/util/xmalloc.h"

enum { BUCKETS_MIN = 1024, RECORDS_PER_SLAB = 256 };

struct slab {
    struct slab *next;
    struct record records[RECORDS_PER_SLAB];
};

struct records {
    struct record **buckets;
    size_t mask, count;
    struct record *free;
    struct slab *slabs;
};

struct records *records_new(void)
{
    struct records *p = xcalloc(1, sizeof(*p));

    p->mask = BUCKETS_MIN - 1;
    p->buckets = xcalloc(p->mask + 1, sizeof(*p->buckets));
    return p;
}

void records_free(struct records *p)
{
    if (p == NULL)
        return;
    while (p->slabs != NULL) {
        struct slab *next = p->slabs->next;

        free(p->slabs);
        p->slabs = next;
    }
    free(p->buckets);
    free(p);
}

static size_t hash_of(uint64_t generation, uint64_t request_id)
{
    uint64_t h = (request_id ^ (generation << 32)) * 0x9e3779b97f4a7c15u;

    return (size_t)(h >> 20);
}

static void grow_buckets(struct records *p)
{
    size_t mask = p->mask * 2 + 1;
    struct record **buckets = xcalloc(mask + 1, sizeof(*buckets));

    for (size_t i = 0; i <= p->mask; i++) {
        struct record *rec = p->buckets[i];

        while (rec != NULL) {
            struct record *next = rec->next;
            size_t at = hash_of(rec->call.generation, rec->call.request_id) & mask;

            rec->next = buckets[at];
            buckets[at] = rec;
            rec = next;
        }
    }
    free(p->buckets);
    p->buckets = buckets;
    p->mask = mask;
}

struct record *records_add(struct records *p, const struct gateway_call *call)
{
    struct record *rec;
    size_t at;

    if (p->free == NULL) {
        struct slab *slab = xcalloc(1, sizeof(*slab));

        slab->next = p->slabs;
        p->slabs = slab;
        for (size_t i = 0; i < RECORDS_PER_SLAB; i++) {
            slab->records[i].next = p->free;
            p->free = &slab->records[i];
        }
    }
    if (p->count > p->mask)
        grow_buckets(p);
    rec = p->free;
    p->free = rec->next;
    at = hash_of(call->generation, call->request_id) & p->mask;
    *rec = (struct record){.call = *call, .next = p->buckets[at]};
    list_init(&rec->age);
    p->buckets[at] = rec;
    p->count++;
    return rec;
}

struct record *records_find(const struct records *p, uint64_t generation, uint64_t request_id)
{
    struct record *rec = p->buckets[hash_of(generation, request_id) & p->mask];

    while (rec != NULL &&
           (rec->call.generation != generation || rec->call.request_id != request_id))
        rec = rec->next;
    return rec;
}

void records_remove(struct records *p, struct record *rec)
{
    struct record **link =
        &p->buckets[hash_of(rec->call.generation, rec->call.request_id) & p->mask];

    while (*link != rec)
        link = &(*link)->next;
    *link = rec->next;
    rec->next = p->free;
    p->free = rec;
    p->count--;
}

size_t records_count(const struct records *p)
{
    return p->count;
}
