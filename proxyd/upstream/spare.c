/* Finds this spare in the member list, and makes the initial-cluster with which it joins. */
#include "proxyd/upstream/spare.h"

#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"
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

/* jansson rounds numbers above 2^63, so the id of the member at `place` is taken from the text. */
static void pass_call(const struct proxyd *p, struct bytes json, size_t place, const char *cluster)
{
    static const char key[] = "{\"id\":";
    CLEANUP(freep) char *text = xstrndup((const char *)json.data, json.len);
    CLEANUP(freep) char *call = NULL;
    const char *id = text;

    for (size_t i = 0; i <= place; i++) {
        id = strstr(id, key);
        if (id == NULL)
            return;
        id += strlen(key);
    }
    call = xasprintf("%llx %s", strtoull(id, NULL, 10), cluster);
    daemon_change_role(p->daemon, DAEMON_ROLE_LEARNER, call);
}

void spare_on_members(const struct proxyd *p, struct bytes json)
{
    const char *name = daemon_common(p->daemon)->member_name;
    json_t *members = json_loadb((const char *)json.data, json.len, JSON_DECODE_INT_AS_REAL, NULL);
    CLEANUP(url_list_fini) struct url_list own = {0};
    CLEANUP(buf_fini) struct buf cluster = BUF_INIT;
    const json_t *member;
    size_t i, own_place = SIZE_MAX;

    url_list_split(bytes_str(p->conf->peer_urls), &own);
    json_array_foreach(members, i, member) {
        CLEANUP(url_list_fini) struct url_list urls = {0};
        bool is_own;

        read_peer_urls(member, &urls);
        is_own = url_list_eq(&urls, &own);
        /* A member with client URLs has run before, and this host does not have its log. */
        if (is_own && json_array_size(json_object_get(member, "clientURLs")) == 0)
            own_place = i;
        for (size_t k = 0; k < urls.count; k++) {
            buf_appendf(&cluster, "%s%s", cluster.len != 0 ? "," : "", name);
            if (!is_own) /* the real names may be empty or equal, and only the URLs matter */
                buf_appendf(&cluster, "-peer%zu", i);
            buf_appendf(&cluster, "=%s", urls.items[k]);
        }
    }
    json_decref(members);
    buf_append_u8(&cluster, '\0');
    if (own_place != SIZE_MAX)
        pass_call(p, json, own_place, (const char *)cluster.data);
}
