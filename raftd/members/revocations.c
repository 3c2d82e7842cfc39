/* Keeps what each peer has sent until it is believed. The trust directory's `host-keys` tells the keys of
 * members. */
#include "raftd/members/revocations.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/log/log.h"
#include "lib/proto/outcome.h"
#include "lib/proto/removal.h"
#include "lib/tls/tls_relay.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/core/raft.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"

enum { KEY_CHARS = 64, HELD_MAX = 4096, SENT_KEYS_MAX = 500000 };

struct key_sender {
    uint64_t id;
    struct buf keys; /* all that it has sent, sorted */
    bool is_due;     /* they may not all be taken or held */
};

struct held_key {
    uint64_t from;
    char key[KEY_CHARS];
    char *name; /* of its host */
};

struct withheld_keys {
    struct buf keys;
    raft_index index; /* The commit of a later entry confirms them. */
    uint64_t read_id; /* So does this read; 0: it is not asked yet. */
};

void revocations_fini(struct revocations *v)
{
    for (size_t i = 0; i < v->withheld_count; i++)
        buf_fini(&v->withheld[i].keys);
    free(v->withheld);
    for (size_t i = 0; i < v->held_count; i++)
        free(v->held[i].name);
    for (size_t i = 0; i < v->sender_count; i++)
        buf_fini(&v->senders[i].keys);
    free(v->senders);
    free(v->held);
    free(v->leaving);
}

static bool has_committed_removal(const struct revocations *v, uint64_t id)
{
    for (size_t i = 0; i < v->leaving_count; i++)
        if (v->leaving[i] == id)
            return true;
    return false;
}

static bool is_leaving(const struct revocations *v, uint64_t id)
{
    return id == v->proposed || has_committed_removal(v, id);
}

/* A leader has every committed removal in its log. */
static bool is_believed(const struct revocations *v, uint64_t id)
{
    if (id == 0 || raftd_members_is_removed(v->members, id))
        return false;
    return v->leads ? raftd_members_find(v->members, id) != NULL && !is_leaving(v, id)
                    : id == v->leader;
}

/* A later member may have the name of a removed one, and `host-keys` may be older than both. Only the
 * leader is believed then. */
static bool must_wait(const struct revocations *v, const char *name, bool is_from_leader)
{
    bool is_member = false, was_member = false;

    for (size_t i = 0; i < v->members->count; i++) {
        const struct raftd_member *m = &v->members->list[i];
        bool is_named = strcmp(m->name, name) == 0;
        bool is_gone = m->removed || is_leaving(v, m->id);

        is_member |= !is_gone && is_named;
        was_member |= is_gone && (is_named || *m->name == '\0');
    }
    return v->members->count == 0 || (is_member && !(was_member && is_from_leader));
}

/* Appends the lines "KEY-ID ROLE NAME" of the hosts that may be members. */
static int read_members(const char *path, struct buf *ret)
{
    FILE *file = fopen(path, "re");
    CLEANUP(freep) char *line = NULL;
    size_t size = 0;
    int e;

    if (file == NULL)
        return -errno;
    while (getline(&line, &size, file) > 0)
        if (strstr(line, " proxy ") == NULL)
            buf_append_bytes(ret, bytes_str(line));
    e = ferror(file) ? -EIO : 0;
    fclose(file);
    return e;
}

/* The name in the key's line, or NULL. */
static char *find_host(struct bytes host_keys, const uint8_t *key)
{
    const char *line = memmem(host_keys.data, host_keys.len, key, KEY_CHARS);
    const char *role = line != NULL ? strchr(line, ' ') : NULL;
    const char *name = role != NULL ? strchr(role + 1, ' ') : NULL;

    return name != NULL ? xstrndup(name + 1, strcspn(name + 1, "\n")) : NULL;
}

static int hold(struct revocations *v, uint64_t from, const uint8_t *key, const char *name)
{
    struct held_key *h;

    for (h = v->held; h != v->held + v->held_count; h++)
        if (h->from == from && memcmp(h->key, key, sizeof(h->key)) == 0)
            return 0;
    if (v->held_count == HELD_MAX)
        return -E2BIG;
    if (v->members->count != 0)
        log_warn("member %016" PRIx64 " reports the key of %s as revoked, which takes effect only "
                 "with the removal of that member",
                 from, name);
    v->held = xreallocarray(v->held, v->held_count + 1, sizeof(*v->held));
    h = &v->held[v->held_count++];
    *h = (struct held_key){.from = from, .name = xstrdup(name)};
    memcpy(h->key, key, sizeof(h->key));
    return 0;
}

