#include "lib/util/net/dns_srv.h"

#include <errno.h>
#include <netdb.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <arpa/inet.h>
#include <arpa/nameser.h>
#include <netinet/in.h>
#include <resolv.h>

#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { ANSWER_BYTES = NS_MAXMSG };

/* As etcd's tools tell it: "lookup NAME on SERVER:53: no such host". */
static char *lookup_error(const char *name, bool is_temporary)
{
    char server[INET_ADDRSTRLEN] = "";
    bool none = !is_temporary && (h_errno == HOST_NOT_FOUND || h_errno == NO_DATA);

    if (_res.nscount > 0 && _res.nsaddr_list[0].sin_family == AF_INET)
        inet_ntop(AF_INET, &_res.nsaddr_list[0].sin_addr, server, sizeof(server));
    return xasprintf("lookup %s%s%s%s: %s", name, *server != '\0' ? " on " : "", server,
                     *server != '\0' ? ":53" : "", none ? "no such host" : "server misbehaving");
}

static void add(struct dns_srv_list *list, ns_msg *message, int record)
{
    char host[NS_MAXDNAME];
    const uint8_t *data;
    ns_rr rr;

    if (ns_parserr(message, ns_s_an, record, &rr) != 0 || ns_rr_type(rr) != ns_t_srv ||
        ns_rr_rdlen(rr) < 7)
        return;
    data = ns_rr_rdata(rr);
    if (ns_name_uncompress(ns_msg_base(*message), ns_msg_end(*message), data + 6, host,
                           sizeof(host)) < 0)
        return;
    list->items = xreallocarray(list->items, list->count + 1, sizeof(*list->items));
    list->items[list->count++] = (struct dns_srv){.host = xstrdup(host),
                                                  .port = (uint16_t)ns_get16(data + 4),
                                                  .priority = (uint16_t)ns_get16(data),
                                                  .weight = (uint16_t)ns_get16(data + 2)};
}

static int look_up(int (*ask)(const char *, int, int, unsigned char *, int), const char *name,
                   struct dns_srv_list *ret, char **ret_error)
{
    CLEANUP(freep) uint8_t *answer = xcalloc(1, ANSWER_BYTES);
    int len = ask(name, ns_c_in, ns_t_srv, answer, ANSWER_BYTES);
    ns_msg message;

    *ret = (struct dns_srv_list){0};
    if (len < 0 || ns_initparse(answer, MIN(len, (int)ANSWER_BYTES), &message) != 0) {
        /* h_errno has TRY_AGAIN for a refusal too, which is what a server without an upstream says
         * of every name that it lacks. The buffer holds the last response, if there was one. */
        int code = answer[3] & 0x0f;
        bool is_temporary = code == ns_r_servfail || (h_errno == TRY_AGAIN && code != ns_r_refused);

        *ret_error = lookup_error(name, is_temporary);
        return is_temporary ? -EAGAIN : -ENOENT;
    }
    for (int i = 0; i < ns_msg_count(message, ns_s_an); i++)
        add(ret, &message, i);
    return 0;
}

int dns_srv_lookup(const char *name, struct dns_srv_list *ret, char **ret_error)
{
    return look_up(res_search, name, ret, ret_error);
}

int dns_srv_lookup_exact(const char *name, struct dns_srv_list *ret, char **ret_error)
{
    return look_up(res_query, name, ret, ret_error);
}

char *dns_srv_expand(const char *domain)
{
    struct buf list = BUF_INIT;
    size_t dots = 2; /* of "_service._tcp." */
    bool is_absolute = *domain == '\0' || domain[strlen(domain) - 1] == '.';
    bool can_search = !is_absolute && res_init() == 0, is_first;

    for (const char *p = domain; *p != '\0'; p++)
        dots += *p == '.';
    is_first = !can_search || dots >= _res.ndots;
    if (is_first)
        buf_appendf(&list, "%s ", domain);
    for (size_t i = 0; can_search && _res.dnsrch[i] != NULL; i++)
        if (strcmp(_res.dnsrch[i], ".") != 0)
            buf_appendf(&list, "%s.%s ", domain, _res.dnsrch[i]);
    if (!is_first)
        buf_appendf(&list, "%s ", domain);
    list.data[list.len - 1] = '\0';
    return (char *)list.data;
}

void dns_srv_list_fini(struct dns_srv_list *list)
{
    for (size_t i = 0; i < list->count; i++)
        free(list->items[i].host);
    free(list->items);
    *list = (struct dns_srv_list){0};
}
