#include "gatewayd/backend/auth_cache.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include "gatewayd/backend/backend.h"
#include "lib/server/audit_request.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/buf.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/macros.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/xmalloc.h"

enum {
    ENTRIES_MAX = 20000, /* above it the one unused for longest goes */
    CLAIM_BYTES_MAX = 16 << 10,
};

struct auth_entry {
    struct backend_call call; /* under way while there is no answer */
    struct auth_cache *cache;
    struct list node; /* in by_use, or in asking */
    uint64_t hash;
    struct buf key;           /* the claim, encoded; of one with a password: its digest */
    struct buf claim;         /* while it is asked for */
    struct buf login;         /* of a password: the name and its colon */
    struct auth_stamp *stamp; /* NULL: asked for */
    uint64_t good_until_ns;
    bool is_repeated; /* The lookup waits for a read index. */
    struct list waiters;
};

struct auth_cache {
    struct loop *loop;
    struct backend *backend;
    struct hmap by_hash;
    struct list by_use; /* with a stamp; the one unused for longest first */
    struct list asking;
    struct buf scratch, key;          /* the claim that is looked up, and its key */
    uint8_t digest_key[SHA256_BYTES]; /* of this process */
};

struct auth_stamp *auth_stamp_ref(struct auth_stamp *s)
{
    s->refs++;
    return s;
}

void auth_stamp_unref(struct auth_stamp *s)
{
    if (s != NULL && --s->refs == 0)
        free(s);
}

static struct auth_stamp *stamp_new(struct bytes data)
{
    struct auth_stamp *s = xmalloc(sizeof(*s) + data.len);

    s->refs = 1;
    s->len = data.len;
    if (data.len > 0)
        memcpy(s->data, data.data, data.len);
    return s;
}

static void on_logout(void *user);

struct auth_cache *auth_cache_new(struct loop *loop, struct backend *backend)
{
    struct auth_cache *c = xcalloc(1, sizeof(*c));

    c->loop = loop;
    c->backend = backend;
    c->by_hash = HMAP_INIT;
    list_init(&c->by_use);
    list_init(&c->asking);
    if (getrandom(c->digest_key, sizeof(c->digest_key), 0) != (ssize_t)sizeof(c->digest_key))
        PANIC("there is no randomness");
    backend_on_logout(backend, on_logout, c);
    return c;
}

static void entry_free(struct auth_entry *e)
{
    assert(list_empty(&e->waiters));
    backend_cancel(e->cache->backend, &e->call);
    if (hmap_get(&e->cache->by_hash, e->hash) == e)
        hmap_remove(&e->cache->by_hash, e->hash);
    list_remove(&e->node);
    auth_stamp_unref(e->stamp);
    buf_wipe(&e->key); /* tokens are secrets */
    buf_fini(&e->key);
    buf_wipe(&e->claim);
    buf_fini(&e->claim);
    buf_fini(&e->login);
    free(e);
}

static void free_list(struct list *l)
{
    while (!list_empty(l))
        entry_free(LIST_ENTRY(l->next, struct auth_entry, node));
}

void auth_cache_clear(struct auth_cache *c)
{
    /* an answer that is under way was made after the change that we hear of now */
    free_list(&c->by_use);
}

/* Any user can log out, so that must not cost the others a hash of their passwords. */
static void on_logout(void *user)
{
    struct auth_cache *c = user;

    LIST_FOREACH_SAFE(it, tmp, &c->by_use) {
        struct auth_entry *e = LIST_ENTRY(it, struct auth_entry, node);

        if (e->login.len == 0)
            entry_free(e);
    }
}

void auth_cache_free(struct auth_cache *c)
{
    if (c == NULL)
        return;
    backend_on_logout(c->backend, NULL, NULL);
    free_list(&c->by_use);
    free_list(&c->asking);
    hmap_fini(&c->by_hash);
    buf_fini(&c->scratch);
    buf_fini(&c->key);
    free(c);
}

/* An empty stamp means that auth is off, and nothing was checked. */
static void record_login(const struct auth_entry *e, const struct auth_waiter *w, int outcome)
{
    if (e->login.len != 0 && (e->stamp == NULL || e->stamp->len != 0))
        audit_password_checked(w->request, bytes_of(e->login.data, e->login.len - 1), outcome);
}