static int put_in_force(struct revocations *v, uint64_t from, struct bytes keys)
{
    struct withheld_keys w = {.keys = BUF_INIT, .index = v->sent_index};
    int e = peers_revoked_take(v->peers, from, keys, v->leads ? &w.keys : NULL);

    if (w.keys.len == 0) {
        buf_fini(&w.keys);
        return e;
    }
    v->withheld = xreallocarray(v->withheld, v->withheld_count + 1, sizeof(*v->withheld));
    v->withheld[v->withheld_count++] = w;
    return e;
}

static void pass_oldest(struct revocations *v)
{
    peers_revoked_pass(v->peers, buf_bytes(&v->withheld->keys));
    buf_fini(&v->withheld->keys);
    memmove(v->withheld, v->withheld + 1, --v->withheld_count * sizeof(*v->withheld));
}

/* The IDs of the clients' reads count up from 1. A follower passes no taken key on anyway. */
static void ask_quorum(struct revocations *v, struct raft *raft)
{
    while (!v->leads && v->withheld_count != 0)
        pass_oldest(v);
    for (size_t i = 0; i < v->withheld_count; i++) {
        if (v->withheld[i].read_id != 0)
            continue;
        v->withheld[i].read_id = UINT64_MAX - v->read_count++;
        raft_read_index(raft, v->withheld[i].read_id);
    }
}

static bool is_confirmed(const struct withheld_keys *w, const struct raft *raft,
                         const struct raft_ready *rd)
{
    struct raft_status status;

    raft_get_status(raft, &status);
    if (status.state != RAFT_LEADER)
        return false;
    for (size_t i = 0; i < rd->read_state_count; i++)
        if (rd->read_states[i].id == w->read_id && rd->read_states[i].outcome == OUT_OK)
            return true;
    return status.commit_index > w->index;
}

void revocations_note_ready(struct revocations *v, const struct raft *raft,
                            const struct raft_ready *rd)
{
    while (v->withheld_count != 0 && is_confirmed(v->withheld, raft, rd))
        pass_oldest(v);
}

static int take(struct revocations *v, struct key_sender *s)
{
    CLEANUP(buf_fini) struct buf host_keys = BUF_INIT, taken = BUF_INIT;
    CLEANUP(freep) char *path = xasprintf("%s/host-keys", v->self->conf->tls.trust_dir);
    int e = read_members(path, &host_keys);

    if (e < 0 && e != -ENOENT && !v->cannot_read)
        log_error("cannot read %s, and so cannot judge the revoked keys that member %016" PRIx64
                  " sent: %s",
                  path, s->id, strerror(-e));
    v->cannot_read = e < 0 && e != -ENOENT;
    if (v->cannot_read)
        return e;
    buf_append_u8(&host_keys, '\0');
    for (size_t at = 0; at < s->keys.len; at += KEY_CHARS) {
        const uint8_t *key = s->keys.data + at;
        CLEANUP(freep) char *name = find_host(buf_bytes(&host_keys), key);

        if (name == NULL || !must_wait(v, name, false))
            buf_append(&taken, key, KEY_CHARS);
        else if (hold(v, s->id, key, name) < 0)
            return -E2BIG;
    }
    e = put_in_force(v, s->id, buf_bytes(&taken));
    s->is_due = e < 0;
    return e;
}

static struct key_sender *find_sender(const struct revocations *v, uint64_t id)
{
    for (size_t i = 0; i < v->sender_count; i++)
        if (v->senders[i].id == id)
            return &v->senders[i];
    return NULL;
}

int revocations_hear(struct revocations *v, uint64_t from, struct bytes keys)
{
    struct key_sender *s = find_sender(v, from);
    size_t bytes = keys.len;

    if (*v->self->conf->tls.trust_dir == '\0' || raftd_members_is_removed(v->members, from) ||
        keys.len == 0)
        return 0;
    if (!tls_keys_are_ids(keys))
        return -EBADMSG;
    for (size_t i = 0; i < v->sender_count; i++)
        bytes += v->senders[i].keys.len;
    if (bytes / KEY_CHARS > SENT_KEYS_MAX)
        return -E2BIG;
    if (s == NULL) {
        v->senders = xreallocarray(v->senders, v->sender_count + 1, sizeof(*v->senders));
        s = &v->senders[v->sender_count++];
        *s = (struct key_sender){.id = from, .keys = BUF_INIT};
    }
    tls_keys_add(&s->keys, keys);
    s->is_due = true;
    /* A leader that was stalled may be deposed by the rest of this turn's input, so it waits for that. */
    return !v->leads && is_believed(v, from) ? take(v, s) : 0;
}

