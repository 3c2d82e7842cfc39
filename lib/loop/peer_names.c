/*
 * Names that have to be resolved for an address. Resolving blocks, for ten seconds and more
 * when no name server answers, and cannot be ended. So each lookup has a thread, not a job of the
 * loop, whose end waits for those. Whoever asked may be gone, the process about to end.
 */
#include "lib/loop/peer_names.h"

#include <arpa/inet.h>
#include <netdb.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { LOOK_MS = 5 }; /* for the answer */
enum { RUNNING, FINISHED, FORGOTTEN };
enum { NAME_CHECKS_MAX = 256 }; /* Callers start these, and can hang up faster than one ends. */

static atomic_int name_checks; /* Their threads outlive whatever object could hold the count. */

/* ---- on a thread of its own ---- */

static size_t resolve(const char *host, const char *port, struct sockaddr_storage *ret)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct addrinfo *list = NULL;
    size_t count = 0;

    if (getaddrinfo(host, port, &hints, &list) != 0)
        return 0;
    for (const struct addrinfo *i = list; i != NULL && count < PEER_ADDRESSES_MAX; i = i->ai_next) {
        if (i->ai_addrlen > sizeof(ret[0]) || (i->ai_family != AF_INET && i->ai_family != AF_INET6))
            continue;
        memset(&ret[count], 0, sizeof(ret[count]));
        memcpy(&ret[count++], i->ai_addr, i->ai_addrlen);
    }
    freeaddrinfo(list);
    return count;
}

/* Is that one of the addresses of the name, however many it has? */
static bool resolves_to(const char *name, const struct sockaddr_storage *from)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct addrinfo *list = NULL;
    bool found = false;

    if (getaddrinfo(name, NULL, &hints, &list) != 0)
        return false;
    for (const struct addrinfo *i = list; i != NULL && !found; i = i->ai_next) {
        struct sockaddr_storage a = {0};

        memcpy(&a, i->ai_addr, MIN((size_t)i->ai_addrlen, sizeof(a)));
        found = peer_address_same_host(&a, from);
    }
    freeaddrinfo(list);
    return found;
}

/* Does a name of the certificate stand for this one of an address? "*.example.com" does so for all
 * below example.com, as in etcd. */
static bool stands_for(const char *name, const char *host)
{
    size_t len = strlen(host), name_len;
    bool wild = strncmp(name, "*.", 2) == 0;

    len -= len > 0 && host[len - 1] == '.';
    name += wild;
    name_len = strlen(name);
    return (wild ? len > name_len : len == name_len) &&
           strncasecmp(host + len - name_len, name, name_len) == 0;
}

static bool is_named(const void *user, const char *host)
{
    const struct peer_lookup *k = user;

    for (size_t i = 0; i < k->name_count; i++) {
        if (stands_for(k->names[i], host))
            return true;
    }
    return false;
}

/* Whether the certificate may be used from there. What needs no name server comes first: without
 * one each question takes seconds. Then whoever asked is gone after the first ones, and asks again:
 * threads that went on with the other names would become more and more. */
static bool may_come_from(const struct peer_lookup *k)
{
    char address[INET6_ADDRSTRLEN];

    peer_address_format(&k->from, address, sizeof(address));
    if (peer_reverse_by_file(address, is_named, k))
        return true;
    for (size_t i = 0; i < k->name_count && atomic_load(&k->state) != FORGOTTEN; i++) {
        if (strncmp(k->names[i], "*.", 2) != 0 && resolves_to(k->names[i], &k->from))
            return true;
    }
    return atomic_load(&k->state) != FORGOTTEN && peer_reverse_by_network(address, is_named, k);
}

static void lookup_free(struct peer_lookup *k)
{
    for (size_t i = 0; i < k->name_count; i++)
        free(k->names[i]);
    free(k->host);
    free(k->port);
    free(k);
}

static void *run(void *arg)
{
    struct peer_lookup *k = arg;

    if (k->host != NULL)
        k->address_count = resolve(k->host, k->port, k->addresses);
    else
        k->matches = atomic_fetch_add(&name_checks, 1) < NAME_CHECKS_MAX && may_come_from(k);
    if (k->host == NULL)
        atomic_fetch_sub(&name_checks, 1);
    if (atomic_exchange(&k->state, FINISHED) == FORGOTTEN)
        lookup_free(k);
    return NULL;
}

/* ---- on the loop ---- */

static void look(void *user)
{
    struct peer_lookup *k = user;

    if (atomic_load(&k->state) != FINISHED)
        return;
    loop_timer_free(k->timer);
    k->done(k->user, k);
    lookup_free(k);
}

/* Without a thread for it the answer is that there is none. */
static struct peer_lookup *start(struct loop *loop, struct peer_lookup *k, peer_lookup_cb cb,
                                 void *user)
{
    pthread_t thread;

    k->done = cb;
    k->user = user;
    k->timer = loop_timer_new(loop, "peer lookup", look, k);
    loop_timer_start(k->timer, LOOK_MS, LOOK_MS);
    if (pthread_create(&thread, NULL, run, k) == 0)
        pthread_detach(thread);
    else
        atomic_store(&k->state, FINISHED);
    return k;
}

struct peer_lookup *peer_lookup_host(struct loop *loop, const char *host, const char *port,
                                     peer_lookup_cb cb, void *user)
{
    struct peer_lookup *k = xcalloc(1, sizeof(*k));

    k->host = xstrdup(host);
    k->port = xstrdup(port);
    return start(loop, k, cb, user);
}

struct peer_lookup *peer_lookup_names(struct loop *loop, char **names, size_t count,
                                      const struct sockaddr_storage *from, peer_lookup_cb cb,
                                      void *user)
{
    struct peer_lookup *k = xcalloc(1, sizeof(*k));

    k->from = *from;
    for (size_t i = 0; i < count && i < PEER_NAMES_MAX; i++)
        k->names[k->name_count++] = xstrdup(names[i]);
    return start(loop, k, cb, user);
}

void peer_lookup_forget(struct peer_lookup *k)
{
    if (k == NULL)
        return;
    loop_timer_free(k->timer);
    if (atomic_exchange(&k->state, FORGOTTEN) == FINISHED)
        lookup_free(k);
}
