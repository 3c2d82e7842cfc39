/* Parses initial-cluster, and compares it with this member's URLs. */
#include "raftd/members/boot_cluster.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/proto/entry.h"
#include "lib/util/macros.h"
#include "lib/util/cluster/member_id.h"
#include "lib/util/net/url_match.h"
#include "lib/util/xmalloc.h"

void boot_cluster_fini(struct boot_cluster *c)
{
    for (size_t i = 0; i < c->count; i++) {
        free(c->list[i].name);
        url_list_fini(&c->list[i].urls);
    }
    free(c->list);
    *c = (struct boot_cluster){0};
}

struct boot_member *boot_cluster_find(const struct boot_cluster *c, const char *name)
{
    for (size_t i = 0; i < c->count; i++) {
        if (strcmp(c->list[i].name, name) == 0)
            return &c->list[i];
    }
    return NULL;
}

static int text_cmp(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

char *boot_cluster_text(const struct boot_cluster *c)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    char **pairs = NULL;
    size_t count = 0;

    for (size_t i = 0; i < c->count; i++) {
        for (size_t k = 0; k < c->list[i].urls.count; k++) {
            pairs = xreallocarray(pairs, count + 1, sizeof(*pairs));
            pairs[count++] = xasprintf("%s=%s", c->list[i].name, c->list[i].urls.items[k]);
        }
    }
    if (count != 0)
        qsort(pairs, count, sizeof(*pairs), text_cmp);
    for (size_t i = 0; i < count; i++) {
        buf_appendf(&b, "%s%s", i != 0 ? "," : "", pairs[i]);
        free(pairs[i]);
    }
    free(pairs);
    return xstrndup((const char *)b.data, b.len);
}

static int add_pair(struct boot_cluster *c, const char *item, char **ret_error)
{
    const char *eq = strchr(item, '=');
    CLEANUP(freep) char *name = eq != NULL ? xstrndup(item, (size_t)(eq - item)) : xstrdup("");
    struct boot_member *m;
    struct url u;
    int r;

    if (eq == NULL || eq[1] == '\0') {
        *ret_error = xasprintf("empty URL given for \"%s\"", eq != NULL ? name : item);
        return -EINVAL;
    }
    r = url_parse(bytes_str(eq + 1), &u, ret_error);
    if (r != 0)
        return r;
    m = boot_cluster_find(c, name);
    if (m == NULL) {
        c->list = xreallocarray(c->list, c->count + 1, sizeof(*c->list));
        m = &c->list[c->count++];
        *m = (struct boot_member){.name = TAKE(name)};
    }
    url_list_add(&m->urls, bytes_str(u.text));
    url_fini(&u);
    return 0;
}

static bool has_duplicate_url(const struct boot_cluster *c)
{
    for (size_t i = 0; i < c->count; i++) {
        for (size_t k = 0; k < i; k++) {
            for (size_t a = 0; a < c->list[i].urls.count; a++) {
                for (size_t b = 0; b < c->list[k].urls.count; b++) {
                    if (strcmp(c->list[i].urls.items[a], c->list[k].urls.items[b]) == 0)
                        return true;
                }
            }
        }
    }
    return false;
}

int boot_cluster_parse(const char *text, struct boot_cluster *ret, char **ret_error)
{
    CLEANUP(freep) char *copy = xstrdup(text);
    struct boot_cluster c = {0};
    char *save = NULL;
    int r = 0;

    for (char *item = strtok_r(copy, ",", &save); item != NULL && r == 0;
         item = strtok_r(NULL, ",", &save)) {
        item += strspn(item, " \t");
        if (*item != '\0')
            r = add_pair(&c, item, ret_error);
        if (r == 0 && c.count > RAFT_MEMBERS_MAX) {
            *ret_error = xasprintf("initial cluster has more than %d members", RAFT_MEMBERS_MAX);
            r = -EINVAL;
        }
    }
    if (r == 0 && c.count == 0) {
        *ret_error = xstrdup("initial cluster unset and no discovery URL found");
        r = -EINVAL;
    }
    if (r == 0 && has_duplicate_url(&c)) {
        CLEANUP(freep) char *map = boot_cluster_text(&c);

        *ret_error = xasprintf("initial cluster %s has duplicate url", map);
        r = -EINVAL;
    }
    if (r != 0) {
        boot_cluster_fini(&c);
        return r;
    }
    *ret = c;
    return 0;
}

