/*
 * Logs each connection as it comes and goes, and the missing members while there is no leader. That
 * warning is repeated at doubling intervals, so that a night without a quorum fills no disk.
 */
#include "raftd/upkeep/reach.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/util/buf.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/members/boot_cluster.h"
#include "raftd/members/mismatch.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"
#include "raftd/state/states.h"

enum { LEADERLESS_TIMEOUTS = 5 }; /* an election that fails now and then is not worth a warning */

enum { BRIEF_MS = 1000, BRIEF_COUNT_MAX = 3, BRIEF_REMIND_MS = 60000 };

/* A host that accepts each connection only to end it is dialed several times per second. After a
 * few such connections, the next one is logged only once it has lasted. */
struct link {
    uint64_t id, up_ms;
    unsigned int brief_count; /* in a row */
    bool is_untold;           /* It is up, and that is not logged yet. */
    struct log_pace pace;
};

struct reach {
    struct reach_args args;
    struct link links[RAFT_MEMBERS_MAX];
    uint64_t leaderless_since_ms; /* 0: there is a leader */
    uint64_t leaderless_tell_ms;
    uint32_t status_crc; /* of the last status line */
};

struct reach *reach_new(const struct reach_args *args)
{
    struct reach *re = xcalloc(1, sizeof(*re));

    re->args = *args;
    return re;
}

void reach_free(struct reach *re)
{
    free(re);
}

/* Appends "000000000000000a (name, http://host:2380)". */
static void put_member(struct buf *b, const struct raftd_member *m)
{
    CLEANUP(freep) char *urls = url_list_join(&m->peer_urls);

    buf_appendf(b, "%016" PRIx64 " (%s%s%s)", m->id, m->name, *m->name != '\0' ? ", " : "", urls);
}

/* Connections to guests and removed members are not worth a line. */
static bool is_member(const struct reach *re, uint64_t id)
{
    const struct raftd_member *m = raftd_members_find(re->args.members, id);

    return m != NULL && !m->removed;
}

/* NULL: it is no member. */
static struct link *link_of(struct reach *re, uint64_t id)
{
    struct link *unused = NULL;

    if (!is_member(re, id))
        return NULL;
    for (struct link *l = re->links; l < re->links + ARRAY_LEN(re->links); l++) {
        if (l->id == id)
            return l;
        if (!is_member(re, l->id))
            unused = l;
    }
    if (unused != NULL)
        *unused = (struct link){.id = id};
    return unused;
}

static void tell_connection(const struct reach *re, uint64_t id, enum log_level level,
                            const char *what, const char *suffix)
{
    const struct raftd_member *m = raftd_members_find(re->args.members, id);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (!is_member(re, id) || re->args.self->stopping)
        return;
    put_member(&text, m);
    log_write(level, "%s member %.*s%s", what, (int)text.len, (const char *)text.data, suffix);
}

static void tell_up(const struct reach *re, struct link *l)
{
    l->is_untold = false;
    /* Start scripts wait for etcd's wording (docs/reference/etcd-differences.md). */
    tell_connection(re, l->id, LOG_LEVEL_INFO, "connected to",
                    ": established TCP streaming connection with remote peer");
}

void reach_on_up(struct reach *re, uint64_t id)
{
    struct link *l = link_of(re, id);

    if (l == NULL)
        return;
    l->up_ms = self_now_ms(re->args.self);
    l->is_untold = true;
    if (l->brief_count < BRIEF_COUNT_MAX)
        tell_up(re, l);
}

void reach_on_down(struct reach *re, uint64_t id)
{
    uint64_t now = self_now_ms(re->args.self);
    struct link *l = link_of(re, id);

    if (l == NULL)
        return;
    if (!l->is_untold)
        tell_connection(re, id, LOG_LEVEL_WARN, "lost the connection to", "");
    else if (log_pace_every(&l->pace, BRIEF_REMIND_MS, now, NULL))
        tell_connection(re, id, LOG_LEVEL_WARN, "every connection to",
                        " ends at once; the log of that host may say why");
    l->brief_count = now < l->up_ms + BRIEF_MS ? l->brief_count + 1 : 0;
    l->is_untold = false;
}

static void tell_leaderless(const struct reach *re, uint64_t since_ms)
{
    CLEANUP(buf_fini) struct buf away = BUF_INIT;

    for (size_t i = 0; i < re->args.members->count; i++) {
        const struct raftd_member *m = &re->args.members->list[i];

        if (m->removed || m->id == re->args.self->member_id || peers_is_up(re->args.peers, m->id))
            continue;
        buf_appendf(&away, away.len == 0 ? "; cannot reach member " : ", ");
        put_member(&away, m);
    }
    log_warn("no leader for %" PRIu64 " s%.*s", since_ms / 1000, (int)away.len,
             away.len != 0 ? (const char *)away.data : "");
    if (mismatch_of(re->args.self, re->args.members) & MISMATCH_PEER_URL)
        mismatch_log(re->args.self, re->args.members);
}