static void answer(struct auth_entry *e, int outcome)
{
    struct list waiters;

    list_init(&waiters);
    while (!list_empty(&e->waiters)) {
        struct auth_waiter *w = LIST_ENTRY(list_pop_front(&e->waiters), struct auth_waiter, node);

        record_login(e, w, outcome);
        w->entry = NULL;
        list_push_back(&waiters, &w->node);
    }
    /* a waiter may ask for the next thing, or cancel another: look at the list anew each time */
    if (e->stamp != NULL)
        auth_stamp_ref(e->stamp);
    struct auth_stamp *stamp = e->stamp;

    if (stamp == NULL)
        entry_free(e);
    while (!list_empty(&waiters)) {
        struct auth_waiter *w = LIST_ENTRY(list_pop_front(&waiters), struct auth_waiter, node);

        w->done(w, outcome, stamp != NULL ? auth_stamp_ref(stamp) : NULL);
    }
    auth_stamp_unref(stamp);
}

static void on_identity(struct backend_call *call, int outcome, struct bytes part,
                        uint64_t total_bytes)
{
    struct auth_entry *e = CONTAINER_OF(call, struct auth_entry, call);
    struct auth_cache *c = e->cache;
    struct proto_auth_identity identity;

    /* A JWT names an auth revision that stored has not reached. Either this member lags, or the token
     * is from before a restore. */
    if (outcome == OUT_AUTH_OLD_REVISION && !e->is_repeated &&
        call->partial_service == MEMBER_SERVES_NOTHING) {
        e->is_repeated = true;
        call->body = buf_bytes(&e->claim);
        backend_read(c->backend, call, PROTO_READ_AUTH_IDENTITY, true);
        return;
    }
    if (outcome == OUT_AUTH_OLD_REVISION)
        outcome = e->is_repeated ? OUT_INVALID_AUTH_TOKEN : OUT_TIMEOUT;
    if (outcome == OUT_OK &&
        (part.len != total_bytes || proto_auth_identity_decode(part, &identity) != 0)) {
        backend_cancel(c->backend, call);
        outcome = OUT_INTERNAL;
    }
    if (outcome == OUT_OK) {
        e->stamp = stamp_new(identity.stamp);
        e->good_until_ns = loop_now_ns(c->loop) + (uint64_t)identity.valid_ms * 1000000;
        buf_wipe(&e->claim);
        buf_fini(&e->claim);
        list_remove(&e->node);
        list_push_back(&c->by_use, &e->node);
    }
    answer(e, outcome);
}

/* FNV-1a is good enough to find an entry; the claim itself is compared. */
static uint64_t hash_of(struct bytes claim)
{
    uint64_t h = 14695981039346656037u;

    for (size_t i = 0; i < claim.len; i++)
        h = (h ^ claim.data[i]) * 1099511628211u;
    return h;
}

static void make_room(struct auth_cache *c)
{
    if (c->by_hash.count >= ENTRIES_MAX && !list_empty(&c->by_use))
        entry_free(LIST_ENTRY(c->by_use.next, struct auth_entry, node));
}

static bool has_password(const struct proto_auth_claim *claim)
{
    return claim->type == PROTO_AUTH_CLAIM_V2_PASSWORD || claim->type == PROTO_AUTH_CLAIM_PASSWORD;
}

static enum member_service partial_service(const struct auth_cache *c, const struct auth_waiter *w)
{
    return backend_service(c->backend) == MEMBER_SERVES_ALL ? MEMBER_SERVES_NOTHING
                                                            : w->partial_service;
}

static void ask(struct auth_cache *c, const struct proto_auth_claim *claim, uint64_t hash,
                struct auth_waiter *w)
{
    struct auth_entry *e = xcalloc(1, sizeof(*e));
    const uint8_t *colon =
        has_password(claim) ? memchr(claim->value.data, ':', claim->value.len) : NULL;

