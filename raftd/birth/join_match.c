/* See join_match.h. The error begins with etcd's words, which people and scripts search for. */
#include "raftd/birth/join_match.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include "lib/util/macros.h"
#include "lib/util/net/url_match.h"
#include "lib/util/xmalloc.h"
#include "raftd/members/boot_cluster.h"

static bool is_paired(const struct boot_cluster *local, uint64_t id)
{
    for (size_t i = 0; i < local->count; i++)
        if (local->list[i].id == id)
            return true;
    return false;
}

/* Without a resolver the URLs have to be equal as texts. */
static bool urls_match(struct url_resolver *r, const struct url_list *a, const struct url_list *b)
{
    if (r == NULL)
        return url_list_eq(a, b);
    return a->count == b->count && url_list_unmatched(r, a, b) == NULL &&
           url_list_unmatched(r, b, a) == NULL;
}

static void pair(struct boot_cluster *local, const struct raftd_members *remote,
                 struct url_resolver *resolver)
{
    for (size_t i = 0; i < remote->count; i++) {
        const struct raftd_member *m = &remote->list[i];

        for (size_t k = 0; k < local->count && !m->removed && !is_paired(local, m->id); k++)
            if (local->list[k].id == 0 && urls_match(resolver, &m->peer_urls, &local->list[k].urls))
                local->list[k].id = m->id;
    }
}

/* Appends the cluster's members that `local` lacks, and returns the size of the cluster. */
static size_t put_missing(struct buf *out, const struct boot_cluster *local,
                          const struct raftd_members *remote)
{
    size_t size = 0;

    for (size_t i = 0; i < remote->count; i++) {
        const struct raftd_member *m = &remote->list[i];
        CLEANUP(freep) char *id = xasprintf("%" PRIx64, m->id);

        size += !m->removed;
        /* The text must be usable in initial-cluster, where a name stands for one member. */
        if (!m->removed && !is_paired(local, m->id))
            url_list_put_member(
                out, *m->name != '\0' && boot_cluster_find(local, m->name) == NULL ? m->name : id,
                &m->peer_urls);
    }
    return size;
}

int join_match(struct boot_cluster *local, const char *name, const struct raftd_members *remote,
               struct url_resolver *resolver, char **ret_error)
{
    CLEANUP(buf_fini) struct buf missing = BUF_INIT;
    CLEANUP(buf_fini) struct buf extra = BUF_INIT;
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    size_t size;

    pair(local, remote, NULL);
    pair(local, remote, resolver);
    size = put_missing(&missing, local, remote);
    for (size_t i = 0; i < local->count; i++)
        if (local->list[i].id == 0)
            url_list_put_member(&extra, local->list[i].name, &local->list[i].urls);
    if (missing.len == 0 && extra.len == 0)
        return 0;
    buf_appendf(&text, "error validating peerURLs: %s",
                size != local->count ? "member count is unequal" : "no match found");
    if (boot_cluster_find(local, name)->id == 0)
        buf_appendf(&text,
                    "; no member of the cluster has the peer URLs of %s: either `member add` "
                    "has not been run for it, or it was given other URLs",
                    name);
    if (missing.len != 0)
        buf_appendf(&text, "; --initial-cluster lacks %.*s", (int)missing.len,
                    (const char *)missing.data);
    if (extra.len != 0)
        buf_appendf(&text, "; the cluster does not have %.*s", (int)extra.len,
                    (const char *)extra.data);
    *ret_error = xstrndup((const char *)text.data, text.len);
    for (size_t i = 0; i < local->count; i++)
        local->list[i].id = 0;
    return size == local->count && resolver->unresolved.count != 0 ? -EAGAIN : -EINVAL;
}

static const struct raftd_member *find_by_urls(const struct raftd_members *remote,
                                               const struct url_list *urls,
                                               struct url_resolver *resolver)
{
    for (size_t i = 0; i < remote->count; i++)
        if (!remote->list[i].removed && urls_match(resolver, &remote->list[i].peer_urls, urls))
            return &remote->list[i];
    return NULL;
}

int join_adopt(struct boot_cluster *local, const char *name, const struct raftd_members *remote,
               struct url_resolver *resolver, char **ret_error)
{
    const struct url_list *urls = &boot_cluster_find(local, name)->urls;
    const struct raftd_member *own = find_by_urls(remote, urls, NULL);
    struct boot_cluster taken = {0};

    if (own == NULL)
        own = find_by_urls(remote, urls, resolver);
    if (own == NULL) {
        CLEANUP(buf_fini) struct buf listed = BUF_INIT;
        CLEANUP(freep) char *text = url_list_join(urls);

        put_missing(&listed, &taken, remote);
        *ret_error = xasprintf("error validating peerURLs: no member of the cluster has the peer "
                               "URLs of %s, %s: either `member add` has not been run for it, or it "
                               "was given other URLs; the cluster has %.*s",
                               name, text, (int)listed.len, (const char *)listed.data);
        /* The dead name of a member that has run cannot stand for this host. */
        for (size_t i = 0; i < remote->count; i++) {
            const struct raftd_member *m = &remote->list[i];

            for (size_t k = 0; k < m->peer_urls.count && !m->removed && *m->client_urls == '\0';
                 k++)
                if (!url_resolves(resolver, m->peer_urls.items[k]) ||
                    !url_resolves(resolver, urls->items[0]))
                    return -EAGAIN;
        }
        return -EINVAL;
    }
    taken.list = xcalloc(remote->count, sizeof(*taken.list));
    for (size_t i = 0; i < remote->count; i++) {
        const struct raftd_member *m = &remote->list[i];
        struct boot_member *to = &taken.list[taken.count];

        if (m->removed)
            continue;
        /* Published names may be missing or repeated, and no name contains "=". */
        to->name = m == own ? xstrdup(name) : xasprintf("=%" PRIx64, m->id);
        to->id = m->id;
        for (size_t k = 0; k < m->peer_urls.count; k++)
            url_list_add(&to->urls, bytes_str(m->peer_urls.items[k]));
        taken.count++;
    }
    boot_cluster_fini(local);
    *local = taken;
    return 0;
}
