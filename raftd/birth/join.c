/* See join.h. */
#include "raftd/birth/join.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/birth/join_match.h"
#include "raftd/members/boot_cluster.h"
#include "raftd/peer/name_cache.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"

enum {
    RESPONSE_MS = 6000,
    MISMATCH_MS = 1500, /* the member that responds first may not have applied `member add` yet */
    QUIET_MS = 1000,    /* a join that takes less reports no wait */
    REMIND_MS = 30000,
};

struct join {
    struct raftd_self *self;
    const struct peers *peers;
    struct boot_cluster *first;
    struct name_cache *names;
    uint64_t deadline_ms;
    char *mismatch;   /* with the last list; NULL: none has come */
    char *unresolved; /* the names on which that mismatch depends; NULL: none */
    struct log_pace status_pace, log_pace;
};

static void resolve_all(struct url_resolver *resolver, const struct url_list *urls)
{
    for (size_t i = 0; i < urls->count; i++)
        url_resolves(resolver, urls->items[i]);
}

struct join *join_new(struct raftd_self *self, const struct peers *peers,
                      struct boot_cluster *first)
{
    struct join *j = xmalloc(sizeof(*j));
    CLEANUP(url_resolver_fini) struct url_resolver resolver = {0};

    *j = (struct join){.self = self,
                       .peers = peers,
                       .first = first,
                       .names = name_cache_new(self->loop),
                       .deadline_ms = self_now_ms(self) + self_scaled_ms(self, RESPONSE_MS),
                       .status_pace = {.next_ms = self_now_ms(self) + QUIET_MS}};
    resolver = name_cache_resolver(j->names);
    resolve_all(&resolver, &self->advertise_urls);
    return j;
}

void join_free(struct join *j)
{
    if (j == NULL)
        return;
    name_cache_free(j->names);
    free(j->mismatch);
    free(j->unresolved);
    free(j);
}

static bool has_name(const struct url_list *urls)
{
    for (size_t i = 0; i < urls->count; i++)
        if (url_has_name(urls->items[i]))
            return true;
    return false;
}

/* Appends the state of the connection to member i. True: a name may be the obstacle. */
static bool explain_peer(const struct join *j, size_t i, struct buf *out)
{
    CLEANUP(url_resolver_fini) struct url_resolver resolver = name_cache_resolver(j->names);
    const struct boot_member *m = &j->first->list[i];
    const char *why;
    enum peer_failure failure = peers_get_failure(j->peers, i + 1, &why);

    buf_appendf(out, "%s", out->len != 0 ? "; " : "");
    if (peers_is_up(j->peers, i + 1)) {
        CLEANUP(freep) char *own = url_list_join(&j->self->advertise_urls);

        buf_appendf(out,
                    "%s is reachable, but either cannot connect back to %s or has no member "
                    "list yet",
                    m->name, own);
        return has_name(&j->self->advertise_urls);
    }
    resolve_all(&resolver, &m->urls);
    if (resolver.unresolved.count != 0) {
        buf_appendf(out, "cannot resolve %s, the host of %s", resolver.unresolved.items[0],
                    m->name);
        return true;
    }
    buf_appendf(out, "%s at %s", m->name, *why != '\0' ? why : m->urls.items[0]);
    /* With peer TLS, a member rejects a certificate whose names do not resolve to the caller. */
    return failure == PEER_REJECTED && has_name(&j->self->advertise_urls);
}

/* Appends why no member list has come. True: a name may be the obstacle. */
static bool explain_silence(const struct join *j, struct buf *out)
{
    CLEANUP(url_resolver_fini) struct url_resolver resolver = name_cache_resolver(j->names);
    bool may_be_name;

    if (j->first->count == 1 && j->self->conf->list_from_block) {
        buf_appendf(out,
                    "%s has no data, and the cluster block lists no other host to join. If this "
                    "member has run before, mount its disk or correct data-dir",
                    j->self->conf->data_dir);
        return false;
    }
    if (j->first->count == 1) {
        buf_appendf(out, "--initial-cluster lists no other member");
        return false;
    }
    resolve_all(&resolver, &j->self->advertise_urls);
    may_be_name = resolver.unresolved.count != 0;
    if (may_be_name)
        buf_appendf(out, "cannot resolve %s, this member's own host", resolver.unresolved.items[0]);
    for (size_t i = 0; i < j->first->count; i++)
        if (strcmp(j->first->list[i].name, j->self->name) != 0 && explain_peer(j, i, out))
            may_be_name = true;
    return may_be_name;
}

void join_tick(struct join *j)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    uint64_t now_ms = self_now_ms(j->self);
    bool may_be_name = j->unresolved != NULL;
    const char *cause;

    if (j->unresolved != NULL)
        buf_appendf(&text,
                    "cannot resolve %s, which is needed to compare --initial-cluster with "
                    "the cluster's member list (%s)",
                    j->unresolved, j->mismatch);
    else if (j->mismatch != NULL)
        buf_appendf(&text, "%s", j->mismatch);
    else
        may_be_name = explain_silence(j, &text);
    buf_append_u8(&text, '\0');
    cause = (const char *)text.data;
    if (may_be_name && !j->self->conf->standby)
        j->deadline_ms = now_ms + self_scaled_ms(j->self, RESPONSE_MS);
    if (now_ms >= j->deadline_ms)
        daemon_fatal(j->self->daemon, "%s%s",
                     j->mismatch != NULL ? ""
                                         : "cannot fetch cluster info from peer urls: could not "
                                           "retrieve cluster information from the given URLs: ",
                     cause);
    if (!log_pace_allows(&j->status_pace, now_ms, NULL))
        return;
    daemon_status(j->self->daemon, "waiting to join: %s", cause);
    if (may_be_name && log_pace_every(&j->log_pace, REMIND_MS, now_ms, NULL))
        log_warn("waiting to join: %s", cause);
}

bool join_on_members(struct join *j, const struct raftd_members *members)
{
    CLEANUP(url_resolver_fini) struct url_resolver resolver = name_cache_resolver(j->names);
    int r;

    free(TAKE(j->mismatch));
    free(TAKE(j->unresolved));
    if (j->self->conf->list_from_block)
        r = join_adopt(j->first, j->self->name, members, &resolver, &j->mismatch);
    else
        r = join_match(j->first, j->self->name, members, &resolver, &j->mismatch);
    if (r == -EAGAIN)
        j->unresolved = url_list_join(&resolver.unresolved);
    else if (r != 0)
        j->deadline_ms =
            MIN(j->deadline_ms, self_now_ms(j->self) + self_scaled_ms(j->self, MISMATCH_MS));
    return r == 0;
}
