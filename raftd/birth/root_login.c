/* See root_login.h. */
#include "raftd/birth/root_login.h"

#include <assert.h>
#include <string.h>
#include "lib/auth/auth_password.h"
#include "lib/daemon/daemon.h"
#include "lib/etcd/fields.h"
#include "lib/log/log.h"
#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/proto/recovery.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/text/text_file.h"
#include "lib/wire/pb.h"
#include "raftd/core/raft.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

/* Each request has "root" in one field, or in two, or besides it the hash. */
static const struct request {
    enum proto_kind kind;
    uint32_t user, role, hash;
} requests[] = {
    /* A snapshot without logins may have that user already, even as one that takes no password. */
    {PROTO_KIND_USER_DELETE, .user = PB_AUTH_USER_DELETE_REQUEST__NAME},
    {PROTO_KIND_USER_ADD, .user = PB_AUTH_USER_ADD_REQUEST__NAME,
     .hash = PB_AUTH_USER_ADD_REQUEST__HASHED_PASSWORD},
    {PROTO_KIND_ROLE_ADD, .role = PB_AUTH_ROLE_ADD_REQUEST__NAME},
    {PROTO_KIND_USER_GRANT_ROLE, .user = PB_AUTH_USER_GRANT_ROLE_REQUEST__USER,
     .role = PB_AUTH_USER_GRANT_ROLE_REQUEST__ROLE},
    {.kind = PROTO_KIND_AUTH_ENABLE},
};

static void hash_password(const struct raftd_self *self, struct buf *hash)
{
    const char *path = self->conf->root_password_file;
    CLEANUP(auth_secret_fini) struct buf text = BUF_INIT;
    uint64_t cost = self->conf->bcrypt_cost;
    int e = small_file_read(path, &text);

    if (cost < AUTH_COST_MIN || cost > AUTH_COST_MAX)
        cost = AUTH_COST_DEFAULT; /* stored warns of that. */
    if (e != 0)
        daemon_fatal(self->daemon, "cannot read %s (root-password-file): %s", path, strerror(-e));
    if (text_file_decode(&text) != 0)
        daemon_fatal(self->daemon, "%s (root-password-file): " TEXT_FILE_REFUSAL, path);
    while (text.len != 0 && (text.data[text.len - 1] == '\n' || text.data[text.len - 1] == '\r'))
        text.len--;
    if (text.len == 0 || memchr(text.data, '\n', text.len) != NULL ||
        auth_password_hash(buf_bytes(&text), (unsigned int)cost, hash) != OUT_OK)
        daemon_fatal(self->daemon, "%s (root-password-file) must have one line of 1 to %d bytes",
                     path, AUTH_PASSWORD_BYTES_MAX);
}

static void encode(const struct request *r, struct bytes hash, bool is_restored, struct buf *out)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    /* A snapshot may have v2 keys, which this entry closes too. The revision has jumped already. */
    if (r->kind == PROTO_KIND_AUTH_ENABLE && is_restored) {
        proto_recovery_encode_entry(out,
                                    &(struct proto_recovery){.revision = 1, .had_logins = true});
        return;
    }
    if (r->user != 0)
        pb_put_bytes(&body, r->user, BYTES_LIT("root"));
    if (r->role != 0)
        pb_put_bytes(&body, r->role, BYTES_LIT("root"));
    if (r->hash != 0)
        pb_put_bytes(&body, r->hash, hash);
    /* Without a generation it would be a daemon's entry, which needs no permission. */
    proto_payload_encode(
        out,
        &(struct proto_payload){.kind = r->kind, .origin_generation = 1, .body = buf_bytes(&body)});
}

void root_login_append(const struct raftd_self *self, struct wal *wal)
{
    CLEANUP(buf_fini) struct buf hash = BUF_INIT;
    struct wal_hard_state hs = wal_info(wal)->hard_state;
    struct buf data[ARRAY_LEN(requests)] = {0};
    struct wal_entry entries[ARRAY_LEN(requests)];
    const struct wal_batch batch = {
        .entries = entries, .entry_count = ARRAY_LEN(requests), .hard_state = &hs};
    int e;

    assert(hs.term == 1);
    hash_password(self, &hash);
    hs.commit = wal_info(wal)->last_index;
    for (size_t i = 0; i < ARRAY_LEN(requests); i++) {
        encode(&requests[i], buf_bytes(&hash), *self->conf->bootstrap_snapshot != '\0', &data[i]);
        entries[i] = (struct wal_entry){.index = ++hs.commit,
                                        .term = hs.term,
                                        .type = RAFT_ENTRY_NORMAL,
                                        .data = buf_bytes(&data[i])};
    }
    e = wal_append(wal, &batch, true);
    for (size_t i = 0; i < ARRAY_LEN(requests); i++)
        buf_fini(&data[i]);
    if (e != 0)
        daemon_fatal(self->daemon, "cannot write to WAL directory: %s", strerror(-e));
    log_info("enabling logins with the password in %s, unless a restored snapshot has them enabled",
             self->conf->root_password_file);
}
