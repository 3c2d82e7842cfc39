#include "proxyd/tcp/place.h"

#include <stdlib.h>
#include <string.h>
#include "lib/loop/lookup.h"
#include "lib/loop/loop.h"
#include "lib/util/net/tcp.h"
#include "lib/util/xmalloc.h"

/* As long as a name server's answer counts at least, mostly; and a lookup in so much time costs
 * nothing however many connections come. */
enum {
    FRESH_MS = 5000,
    SLOW_MS = 1000, /* from then on nobody waits for this answer */
};

struct place {
    struct loop *loop;
    char *host;
    uint16_t port;
    bool is_numeric;
    bool is_stale;
    char **addresses;
    size_t address_count, turn;
    uint64_t known_ms;
    uint64_t asked_ms;
    struct lookup *lookup;
    struct list waiters;
};

static void take_addresses(struct place *p, char *const *addresses)
{
    size_t count = 0;

    lookup_free(p->addresses);
    while (addresses[count] != NULL)
        count++;
    p->address_count = count;
    p->addresses = xcalloc(count + 1, sizeof(*p->addresses));
    for (size_t i = 0; i < count; i++)
        p->addresses[i] = xstrdup(addresses[i]);
}

struct place *place_new(struct loop *loop, const char *host, uint16_t port, char *const *addresses)
{
    struct place *p = xcalloc(1, sizeof(*p));
    struct sockaddr_storage ignored;
    socklen_t len;

    p->loop = loop;
    p->host = xstrdup(host);
    p->port = port;
    p->is_numeric = tcp_parse_address(host, port, &ignored, &len);
    p->known_ms = loop_now_ms(loop);
    list_init(&p->waiters);
    take_addresses(p, addresses);
    return p;
}

static void on_lookup(void *user, char *const *addresses, const char *why)
{
    struct place *p = user;
    struct list *node;

    p->lookup = NULL;
    p->known_ms = loop_now_ms(p->loop);
    p->is_stale = false;
    if (addresses != NULL)
        take_addresses(p, addresses);
    while ((node = list_pop_front(&p->waiters)) != NULL) {
        struct place_waiter *waiter = LIST_ENTRY(node, struct place_waiter, node);

        waiter->ready(waiter->user);
    }
}

bool place_ready(struct place *p, struct place_waiter *waiter)
{
    uint64_t now_ms = loop_now_ms(p->loop);

    if (p->is_numeric || (!p->is_stale && now_ms - p->known_ms < FRESH_MS))
        return true;
    if (p->lookup == NULL) {
        p->lookup = lookup_start(p->loop, p->host, on_lookup, p);
        p->asked_ms = now_ms;
    }
    if (now_ms - p->asked_ms >= SLOW_MS)
        return true;
    list_push_back(&p->waiters, &waiter->node);
    return false;
}

void place_mark_stale(struct place *p)
{
    p->is_stale = true;
}

void place_forget(struct place_waiter *waiter)
{
    list_remove(&waiter->node);
}

size_t place_next_turn(struct place *p)
{
    return p->turn++;
}

bool place_address(const struct place *p, size_t turn, size_t number, struct sockaddr_storage *ret,
                   socklen_t *ret_len)
{
    return number < p->address_count &&
           tcp_parse_address(p->addresses[(turn + number) % p->address_count], p->port, ret,
                             ret_len);
}
