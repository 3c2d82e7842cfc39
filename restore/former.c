/* See former.h. The data may be the reason for the restore, so a child reads it, which may crash. */
#include "restore/former.h"

#include <fcntl.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>
#include "lib/datadir/member_files.h"
#include "lib/datadir/names.h"
#include "lib/datadir/uncompared.h"
#include "lib/loop/loop.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"
#include "restore/member_export.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/apply/kv_recovery.h"
#include "stored/kv/kv.h"
#include "stored/v2/v2_store.h"

static void encode(void *user, struct kv *kv)
{
    struct kv_state state;

    kv_get_state(kv, &state);
    wire_put_i64(user, state.revision);
    wire_put_i64(user, kv_longest_session(kv));
    wire_put_u8(user, !v2_auth_allows_guests(&kv_v2(kv)->auth, false));
    wire_put_u8(user, !v2_auth_allows_guests(&kv_v2(kv)->auth, true));
    auth_store_encode(kv_auth_store(kv), user);
}

static NORETURN void describe(const char *data_dir, const char *wal_dir, const char *scratch,
                              int fd)
{
    CLEANUP(freep) char *copy = xasprintf("%s/" DATA_DB, scratch);
    struct buf out = BUF_INIT;
    const struct member_export_args args = {.loop = loop_new(),
                                            .data_dir = data_dir,
                                            .wal_dir = wal_dir,
                                            .scratch = scratch,
                                            .inspect = encode,
                                            .user = &out};
    char *error = NULL;

    dup2(open("/dev/null", O_WRONLY | O_CLOEXEC), STDERR_FILENO);
    _exit(args.loop == NULL || tree_make_parents(copy, 0700) != 0 ||
          member_export(&args, &(uint64_t){0}, &error) != 0 ||
          file_write_all(fd, buf_bytes(&out)) != 0);
}

static bool decode(struct bytes text, struct former *ret)
{
    struct wire_reader r = wire_reader(text);

    ret->known.revision = wire_get_i64(&r);
    ret->known.session_ttl_s = wire_get_i64(&r);
    ret->bars_v2_readers = wire_get_u8(&r) != 0;
    ret->bars_v2_writers = wire_get_u8(&r) != 0;
    if (r.bad || auth_store_decode(&ret->auth, wire_rest(&r)) != 0)
        return false;
    ret->known.had_logins = ret->auth.enabled;
    return true;
}

/* Data that was restored and has not served since has yet to get its entry. */
static void add_pending(const char *data_dir, struct proto_recovery *known)
{
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER, data_dir);
    CLEANUP(freep) char *mark = finding_read(member, DATA_UNCOMPARED);
    struct proto_recovery pending = uncompared_parse_recovery(mark);

    known->revision = MAX(known->revision, pending.revision);
    known->session_ttl_s = MAX(known->session_ttl_s, pending.session_ttl_s);
    known->had_logins = known->had_logins || pending.had_logins;
}

bool former_read(const char *data_dir, const char *wal_dir, const char *scratch, struct former *ret)
{
    CLEANUP(freep) char *db = xasprintf("%s/" DATA_MEMBER_DB, data_dir);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    char block[4096];
    int ends[2];
    pid_t child;
    bool is_read;

    *ret = (struct former){0};
    auth_store_init(&ret->auth);
    if (*data_dir == '\0' || access(db, F_OK) != 0)
        return true;
    if (pipe2(ends, O_CLOEXEC) != 0)
        return false;
    tree_remove(scratch);
    if ((child = fork()) == 0)
        describe(data_dir, wal_dir, scratch, ends[1]);
    close(ends[1]);
    for (ssize_t n; (n = read(ends[0], block, sizeof(block))) > 0;)
        buf_append(&text, block, (size_t)n);
    close(ends[0]);
    if (child > 0)
        waitpid(child, NULL, 0);
    tree_remove(scratch);
    is_read = decode(buf_bytes(&text), ret);
    add_pending(data_dir, &ret->known);
    return is_read;
}

void former_fini(struct former *f)
{
    auth_store_fini(&f->auth);
}

static bool covers(const struct auth_store *a, struct auth_user *user,
                   const struct auth_permission *p, bool writable)
{
    return (p->type != AUTH_READWRITE && p->type != (writable ? AUTH_WRITE : AUTH_READ)) ||
           auth_ranges_covers(auth_store_ranges(a, user, writable), buf_bytes(&p->key),
                              buf_bytes(&p->range_end));
}

static bool has_lost_permissions(const struct auth_store *former, struct auth_user *now,
                                 const struct auth_store *restored, const struct auth_user *then)
{
    if (auth_user_is_root(now) || auth_user_is_root(then))
        return !auth_user_is_root(now);
    for (size_t i = 0; i < then->role_count; i++) {
        const struct auth_role *role = auth_store_role(restored, buf_bytes(&then->roles[i]));

        for (size_t k = 0; role != NULL && k < role->permission_count; k++)
            if (!covers(former, now, &role->permissions[k], false) ||
                !covers(former, now, &role->permissions[k], true))
                return true;
    }
    return false;
}

static bool reopens_v2(const struct former *f, const struct v2_store *restored)
{
    return (v2_store_is_in_use(restored) || v2_store_is_migrated(restored)) &&
           ((f->bars_v2_readers && v2_auth_allows_guests(&restored->auth, false)) ||
            (f->bars_v2_writers && v2_auth_allows_guests(&restored->auth, true)));
}

char *former_find_revoked(const struct former *f, struct kv *restored)
{
    const struct auth_store *auth = kv_auth_store(restored);

    /* Such a cluster let everybody in, or was wiped. */
    if (!f->auth.enabled)
        return NULL;
    for (size_t i = 0; i < auth->user_count; i++) {
        const struct auth_user *then = &auth->users[i];
        struct auth_user *now = auth_store_user(&f->auth, buf_bytes(&then->name));
        const char *what = NULL;

        if (now == NULL)
            what = "the deleted user";
        else if (then->password.len > 1 && /* A shorter hash matches no password. */
                 !bytes_eq(buf_bytes(&then->password), buf_bytes(&now->password)))
            what = "an earlier password of the user";
        else if (has_lost_permissions(&f->auth, now, auth, then))
            what = "revoked permissions of the user";
        if (what != NULL)
            return xasprintf("%s \"%.*s\"", what, (int)MIN(then->name.len, (size_t)80),
                             (const char *)then->name.data);
    }
    /* If the backup has logins off, the recovery entry closes the v2 API. */
    if (auth->enabled && reopens_v2(f, kv_v2(restored)))
        return xstrdup("the access of anonymous clients to the v2 API");
    return NULL;
}
