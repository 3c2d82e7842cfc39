/*
 * Sends COMMITTED frames in index order while the link has credit. The cursor belongs to the core,
 * and is set back to stored's applied index with every new link.
 */
#include "raftd/keyspace/feed.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/proto/entry.h"
#include "lib/proto/messages.h"
#include "lib/proto/raftd_stored.h"
#include "lib/proto/recovery.h"
#include "lib/util/containers/list.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/commit_time.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/links/stored_link.h"
#include "raftd/members/contacts.h"
#include "raftd/members/membership.h"
#include "raftd/members/table.h"
#include "raftd/self.h"

enum {
    FRAME_BYTES = 256 << 10, /* of a COMMITTED frame, unless one entry is larger */
    APPLY_GAP_MAX = 5000,    /* entries that are committed and not executed */
};

/* A configuration entry that stored has been sent and has not executed yet. */
struct pending_conf {
    struct list node;
    uint64_t index;
    struct bytes data; /* proto_conf_change; owned */
};

struct feed {
    struct feed_args args;
    uint64_t applied_index, durable_index, keyspace_bytes; /* as stored last reported them */
    uint64_t sent_index; /* of the last entry sent over this link */
    /* The result of feed_auth_index, and how far it has searched. */
    uint64_t auth_index, searched_index;
    struct {
        uint64_t index;                         /* of the last one that enables logins */
        uint64_t searched_index, searched_term; /* the log's last entry at the last search */
    } enable;
    struct list conf_pending;
    struct commit_time commit_time;
    bool etcd_version_seen;
    uint64_t recovery_index; /* of this member's first entry of that kind that was delivered */
    uint64_t malformed_count;
};

static void pending_free(struct pending_conf *p)
{
    list_remove(&p->node);
    free((void *)(uintptr_t)p->data.data);
    free(p);
}

static void forget_pending(struct feed *f)
{
    while (!list_empty(&f->conf_pending))
        pending_free(LIST_ENTRY(f->conf_pending.next, struct pending_conf, node));
}

struct feed *feed_new(const struct feed_args *args)
{
    struct feed *f = xcalloc(1, sizeof(*f));

    f->args = *args;
    list_init(&f->conf_pending);
    return f;
}

void feed_free(struct feed *f)
{
    if (f == NULL)
        return;
    forget_pending(f);
    free(f);
}

/* ---- delivery ---- */

static void note_conf(struct feed *f, const struct raft_entry *e, struct bytes body)
{
    struct pending_conf *p = xcalloc(1, sizeof(*p));

    p->index = e->index;
    p->data = bytes_of(xmemdup(body.data, body.len), body.len);
    list_push_back(&f->conf_pending, &p->node);
}

static bool enables_auth(const struct proto_payload *p)
{
    struct proto_recovery m;

    if (p->kind == PROTO_KIND_RECOVERY)
        return proto_recovery_decode(p->body, &m) == 0 && m.had_logins;
    return p->kind == PROTO_KIND_AUTH_ENABLE;
}

static bool changes_auth(const struct proto_payload *p)
{
    if (enables_auth(p))
        return true;
    if (p->kind == PROTO_KIND_AUTH_TOKEN) /* A login and an expiry revoke nothing. */
        return p->body.len != SHA256_BYTES && p->origin_generation != 0;
    return p->kind >= PROTO_KIND_AUTH_KEY && p->kind <= PROTO_KIND_ROLE_REVOKE_PERMISSION;
}

static void note_entry(struct feed *f, const struct raft_entry *e, struct proto_payload *ret)
{
    *ret = (struct proto_payload){0};
    if (e->len == 0)
        return; /* A new leader's first entry is empty. */
    if (proto_payload_decode(raft_entry_bytes(e), ret) != 0) {
        f->malformed_count++;
        *ret = (struct proto_payload){0};
    }
    if (e->type == RAFT_ENTRY_CONF)
        note_conf(f, e, ret->body);
    if (ret->kind == PROTO_KIND_ETCD_VERSION)
        f->etcd_version_seen = true;
    if (ret->kind == PROTO_KIND_RECOVERY && ret->origin_member == f->args.self->member_id &&
        f->recovery_index == 0)
        f->recovery_index = e->index;
    if (changes_auth(ret))
        f->auth_index = MAX(f->auth_index, e->index);
}

static struct commit_time_state state_now(const struct feed *f)
{
    struct raft_status status;