int boot_cluster_check(const struct boot_cluster *c, const char *name,
                       const struct url_list *advertised, char **ret_error)
{
    CLEANUP(url_resolver_fini) struct url_resolver resolver = {0};
    CLEANUP(freep) char *listed = NULL;
    CLEANUP(freep) char *joined = url_list_join(advertised);
    const struct boot_member *self = boot_cluster_find(c, name);
    const char *not_advertised, *not_listed;

    if (self == NULL) {
        *ret_error = xasprintf("couldn't find local name \"%s\" in the initial cluster "
                               "configuration",
                               name);
        return -EINVAL;
    }
    not_advertised = url_list_unmatched(&resolver, &self->urls, advertised);
    not_listed = url_list_unmatched(&resolver, advertised, &self->urls);
    if (not_advertised == NULL && not_listed == NULL)
        return 0;
    listed = url_list_join(&self->urls);
    if (resolver.unresolved.count != 0)
        *ret_error = xasprintf("failed to resolve \"%s\", which is needed to compare "
                               "--initial-cluster=%s=%s with --initial-advertise-peer-urls=%s",
                               resolver.unresolved.items[0], name, listed, joined);
    else if (not_advertised != NULL)
        *ret_error = xasprintf("--initial-cluster has %s=%s but missing from "
                               "--initial-advertise-peer-urls=%s (that URL is not advertised)",
                               name, not_advertised, joined);
    else
        *ret_error = xasprintf("--initial-advertise-peer-urls has %s but missing from "
                               "--initial-cluster=%s=%s",
                               not_listed, name, listed);
    return -EINVAL;
}

uint64_t boot_cluster_derive(struct boot_cluster *c, const char *token)
{
    CLEANUP(freep) uint64_t *ids = xcalloc(c->count + 1, sizeof(*ids));

    for (size_t i = 0; i < c->count; i++) {
        struct boot_member *m = &c->list[i];

        ids[i] = m->id =
            member_id_derive((const char *const *)m->urls.items, m->urls.count, token, NULL);
    }
    return cluster_id_derive(ids, c->count);
}

static int member_cmp(const void *a, const void *b)
{
    uint64_t x = ((const struct boot_member *)a)->id, y = ((const struct boot_member *)b)->id;

    return x < y ? -1 : x > y;
}

void boot_cluster_entries(struct boot_cluster *c, struct buf *b, size_t *ret_ends)
{
    qsort(c->list, c->count, sizeof(*c->list), member_cmp);
    for (size_t i = 0; i < c->count; i++) {
        CLEANUP(freep) char *urls = url_list_join(&c->list[i].urls);
        CLEANUP(buf_fini) struct buf body = BUF_INIT;
        struct proto_conf_change change = {
            .op = PROTO_CONF_ADD_VOTER,
            .member = {.id = c->list[i].id, .peer_urls = bytes_str(urls)}};
        struct proto_payload payload = {.kind = PROTO_KIND_CONF_CHANGE};

        proto_conf_change_encode(&body, &change);
        payload.body = buf_bytes(&body);
        proto_payload_encode(b, &payload);
        ret_ends[i] = b->len;
    }
}

void boot_cluster_members(struct boot_cluster *c, struct buf *b)
{
    qsort(c->list, c->count, sizeof(*c->list), member_cmp);
    for (size_t i = 0; i < c->count; i++) {
        CLEANUP(freep) char *urls = url_list_join(&c->list[i].urls);

        proto_member_encode(b, &(struct proto_member){.id = c->list[i].id,
                                                      .name = bytes_str(c->list[i].name),
                                                      .peer_urls = bytes_str(urls)});
    }
}
