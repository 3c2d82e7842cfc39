/* Finds this spare in the member list, and makes the initial-cluster with which it joins. */
#include "proxyd/spare.h"

#include <jansson.h>
#include "lib/daemon/daemon.h"
#include "lib/util/url.h"
#include "proxyd/proxyd.h"

static void read_peer_urls(const json_t *member, struct url_list *ret)
{
    const json_t *url;
    size_t i;

    json_array_foreach(json_object_get(member, "peerURLs"), i, url) {
        if (json_is_string(url))
            url_list_add(ret, bytes_str(json_string_value(url)));
    }
}

void spare_on_members(const struct proxyd *p, struct bytes json)
{
    const char *name = daemon_common(p->daemon)->member_name;
    json_t *members = json_loadb((const char *)json.data, json.len, JSON_DECODE_INT_AS_REAL, NULL);
    CLEANUP(url_list_fini) struct url_list own = {0};
    CLEANUP(buf_fini) struct buf cluster = BUF_INIT;
    const json_t *member;
    bool is_called = false;
    size_t i;

    url_list_split(bytes_str(p->conf->peer_urls), &own);
    json_array_foreach(members, i, member) {
        CLEANUP(url_list_fini) struct url_list urls = {0};
        bool is_own;

        read_peer_urls(member, &urls);
        is_own = url_list_eq(&urls, &own);
        /* A member with client URLs has run before, and this host does not have its log. */
        if (is_own && json_array_size(json_object_get(member, "clientURLs")) == 0)
            is_called = true;
        for (size_t k = 0; k < urls.count; k++) {
            buf_appendf(&cluster, "%s%s", cluster.len != 0 ? "," : "", name);
            if (!is_own) /* the real names may be empty or equal, and only the URLs matter */
                buf_appendf(&cluster, "-peer%zu", i);
            buf_appendf(&cluster, "=%s", urls.items[k]);
        }
    }
    json_decref(members);
    buf_append_u8(&cluster, '\0');
    if (is_called)
        daemon_change_role(p->daemon, DAEMON_ROLE_LEARNER, (const char *)cluster.data);
}