static void release(struct revocations *v)
{
    for (size_t i = v->held_count; i > 0; i--) {
        struct held_key *h = &v->held[i - 1];

        if (!raftd_members_is_removed(v->members, h->from) &&
            (!is_believed(v, h->from) || must_wait(v, h->name, h->from == v->leader) ||
             put_in_force(v, h->from, bytes_of(h->key, sizeof(h->key))) < 0))
            continue;
        free(h->name);
        *h = v->held[--v->held_count];
    }
}

/* Without one, nobody could send the keys again. */
static bool has_believed_voter(const struct revocations *v)
{
    for (size_t i = 0; i < v->members->count; i++) {
        const struct raftd_member *m = &v->members->list[i];

        if (m->id != v->self->member_id && !m->is_learner && is_believed(v, m->id))
            return true;
    }
    return false;
}

/* The removed member may have been believed, in a second cluster or after a stall. Every key that is in
 * force has come from the present leader, or to a new leader with one of its votes. */
static int purge(struct revocations *v)
{
    CLEANUP(buf_fini) struct buf confirmed = BUF_INIT;
    int e;

    if (v->leads && !has_believed_voter(v))
        v->is_purge_due = false;
    if (!v->is_purge_due || (!v->leads && !peers_knows_revoked(v->peers, v->leader)))
        return 0;
    for (size_t i = 0; i < v->sender_count; i++)
        if (v->leads ? is_believed(v, v->senders[i].id) : v->senders[i].id == v->leader)
            tls_keys_add(&confirmed, buf_bytes(&v->senders[i].keys));
    e = peers_revoked_keep(v->peers, buf_bytes(&confirmed));
    v->is_purge_due = e < 0;
    for (size_t i = 0; i < v->sender_count; i++)
        v->senders[i].is_due = true;
    return e;
}

void revocations_note_removal(struct revocations *v, uint64_t id)
{
    if (raftd_members_is_removed(v->members, id) || has_committed_removal(v, id))
        return;
    v->leaving = xreallocarray(v->leaving, v->leaving_count + 1, sizeof(*v->leaving));
    v->leaving[v->leaving_count++] = id;
    v->is_purge_due |= !v->leads;
    release(v);
}

/* 0 unless the entry removes a member. */
static uint64_t removed_by(const struct raft_entry *e)
{
    return e != NULL && e->type == RAFT_ENTRY_CONF ? proto_removal_target(raft_entry_bytes(e)) : 0;
}

void revocations_note_entry(struct revocations *v, const struct raft_entry *e)
{
    uint64_t id = removed_by(e);

    if (id != 0)
        revocations_note_removal(v, id);
}

/* A member can be elected with removals in its log that it has not delivered. A change is appended only
 * after the one before it is committed. */
static void note_log(struct revocations *v, const struct raft *raft, const struct raft_status *s)
{
    bool has_change = s->pending_conf_index > s->conf_index;
    uint64_t proposed = has_change ? removed_by(raft_log_entry(raft, s->pending_conf_index)) : 0;

    if (s->state == RAFT_LEADER && !v->leads) {
        for (raft_index i = s->delivered_index + 1; i <= s->pending_conf_index; i++) {
            const struct raft_entry *e = raft_log_entry(raft, i);

            v->is_purge_due |= e == NULL; /* It is not in memory, and may be one. */
            if (i < s->pending_conf_index)
                revocations_note_entry(v, e);
        }
    }
    if (s->state != RAFT_LEADER || !v->leads)
        v->is_purge_due |= proposed != 0 && proposed != v->proposed;
    v->proposed = proposed;
}

int revocations_review(struct revocations *v, struct raft *raft)
{
    struct raft_status status;
    int e = 0;

    v->leader = raft_leader(raft);
    if (*v->self->conf->tls.trust_dir == '\0')
        return 0;
    raft_get_status(raft, &status);
    /* A new leader's first commit is that of an entry which it has not sent yet. */
    v->sent_index = v->leads ? status.last_index : status.commit_index;
    note_log(v, raft, &status);
    v->leads = status.state == RAFT_LEADER;
    /* A leader passes on all that it has. */
    if (v->leads && (e = purge(v)) < 0)
        return e;
    for (size_t i = 0; i < v->sender_count && e == 0; i++) {
        struct key_sender *s = &v->senders[i];

        if (raftd_members_is_removed(v->members, s->id))
            buf_clear(&s->keys);
        if (s->is_due && is_believed(v, s->id))
            e = take(v, s);
    }
    release(v);
    peers_revoked_lead(v->peers, v->leads);
    ask_quorum(v, raft);
    return e < 0 ? e : purge(v);
}