/* A member that has never run has published no name, but initial-cluster may have one for it. */
static void put_name(struct buf *b, const struct raftd_member *m, const char *initial_cluster)
{
    CLEANUP(boot_cluster_fini) struct boot_cluster first = {0};
    CLEANUP(freep) char *why = NULL;
    const char *name = m->name;

    if (*name == '\0' && boot_cluster_parse(initial_cluster, &first, &why) == 0)
        for (size_t i = 0; i < first.count; i++)
            if (url_list_eq(&first.list[i].urls, &m->peer_urls))
                name = first.list[i].name;
    if (*name != '\0')
        buf_appendf(b, "%s", name);
    else
        put_member(b, m);
}

/* Appends ", n2 is catching-up" for each member that is connected, but could not stand in for
 * another during a rolling restart. Returns their number. */
static size_t put_unfit(const struct reach *re, struct buf *b)
{
    size_t count = 0;

    for (size_t i = 0; i < re->args.members->count; i++) {
        const struct raftd_member *m = &re->args.members->list[i];
        const struct member_rules *rules = member_rules(states_of(re->args.states, m->id).state);

        if (m->removed || rules->counts == MEMBER_COUNTS_FULLY ||
            (m->id != re->args.self->member_id && !peers_is_up(re->args.peers, m->id)))
            continue;
        buf_appendf(b, ", ");
        put_name(b, m, re->args.self->conf->initial_cluster);
        buf_appendf(b, " is %s", rules->name);
        count++;
    }
    return count;
}

/* The line in `systemctl status`, such as "no leader: waiting for n2, n3". */
static void tell_status(struct reach *re)
{
    bool has_leader = raft_leader(consensus_raft(re->args.consensus)) != 0;
    CLEANUP(url_list_fini) struct url_list away = {0}; /* names, which the list sorts */
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    size_t place = 0, count = 0; /* all members derive the same order from their ids */
    uint32_t crc;
    bool is_whole;

    for (size_t i = 0; i < re->args.members->count; i++) {
        const struct raftd_member *m = &re->args.members->list[i];

        count += !m->removed;
        place += !m->removed && m->id <= re->args.self->member_id;
        if (m->removed || m->id == re->args.self->member_id || peers_is_up(re->args.peers, m->id))
            continue;
        put_name(&text, m, re->args.self->conf->initial_cluster);
        if (peers_get_failure(re->args.peers, m->id, NULL) == PEER_UNRESOLVED)
            buf_appendf(&text, " (name does not resolve)");
        url_list_add(&away, buf_bytes(&text));
        buf_clear(&text);
    }
    buf_appendf(&text, "%s",
                !has_leader                               ? "no leader"
                : consensus_is_leader(re->args.consensus) ? "leader"
                                                          : "follower");
    for (size_t i = 0; i < away.count; i++)
        buf_appendf(&text, "%s%s",
                    i > 0        ? ", "
                    : has_leader ? ", cannot reach "
                                 : ": waiting for ",
                    away.items[i]);
    is_whole = has_leader && put_unfit(re, &text) == 0 && away.count == 0;
    if (is_whole)
        buf_appendf(&text, ", member %zu of %zu", place, count);
    crc = crc32c(0, text.data, text.len);
    if (crc == re->status_crc)
        return;
    daemon_status(re->args.self->daemon, "%.*s", (int)text.len, (const char *)text.data);
    if (is_whole && place != 0)
        daemon_restart_slot(re->args.self->daemon, place, count);
    re->status_crc = crc;
}

void reach_repeat_status(struct reach *re)
{
    re->status_crc = 0;
}

void reach_tick(struct reach *re)
{
    uint64_t now = self_now_ms(re->args.self);

    for (struct link *l = re->links; l < re->links + ARRAY_LEN(re->links); l++)
        if (l->is_untold && now >= l->up_ms + BRIEF_MS)
            tell_up(re, l);
    tell_status(re);
    if (raft_leader(consensus_raft(re->args.consensus)) != 0) {
        re->leaderless_since_ms = 0;
    } else if (re->leaderless_since_ms == 0) {
        re->leaderless_since_ms = now;
        re->leaderless_tell_ms = now + LEADERLESS_TIMEOUTS * re->args.self->conf->election_ms;
    } else if (now >= re->leaderless_tell_ms) {
        tell_leaderless(re, now - re->leaderless_since_ms);
        re->leaderless_tell_ms = now + (now - re->leaderless_since_ms);
    }
}
