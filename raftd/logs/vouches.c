/* Gives, inherits and withdraws this process's vouches for other members. */
#include "raftd/logs/vouches.h"

#include <errno.h>
#include <stdlib.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/core/raft.h"
#include "raftd/members/membership.h"
#include "raftd/members/table.h"
#include "raftd/self.h"

/* After a silence, claims may still arrive from a process that has exited. */
enum { BACKLOG_MS = 30000 };

struct other {
    uint64_t id;
    uint64_t dialled_process;
    uint64_t process;         /* of its last claim; 0: there is none */
    struct vouched_list list; /* likewise */
    uint64_t heard_ms, backlog_until_ms;
    uint64_t withdrawn_at; /* The vouch still holds for a log that ends by this index. */
    bool may_be_ahead;     /* of that claim, since a time that this member has missed */
    bool has_forked, is_vouched_for;
};

struct vouches {
    const struct raftd_self *self;
    const struct peers *peers;
    const struct membership *membership;
    struct other others[PEERS_MAX];
    size_t count;
};

struct vouches *vouches_new(const struct raftd_self *self, const struct peers *peers,
                            const struct membership *membership)
{
    struct vouches *v = xcalloc(1, sizeof(*v));

    v->self = self;
    v->peers = peers;
    v->membership = membership;
    return v;
}

void vouches_free(struct vouches *v)
{
    free(v);
}

static struct other *find_other(const struct vouches *v, uint64_t id)
{
    for (size_t i = 0; i < v->count; i++)
        if (v->others[i].id == id)
            return (struct other *)&v->others[i];
    return NULL;
}

/* In a full table, a former peer makes room. NULL if there is none. */
static struct other *get_other(struct vouches *v, uint64_t id)
{
    struct other *o = find_other(v, id);

    if (o != NULL)
        return o;
    if (v->count < ARRAY_LEN(v->others))
        o = &v->others[v->count++];
    for (size_t i = 0; o == NULL && i < v->count; i++)
        if (!peers_has(v->peers, v->others[i].id))
            o = &v->others[i];
    if (o != NULL)
        *o = (struct other){.id = id};
    return o;
}

void vouches_encode(const struct vouches *v, struct buf *b)
{
    for (size_t i = 0; i < v->count; i++)
        if (v->others[i].is_vouched_for)
            wire_put_u64(b, v->others[i].id);
    wire_put_u64(b, 0);
}

int vouched_list_decode(struct wire_reader *r, struct vouched_list *ret)
{
    *ret = (struct vouched_list){0};
    for (size_t i = 0; i < ARRAY_LEN(ret->ids); i++)
        if ((ret->ids[i] = wire_get_u64(r)) == 0)
            return r->bad ? -EBADMSG : 0;
    return -EBADMSG;
}

/* A connection alone does not prove it, because it outlasts a short partition. */
static bool has_kept_running(const struct vouches *v, const struct other *o)
{
    uint64_t now = self_now_ms(v->self);

    if (o == NULL || !peers_is_up(v->peers, o->id))
        return false;
    return o->process == 0 ||
           (o->process == o->dialled_process && now - o->heard_ms < VOUCHES_SILENCE_MS &&
            now >= o->backlog_until_ms);
}

static void withdraw(struct other *o, uint64_t commit)
{
    if (o->is_vouched_for)
        o->withdrawn_at = commit;
    o->is_vouched_for = false;
}

/* A restart may have been a rollback. That loses nothing if each quorum has a voter that ran meanwhile.
 * Returns whether one may have none. */
static bool note_restart(struct vouches *v, uint64_t id, uint64_t commit)
{
    struct raft_conf conf;
    size_t running = 0;

    raftd_members_conf(membership_members(v->membership), &conf);
    for (const raft_id *voter = conf.voters; voter != conf.voters + conf.voter_count; voter++)
        running += *voter == v->self->member_id ||
                   (*voter != id && has_kept_running(v, find_other(v, *voter)));
    if (2 * running >= conf.voter_count || !raft_conf_has_voter(&conf, id))
        return false;
    for (struct other *o = v->others; o != v->others + v->count; o++) {
        o->may_be_ahead = !has_kept_running(v, o);
        if (o->may_be_ahead)
            withdraw(o, commit);
    }
    return true;
}

void vouches_on_up(struct vouches *v, uint64_t id, uint64_t commit)
{
    struct other *o = get_other(v, id);
    uint64_t process = peers_process(v->peers, id);

    if (o == NULL || o->dialled_process == process)
        return;
    o->dialled_process = process;
    note_restart(v, id, commit);
}

void vouches_on_claim(struct vouches *v, uint64_t id, uint64_t process,
                      const struct vouched_list *list, uint64_t commit)
{
    struct other *o = get_other(v, id);
    uint64_t now = self_now_ms(v->self);

    if (o == NULL)
        return;
    if (process != o->process) {
        /* A claim can come before this member has dialled the new process. */
        if (note_restart(v, id, commit))
            withdraw(o, commit);
        o->backlog_until_ms = 0;
    } else if (now - o->heard_ms >= VOUCHES_SILENCE_MS) {
        o->backlog_until_ms = now + BACKLOG_MS;
    }
    o->may_be_ahead &= now < o->backlog_until_ms;
    o->heard_ms = now;
    o->process = process;
    o->list = *list;
}

void vouches_on_verdict(struct vouches *v, uint64_t id, bool has_forked, bool is_continued,
                        uint64_t last)
{
    struct other *o = find_other(v, id);

    if (o == NULL)
        return;
    o->has_forked = has_forked;
    if (has_forked)
        o->withdrawn_at = 0;
    is_continued |= last <= o->withdrawn_at;
    o->is_vouched_for = !has_forked && (o->is_vouched_for || (is_continued && !o->may_be_ahead));
    if (!o->is_vouched_for || o->may_be_ahead)
        return;
    for (const uint64_t *listed = o->list.ids; *listed != 0; listed++) {
        struct other *third = peers_has(v->peers, *listed) ? get_other(v, *listed) : NULL;

        /* Two members that were cut off together would otherwise convince each other again. */
        if (third != NULL && !third->has_forked && !(third->may_be_ahead && third->process != 0))
            third->is_vouched_for = true;
    }
}

bool vouches_is_given(const struct vouches *v, uint64_t to)
{
    const struct other *o = find_other(v, to);

    return o != NULL && o->is_vouched_for;
}

bool vouches_is_pending(const struct vouches *v, uint64_t to)
{
    const struct other *o = find_other(v, to);

    return o != NULL && o->process != 0 && !o->is_vouched_for && !o->may_be_ahead;
}

bool vouches_is_withheld(const struct vouches *v, uint64_t by)
{
    const struct other *o = find_other(v, by);

    if (o == NULL || o->process == 0)
        return false;
    for (const uint64_t *listed = o->list.ids; *listed != 0; listed++)
        if (*listed == v->self->member_id)
            return false;
    return true;
}
