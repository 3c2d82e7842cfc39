/* Tells the keys of members by the trust directory's `host-keys`, and keeps those that have to wait. */
#include "raftd/members/revocations.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/log/log.h"
#include "lib/proto/entry.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/core/raft.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"

enum { KEY_CHARS = 64, HELD_MAX = 4096 };

struct held_key {
    uint64_t from;
    char key[KEY_CHARS];
    char *name; /* of its host */
};

void revocations_fini(struct revocations *v)
{
    for (size_t i = 0; i < v->held_count; i++)
        free(v->held[i].name);
    free(v->held);
    free(v->leaving);
}

static bool is_leaving(const struct revocations *v, uint64_t id)
{
    for (size_t i = 0; i < v->leaving_count; i++)
        if (v->leaving[i] == id)
            return true;
    return false;
}

static bool is_removed(const struct revocations *v, uint64_t id)
{
    const struct raftd_member *m = raftd_members_find(v->members, id);

    return m != NULL && m->removed;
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

int revocations_hear(struct revocations *v, uint64_t from, struct bytes keys)
{
    const char *dir = v->self->conf->tls.trust_dir;
    CLEANUP(buf_fini) struct buf host_keys = BUF_INIT, taken = BUF_INIT;
    CLEANUP(freep) char *path = NULL;
    int e;

    if (*dir == '\0' || is_removed(v, from))
        return 0;
    if (keys.len % KEY_CHARS != 0)
        return -EBADMSG;
    path = xasprintf("%s/host-keys", dir);
    e = read_members(path, &host_keys);
    if (e < 0 && e != -ENOENT) {
        log_error("cannot read %s, and so cannot judge the revoked keys that member %016" PRIx64
                  " sent: %s",
                  path, from, strerror(-e));
        return e;
    }
    buf_append_u8(&host_keys, '\0');
    for (const uint8_t *key = keys.data; key != keys.data + keys.len; key += KEY_CHARS) {
        CLEANUP(freep) char *name = find_host(buf_bytes(&host_keys), key);

        if (name == NULL || !must_wait(v, name, false))
            buf_append(&taken, key, KEY_CHARS);
        else if (hold(v, from, key, name) < 0)
            return -E2BIG;
    }
    return peers_revoked_take(v->peers, from, buf_bytes(&taken));
}

static void release(struct revocations *v)
{
    for (size_t i = v->held_count; i > 0; i--) {
        struct held_key *h = &v->held[i - 1];

        if (!is_removed(v, h->from) &&
            (must_wait(v, h->name, h->from == v->leader) ||
             peers_revoked_take(v->peers, h->from, bytes_of(h->key, sizeof(h->key))) < 0))
            continue;
        free(h->name);
        *h = v->held[--v->held_count];
    }
}

void revocations_note_removal(struct revocations *v, uint64_t id)
{
    if (is_removed(v, id) || is_leaving(v, id))
        return;
    v->leaving = xreallocarray(v->leaving, v->leaving_count + 1, sizeof(*v->leaving));
    v->leaving[v->leaving_count++] = id;
    release(v);
}

void revocations_note_entry(struct revocations *v, const struct raft_entry *e)
{
    struct proto_conf_change change;
    struct proto_payload payload;

    if (e->type == RAFT_ENTRY_CONF && proto_payload_decode(raft_entry_bytes(e), &payload) == 0 &&
        proto_conf_change_decode(payload.body, &change) == 0 && change.op == PROTO_CONF_REMOVE)
        revocations_note_removal(v, change.member.id);
}

void revocations_review(struct revocations *v, const struct raft *raft)
{
    const struct raft_entry *pending = NULL;
    struct raft_status status;

    v->leader = raft_leader(raft);
    if (v->held_count == 0)
        return;
    /* This member could be elected, and append the key's writes before it commits the removal. */
    raft_get_status(raft, &status);
    if (status.pending_conf_index > status.conf_index)
        pending = raft_log_entry(raft, status.pending_conf_index);
    if (pending != NULL)
        revocations_note_entry(v, pending);
    release(v);
}
