/* See url_match.h. */
#include "lib/util/net/url_match.h"

#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

void url_resolver_fini(struct url_resolver *r)
{
    url_list_fini(&r->unresolved);
}

static bool list_has(const struct url_list *list, const char *text)
{
    for (size_t i = 0; i < list->count; i++)
        if (strcmp(list->items[i], text) == 0)
            return true;
    return false;
}

static bool parse(const char *text, struct url *ret)
{
    CLEANUP(freep) char *error = NULL;

    return url_parse(bytes_str(text), ret, &error) == 0;
}

static bool look_up(const char *host, int flags, struct url_list *ret)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = flags};
    struct addrinfo *list;
    char text[NI_MAXHOST];

    if (getaddrinfo(host, NULL, &hints, &list) != 0)
        return false;
    for (const struct addrinfo *a = list; a != NULL; a = a->ai_next)
        if (getnameinfo(a->ai_addr, a->ai_addrlen, text, sizeof(text), NULL, 0, NI_NUMERICHOST) ==
            0)
            url_list_add(ret, bytes_str(text));
    freeaddrinfo(list);
    return true;
}

static void find_addresses(struct url_resolver *r, const struct url *u, struct url_list *ret)
{
    const char *host = url_dial_host(u);

    /* A name that has failed once would cost the resolver's timeout again. */
    if (look_up(host, AI_NUMERICHOST, ret) || list_has(&r->unresolved, host))
        return;
    if (r->resolve != NULL)
        r->resolve(r->user, host, ret);
    else
        look_up(host, 0, ret);
    if (ret->count == 0)
        url_list_add(&r->unresolved, bytes_str(host));
}

bool url_resolves(struct url_resolver *r, const char *url)
{
    CLEANUP(url_fini) struct url u = {0};
    CLEANUP(url_list_fini) struct url_list addresses = {0};

    if (parse(url, &u) && *u.port != '\0')
        find_addresses(r, &u, &addresses);
    return addresses.count != 0;
}

bool url_has_name(const char *url)
{
    CLEANUP(url_fini) struct url u = {0};
    CLEANUP(url_list_fini) struct url_list addresses = {0};

    return parse(url, &u) && *u.port != '\0' &&
           !look_up(url_dial_host(&u), AI_NUMERICHOST, &addresses);
}

bool url_match(struct url_resolver *r, const char *a, const char *b)
{
    CLEANUP(url_fini) struct url x = {0};
    CLEANUP(url_fini) struct url y = {0};
    CLEANUP(url_list_fini) struct url_list at_x = {0};
    CLEANUP(url_list_fini) struct url_list at_y = {0};

    if (strcmp(a, b) == 0)
        return true;
    if (!parse(a, &x) || !parse(b, &y) || *x.port == '\0' || strcmp(x.scheme, y.scheme) != 0 ||
        strcmp(x.port, y.port) != 0)
        return false;
    if (strcasecmp(x.host, y.host) == 0)
        return true;
    find_addresses(r, &x, &at_x);
    find_addresses(r, &y, &at_y);
    for (size_t i = 0; i < at_x.count; i++)
        if (list_has(&at_y, at_x.items[i]))
            return true;
    return false;
}

const char *url_list_unmatched(struct url_resolver *r, const struct url_list *a,
                               const struct url_list *b)
{
    for (size_t i = 0; i < a->count; i++) {
        bool found = list_has(b, a->items[i]);

        for (size_t k = 0; k < b->count && !found; k++)
            found = url_match(r, a->items[i], b->items[k]);
        if (!found)
            return a->items[i];
    }
    return NULL;
}