    raft_get_status(consensus_raft(f->args.consensus), &status);
    return (struct commit_time_state){.now_ms = self_now_ms(f->args.self),
                                      .term = status.term,
                                      .last_index = status.last_index,
                                      .commit_index = status.commit_index,
                                      .sent_index = f->sent_index};
}

void feed_on_message(struct feed *f, const struct raft_msg *m)
{
    struct commit_time_state state;

    if (m->type != RAFT_MSG_APPEND && m->type != RAFT_MSG_HEARTBEAT && m->type != RAFT_MSG_COMMIT)
        return;
    state = state_now(f);
    if (m->term >= state.term)
        commit_time_follow(&f->commit_time, &state, m->commit);
}

void feed_deliver(struct feed *f, struct raft_entry *const *entries, size_t count,
                  const struct feed_observer *observer)
{
    size_t frame_bytes = 0; /* b->len is that of the whole batch */
    struct buf *b = NULL;

    assert(count == 0 || entries[count - 1]->index <= state_now(f).commit_index);
    if (consensus_is_leader(f->args.consensus)) {
        struct commit_time_state state = state_now(f);

        commit_time_lead(&f->commit_time, &state);
    }
    for (size_t i = 0; i < count; i++) {
        const struct raft_entry *e = entries[i];
        struct proto_entry out = {.index = e->index,
                                  .term = e->term,
                                  .type = (enum proto_entry_type)e->type,
                                  .data = raft_entry_bytes(e)};
        struct proto_payload payload;

        if (b == NULL)
            b = stored_link_begin(f->args.stored, PROTO_COMMITTED,
                                  commit_time_bound_ms(&f->commit_time, e->index - 1, e->term));
        if (b == NULL)
            return; /* The link broke. The next link begins at its own applied index. */
        /* The core's cursor and this one are set together, by a new link or a snapshot. */
        assert(e->index == f->sent_index + 1);
        proto_entry_encode(b, &out);
        note_entry(f, e, &payload);
        observer->on_entry(observer->user, e, &payload);
        f->sent_index = e->index;
        frame_bytes += e->len;
        if (frame_bytes >= FRAME_BYTES || i + 1 == count) {
            stored_link_end(f->args.stored);
            frame_bytes = 0;
            b = NULL;
        }
    }
    if (!stored_link_writable(f->args.stored))
        raft_deliver_pause(consensus_raft(f->args.consensus));
}

/* ---- stored is at another index than the feed has brought it to ---- */

static void load_members(struct feed *f, struct bytes list, uint64_t index)
{
    if (membership_load(f->args.membership, list, index) == 0)
        contacts_sync(f->args.contacts);
}

/* stored has executed more than the core knows of. It activated a snapshot whose marker was not
 * written, or it got the entries from an earlier raftd process. */
static int catch_up_core(struct feed *f, const struct proto_hello *hello)
{
    struct raft *raft = consensus_raft(f->args.consensus);
    struct raft_conf conf;
    raft_term term;
    uint64_t index = hello->applied_index;

    if (index <= consensus_status(f->args.consensus)->commit_index &&
        raft_log_term(raft, index, &term) == 0 && term != hello->applied_term) {
        log_error("stored applied entry %" PRIu64 " of term %" PRIu64 ", but the log has it in "
                  "term %" PRIu64,
                  index, hello->applied_term, term);
        return -EBADMSG;
    }
    load_members(f, hello->conf_state, index);
    raftd_members_conf(membership_members(f->args.membership), &conf);
    raft_jump(raft, index, hello->applied_term, &conf);
    return 0;
}

int feed_resume(struct feed *f, const struct proto_hello *hello)
{
    uint64_t index = hello->applied_index;
    int e = 0;

    forget_pending(f);
    f->applied_index = index;
    f->durable_index = hello->durable_index;
    f->sent_index = index;
    /* Entries may be delivered a second time. The leader's next bound is for those after them. */
    f->commit_time = (struct commit_time){.led_term = f->commit_time.led_term,
                                          .led_commit_index = f->commit_time.led_commit_index};
    consensus_refresh(f->args.consensus);
    if (index > consensus_status(f->args.consensus)->applied_index)
        e = catch_up_core(f, hello);
    else if (index > membership_index(f->args.membership))
        load_members(f, hello->conf_state, index);
    if (e == 0)
        e = raft_deliver_resume(consensus_raft(f->args.consensus), index);
    if (e == 0 && !membership_matches_core(f->args.membership))
        e = -ESTALE;
    consensus_refresh(f->args.consensus);
    if (e == 0)
        hashes_note_chain(f->args.hashes, index, hello->chain_hash);
    return e;
}

