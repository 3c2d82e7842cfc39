/* Keeps the member table and the core's configuration in step with the executed entries. */
#include "raftd/members/membership.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/advice.h"
#include "raftd/members/known_tables.h"
#include "raftd/members/replacement.h"
#include "raftd/members/table.h"
#include "raftd/self.h"

enum { REMOVED_EXIT_MS = 1000 };

struct membership {
    struct membership_args args;
    struct raftd_members members;
    bool is_loaded;
    uint64_t members_index, applied_index;
    uint64_t removed_at_ms; /* when this member executed its own removal; 0: it has not */
    bool voter_told;        /* to the supervisor of a former spare */
};

struct membership *membership_new(const struct membership_args *args)
{
    struct membership *ms = xcalloc(1, sizeof(*ms));

    ms->args = *args;
    return ms;
}

void membership_free(struct membership *ms)
{
    if (ms == NULL)
        return;
    raftd_members_fini(&ms->members);
    free(ms);
}

const struct raftd_members *membership_members(const struct membership *ms)
{
    return &ms->members;
}

bool membership_is_loaded(const struct membership *ms)
{
    return ms->is_loaded;
}

uint64_t membership_index(const struct membership *ms)
{
    return ms->members_index;
}

uint64_t membership_applied(const struct membership *ms)
{
    return ms->applied_index;
}

void membership_note_applied(struct membership *ms, uint64_t index)
{
    ms->applied_index = MAX(ms->applied_index, index);
}

bool membership_matches_core(const struct membership *ms)
{
    const struct raft_conf *core = raft_get_conf(consensus_raft(ms->args.consensus));
    struct raft_conf own;

    raftd_members_conf(&ms->members, &own);
    return own.voter_count == core->voter_count && own.learner_count == core->learner_count &&
           memcmp(own.voters, core->voters, own.voter_count * sizeof(raft_id)) == 0 &&
           memcmp(own.learners, core->learners, own.learner_count * sizeof(raft_id)) == 0;
}

/* ---- changes ---- */

int membership_load(struct membership *ms, struct bytes list, uint64_t index)
{
    int e = raftd_members_load(&ms->members, list);

    if (e != 0) {
        log_error("stored sent a malformed member list");
        return e;
    }
    ms->members_index = ms->applied_index = index;
    ms->is_loaded = true;
    known_tables_note_founders(ms->args.tables, &ms->members, ms->args.self->cluster_id);
    return 0;
}

int membership_update(struct membership *ms, struct bytes list)
{
    return raftd_members_update(&ms->members, list);
}

static const char *change_text(enum proto_conf_op op)
{
    switch (op) {
    case PROTO_CONF_ADD_VOTER:
        return "added voting member";
    case PROTO_CONF_ADD_LEARNER:
        return "added learner";
    case PROTO_CONF_PROMOTE:
        return "promoted learner";
    case PROTO_CONF_REMOVE:
        return "removed member";
    case PROTO_CONF_UPDATE:
        break;
    }
    return "updated the peer URLs of member";
}

void membership_apply(struct membership *ms, uint64_t index, struct bytes data)
{
    struct raft_conf_change change = {.op = RAFT_CONF_NONE};
    struct proto_conf_change c;
    struct raft_status status;
    int out = 0;

    if (index > ms->members_index) {
        out = proto_conf_change_decode(data, &c) != 0 ? OUT_MALFORMED
                                                      : raftd_members_apply(&ms->members, &c);
        ms->members_index = index;
        if (out == 0) {
            change.op = raftd_members_conf_op(c.op);
            change.id = c.member.id;
            log_info("%s %016" PRIx64 " at index %" PRIu64, change_text(c.op), c.member.id, index);
            if (c.op == PROTO_CONF_ADD_VOTER || c.op == PROTO_CONF_PROMOTE)
                known_tables_note_voter(ms->args.tables, &ms->members, c.member.id);
            known_tables_note_founders(ms->args.tables, &ms->members, ms->args.self->cluster_id);
        } else {
            log_warn("membership change at index %" PRIu64 " has no effect: %s", index,
                     outcome_name(out));
        }
    }
    out = raft_apply_conf_change(consensus_raft(ms->args.consensus), index, &change);
    assert(out == 0); /* The table rejects every change that the core would. */
    raft_get_status(consensus_raft(ms->args.consensus), &status);
    /* The core is ahead of the table while stored has yet to activate a snapshot. */
    assert(status.conf_index > ms->members_index || membership_matches_core(ms));
}

/* ---- this member's own row ---- */

bool membership_is_named(const struct membership *ms)
{
    const struct raftd_member *self = raftd_members_find(&ms->members, ms->args.self->member_id);

    return self != NULL && (self->removed || self->name[0] != '\0');
}

bool membership_is_removed(const struct membership *ms)
{
    const struct raftd_member *self = raftd_members_find(&ms->members, ms->args.self->member_id);

    return self != NULL && self->removed;
}

NORETURN static void become_spare(struct membership *ms, const struct raftd_members *members)
{
    struct buf cluster = BUF_INIT;

    for (size_t i = 0; i < members->count; i++) {
        const struct raftd_member *m = &members->list[i];

        for (size_t k = 0; k < m->peer_urls.count && !m->removed; k++)
            buf_appendf(&cluster, "%s%" PRIx64 "=%s", cluster.len != 0 ? "," : "", m->id,
                        m->peer_urls.items[k]);
    }
    buf_append_u8(&cluster, '\0');
    daemon_change_role(ms->args.self->daemon, DAEMON_ROLE_SPARE, (const char *)cluster.data);
    daemon_exit(ms->args.self->daemon, DAEMON_EXIT_REMOVED,
                "the member has been removed from the cluster");
}

NORETURN void membership_end_removed(struct membership *ms, const struct raftd_members *members)
{
    const struct raftd_self *self = ms->args.self;
    bool is_replaced = replacement_has_successor(members, self->member_id);
    /* trustd revokes a removed voter's certificate, and first waits for its client port to close. */
    bool awaits_revocation = ms->voter_told && !is_replaced && *self->conf->tls.trust_dir != '\0';
    CLEANUP(freep) char *advice = NULL;

    if ((self->conf->standby && !awaits_revocation) ||
        (self->conf->replace_after_ns != 0 && is_replaced))
        become_spare(ms, members);
    advice = self->conf->auto_membership ? xstrdup("It applies again as a new member")
                                         : raftd_advice_replace(self, members);
    daemon_exit(self->daemon, DAEMON_EXIT_REMOVED,
                "the member has been permanently removed from the cluster. %s", advice);
}

void membership_check_removed(struct membership *ms)
{
    if (membership_is_removed(ms) && ms->removed_at_ms == 0) {
        log_error("this member was removed from the cluster");
        ms->removed_at_ms = self_now_ms(ms->args.self);
    }
}

/* A learner refuses most requests, so a former spare keeps its proxy until this member votes. */
static void tell_promotion(struct membership *ms)
{
    const struct raftd_member *self;

    if (!ms->args.self->conf->standby || ms->voter_told)
        return;
    self = raftd_members_find(&ms->members, ms->args.self->member_id);
    ms->voter_told = self != NULL && !self->removed && !self->is_learner;
    if (ms->voter_told)
        daemon_change_role(ms->args.self->daemon, DAEMON_ROLE_VOTER, "");
}

void membership_tick(struct membership *ms)
{
    tell_promotion(ms);
    if (ms->removed_at_ms != 0 && self_now_ms(ms->args.self) - ms->removed_at_ms >= REMOVED_EXIT_MS)
        membership_end_removed(ms, &ms->members);
}