    if (colon != NULL)
        buf_append(&e->login, claim->value.data, (size_t)(colon + 1 - claim->value.data));
    make_room(c);
    e->cache = c;
    e->hash = hash;
    list_init(&e->waiters);
    w->entry = e;
    list_push_back(&e->waiters, &w->node);
    list_push_back(&c->asking, &e->node);
    buf_append_bytes(&e->key, buf_bytes(&c->key));
    buf_append_bytes(&e->claim, buf_bytes(&c->scratch));
    buf_wipe(&c->scratch);
    e->call.done = on_identity;
    e->call.partial_service = partial_service(c, w);
    e->call.body = buf_bytes(&e->claim);
    hmap_put(&c->by_hash, hash, e);
    backend_read(c->backend, &e->call, PROTO_READ_AUTH_IDENTITY, false);
}

/* Passwords are not kept: c->key has what a claim is known by. */
static void make_key(struct auth_cache *c, const struct proto_auth_claim *claim)
{
    uint8_t digest[SHA256_BYTES];

    buf_clear(&c->key);
    if (!has_password(claim)) {
        proto_auth_claim_encode(&c->key, claim);
        return;
    }
    sha256_hmac(bytes_of(c->digest_key, sizeof(c->digest_key)), claim->value, digest);
    proto_auth_claim_encode(&c->key, &(struct proto_auth_claim){
                                         .type = claim->type,
                                         .value = bytes_of(digest, sizeof(digest)),
                                     });
}

const struct auth_stamp *auth_cache_peek(struct auth_cache *c, const struct proto_auth_claim *claim)
{
    const struct auth_entry *e;

    make_key(c, claim);
    buf_append_u8(&c->key, MEMBER_SERVES_NOTHING); /* as for a call with full service */
    e = hmap_get(&c->by_hash, hash_of(buf_bytes(&c->key)));
    if (e != NULL && !bytes_eq(buf_bytes(&e->key), buf_bytes(&c->key)))
        e = NULL;
    buf_wipe(&c->key);
    return e != NULL ? e->stamp : NULL;
}

struct auth_stamp *auth_cache_find(struct auth_cache *c, const struct proto_auth_claim *claim,
                                   const struct server_request *r, struct auth_waiter *w)
{
    struct auth_entry *e;
    uint64_t hash;

    assert(w->entry == NULL); /* A waiter can be in one list only. */
    w->request = r;
    list_init(&w->node);
    if (claim->value.len > CLAIM_BYTES_MAX) {
        w->done(w, OUT_INVALID_AUTH_TOKEN, NULL);
        return NULL;
    }
    make_key(c, claim);
    /* An identity from a keyspace that has not caught up is not shared with other calls. */
    buf_append_u8(&c->key, (uint8_t)partial_service(c, w));
    hash = hash_of(buf_bytes(&c->key));
    e = hmap_get(&c->by_hash, hash);
    if (e != NULL && !bytes_eq(buf_bytes(&e->key), buf_bytes(&c->key))) {
        /* two tokens with one hash: the one under way is not disturbed */
        if (e->stamp == NULL) {
            w->done(w, OUT_TOO_MANY_REQUESTS, NULL);
            return NULL;
        }
        entry_free(e);
        e = NULL;
    }
    if (e != NULL && e->stamp == NULL) {
        w->entry = e;
        list_push_back(&e->waiters, &w->node);
        return NULL;
    }
    if (e != NULL && e->good_until_ns <= loop_now_ns(c->loop)) {
        entry_free(e);
        e = NULL;
    }
    if (e == NULL) {
        buf_clear(&c->scratch);
        proto_auth_claim_encode(&c->scratch, claim);
        ask(c, claim, hash, w);
        return NULL;
    }
    list_remove(&e->node);
    list_push_back(&c->by_use, &e->node);
    return auth_stamp_ref(e->stamp);
}

void auth_cache_cancel(struct auth_waiter *w)
{
    struct auth_entry *e = w->entry;

    if (w->node.next == NULL || list_empty(&w->node))
        return;
    list_remove(&w->node);
    w->entry = NULL;
    if (e != NULL && list_empty(&e->waiters))
        entry_free(e); /* stored need not hash a password for nobody */
}