void feed_on_snapshot(struct feed *f, const struct proto_snap_meta *meta)
{
    forget_pending(f);
    f->applied_index = f->durable_index = f->sent_index = meta->index;
    f->commit_time = (struct commit_time){0};
    load_members(f, meta->conf_state, meta->index);
    hashes_note_chain(f->args.hashes, meta->index, meta->chain_hash);
}

/* ---- stored's progress ---- */

int feed_on_applied(struct feed *f, const struct proto_applied *a)
{
    bool conf_changed = false;

    if (a->applied_index < f->applied_index || a->applied_index > f->sent_index ||
        a->durable_index > a->applied_index) {
        log_warn("stored reports applied index %" PRIu64 " and durable index %" PRIu64
                 " between %" PRIu64 " and %" PRIu64,
                 a->applied_index, a->durable_index, f->applied_index, f->sent_index);
        return -EBADMSG;
    }
    f->durable_index = a->durable_index;
    f->keyspace_bytes = a->keyspace_bytes;
    if (a->applied_index == f->applied_index)
        return 0;
    f->applied_index = a->applied_index;
    while (!list_empty(&f->conf_pending)) {
        struct pending_conf *p = LIST_ENTRY(f->conf_pending.next, struct pending_conf, node);

        if (p->index > a->applied_index)
            break;
        membership_apply(f->args.membership, p->index, p->data);
        pending_free(p);
        conf_changed = true;
    }
    membership_note_applied(f->args.membership, a->applied_index);
    raft_applied(consensus_raft(f->args.consensus), a->applied_index);
    hashes_note_chain(f->args.hashes, a->applied_index, a->chain_hash);
    if (conf_changed) {
        contacts_sync(f->args.contacts);
        membership_check_removed(f->args.membership);
    }
    consensus_arm(f->args.consensus);
    return conf_changed ? 1 : 0;
}

uint64_t feed_auth_index(struct feed *f, uint64_t index)
{
    for (uint64_t i = MAX(f->searched_index, f->sent_index) + 1; i <= index; i++) {
        const struct raft_entry *e = raft_log_entry(consensus_raft(f->args.consensus), i);
        struct proto_payload payload;

        if (e == NULL ||
            (proto_payload_decode(raft_entry_bytes(e), &payload) == 0 && changes_auth(&payload)))
            f->auth_index = MAX(f->auth_index, i);
        f->searched_index = i;
    }
    return MIN(f->auth_index, index);
}

bool feed_enables_auth(struct feed *f)
{
    const struct raft *raft = consensus_raft(f->args.consensus);
    uint64_t last_index = state_now(f).last_index;
    raft_term term;

    if (raft_log_term(raft, f->enable.searched_index, &term) != 0 ||
        term != f->enable.searched_term) /* A leader has replaced the end of the log. */
        f->enable.index = f->enable.searched_index = 0;
    for (uint64_t i = last_index; i > MAX(f->enable.searched_index, f->applied_index); i--) {
        const struct raft_entry *e = raft_log_entry(raft, i);
        struct proto_payload payload;

        if (e == NULL ||
            (proto_payload_decode(raft_entry_bytes(e), &payload) == 0 && enables_auth(&payload))) {
            f->enable.index = MAX(f->enable.index, i);
            break;
        }
    }
    if (raft_log_term(raft, last_index, &f->enable.searched_term) == 0)
        f->enable.searched_index = last_index;
    return f->enable.index > f->applied_index;
}

uint64_t feed_applied_index(const struct feed *f)
{
    return f->applied_index;
}

uint64_t feed_keyspace_bytes(const struct feed *f)
{
    return f->keyspace_bytes;
}

uint64_t feed_durable_index(const struct feed *f)
{
    return f->durable_index;
}

bool feed_is_congested(const struct feed *f)
{
    return consensus_status(f->args.consensus)->commit_index > f->applied_index + APPLY_GAP_MAX;
}

bool feed_saw_etcd_version(const struct feed *f)
{
    return f->etcd_version_seen;
}

uint64_t feed_recovery_index(const struct feed *f)
{
    return f->recovery_index;
}

uint64_t feed_malformed_count(const struct feed *f)
{
    return f->malformed_count;
}
