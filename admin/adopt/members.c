/*
 * etcd and Conclave both serve GET /members on their peer ports, without a quorum or a login, and
 * only Conclave's response names an incarnation.
 */
#include "admin/adopt/members.h"

#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>
#include "admin/adopt/record.h"
#include "admin/adopt/return_data.h"
#include "admin/host/system.h"
#include "admin/json/etcd_messages.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/client/request.h"
#include "lib/util/cluster/advice.h"
#include "lib/util/buf.h"
#include "lib/datadir/member_files.h"
#include "lib/util/xmalloc.h"

enum { TIMEOUT_MS = 3000, NOTE_TIMEOUT_MS = 1000 };

/* Before the files are copied, the originals have to serve. */
static const char *existing_file(const struct adoption *a, const char *path)
{
    FOR_EACH(file, a->copies.items, a->copies.count) {
        const char *original = file->key, *copy = file->value;

        if (strcmp(copy, path) == 0 && access(path, F_OK) < 0)
            return original;
    }
    return access(path, F_OK) == 0 ? path : "";
}

/* peer-auto-tls leaves nothing to verify. The requests have no secret, and the responses only decide
 * how long to wait. */
static struct request_args peer_request(const struct adoption *a, const char *peer_url,
                                        const char *path)
{
    struct tls_files tls = {.cert = existing_file(a, a->peer_cert),
                            .key = existing_file(a, a->peer_key),
                            .ca = "",
                            .skip_verify = true};

    if (*tls.cert == '\0' || *tls.key == '\0')
        tls.cert = tls.key = "";
    return (struct request_args){
        .url = peer_url, .path = path, .tls = tls, .timeout_ms = TIMEOUT_MS};
}

/* 0 if it is unknown. */
static uint64_t own_cluster_id(const struct adoption *a)
{
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER, a->data_dir);
    struct db_id id;

    return a->cluster_id == 0 && db_id_read(member, &id) == 0 ? id.cluster_id : a->cluster_id;
}

static enum member_state request(const struct adoption *a, const char *peer_url, struct reply *r)
{
    const struct request_args args = peer_request(a, peer_url, "/members");
    uint64_t own_id = own_cluster_id(a);

    if (!request_send(&args, r))
        return r->contact.reach == REACH_NONE     ? MEMBER_UNREACHABLE
               : r->contact.reach == REACH_CLOSED ? MEMBER_STOPPED
                                                  : MEMBER_RUNS_UNKNOWN;
    if (r->peer.cluster_id != 0 && own_id != 0 && r->peer.cluster_id != own_id)
        return MEMBER_FOREIGN;
    return r->peer.is_conclave ? MEMBER_RUNS_CONCLAVE : MEMBER_RUNS_ETCD;
}

static void add(struct adoption *a, struct etcd_member member)
{
    if (member.peer_urls.count > 0)
        adopt_members_put(&a->members, *member.name != '\0' ? member.name : "unnamed",
                          member.peer_urls.items[0]);
}

static bool list_at(const struct adoption *a, const char *peer_url, unsigned int states,
                    struct arena *pool, struct etcd_members *ret)
{
    CLEANUP(reply_fini) struct reply r = {0};

    return (request(a, peer_url, &r) & states) != 0 &&
           etcd_peer_members_parse(pool, bytes_str(r.text), ret);
}

bool adopt_members_ask(struct adoption *a)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct etcd_members list = {0};
    bool has_list = list_at(a, a->peer_url, MEMBER_RUNS_ETCD | MEMBER_RUNS_CONCLAVE, &pool, &list);

    for (size_t i = 0; i < a->members.count && !has_list; i++)
        has_list = list_at(a, a->members.items[i].peer_url, MEMBER_RUNS_CONCLAVE, &pool, &list);
    for (size_t i = 0; i < list.count; i++)
        add(a, list.items[i]);
    return list.count > 0;
}

void adopt_members_read(struct adoption *a)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_ETCD_DB, a->old_data_dir);
    CLEANUP(snapshot_file_close) struct snapshot_file file = {0};
    CLEANUP(freep) char *why = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct bbolt_bucket root, members;
    struct bbolt_cursor cursor;
    struct bbolt_item item;

    if (a->is_converted || snapshot_file_open(path, &file, &why) != 0)
        return;
    root = bbolt_root(&file.db);
    if (bbolt_bucket_find(&root, BYTES_LIT("members"), &members) != 0)
        return;
    bbolt_cursor_init(&cursor, &members);
    while (bbolt_cursor_next(&cursor, &item) == 1)
        add(a, etcd_member_parse(&pool, item.value));
}

struct adopt_members adopt_members_in(const struct adoption *a, unsigned int states)
{
    struct adopt_members found = {0};

    for (size_t i = 0; i < a->members.count; i++) {
        const struct adopt_member *m = &a->members.items[i];
        CLEANUP(reply_fini) struct reply r = {0};
        enum member_state state = request(a, m->peer_url, &r);

        if ((state & states) != 0)
            adopt_members_add(&found, m->name, m->peer_url, state);
    }
    return found;
}

bool adopt_members_have_formed(const struct adoption *a, uint64_t cluster_id)
{
    for (size_t i = 0; i < a->members.count; i++) {
        const struct adopt_member *m = &a->members.items[i];
        CLEANUP(reply_fini) struct reply r = {0};

        if (request(a, m->peer_url, &r) == MEMBER_FOREIGN && r.peer.cluster_id == cluster_id)
            return true;
    }
    return false;
}

char *adopt_members_advise(const struct adopt_members *foreign)
{
    CLEANUP(freep) char *names = adopt_members_describe(foreign);

    if (foreign->count == 0)
        return NULL;
    return xasprintf(
        "this member has no leader, and cannot get a vote from %s. If the others have gone back to etcd without this host, stop " UNIT_MEMBER
        " here, copy the newest " DATA_SET_ASIDE "*/" DATA_RETURN_SNAPSHOT
        " from Conclave's data directory there, and add --from FILE to `conclave adopt --undo`",
        names);
}

/* ---- while etcd serves ---- */

/* Writes one byte for each member, which is its state. */
NORETURN static void run_probe(const struct adoption *a, int fd)
{
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    admin_unlock_host();
    for (size_t i = 0; i < a->members.count; i++) {
        CLEANUP(reply_fini) struct reply r = {0};
        uint8_t state = (uint8_t)request(a, a->members.items[i].peer_url, &r);

        if (write(fd, &state, 1) != 1)
            _exit(1);
    }
    _exit(0);
}

void members_probe_start(struct members_probe *p, const struct adoption *a)
{
    adopt_members_fini(&p->asked);
    for (size_t i = 0; i < a->members.count; i++)
        adopt_members_put(&p->asked, a->members.items[i].name, a->members.items[i].peer_url);
    p->fd = memfd_create("states", MFD_CLOEXEC);
    p->pid = p->fd >= 0 ? fork() : -1;
    if (p->pid == 0)
        run_probe(a, p->fd);
    if (p->pid < 0) { /* The caller tries again. */
        p->pid = 0;
        closep(&p->fd);
    }
}

bool members_probe_take(struct members_probe *p, struct adopt_members *ret)
{
    size_t count = 0;
    uint8_t state;

    if (p->pid == 0 || waitpid(p->pid, NULL, WNOHANG) == 0)
        return false;
    p->pid = 0;
    while (count < p->asked.count && pread(p->fd, &state, 1, (off_t)count) == 1)
        p->asked.items[count++].state = state;
    closep(&p->fd);
    if (count < p->asked.count)
        return false;
    adopt_members_move(ret, &p->asked);
    return true;
}

void members_probe_cancel(struct members_probe *p)
{
    adopt_members_fini(&p->asked);
    if (p->pid == 0)
        return;
    kill(p->pid, SIGKILL);
    (void)waitpid(p->pid, NULL, 0);
    p->pid = 0;
    closep(&p->fd);
}

char *adopt_members_version(const struct adoption *a, const char *peer_url)
{
    const struct request_args args = peer_request(a, peer_url, "/version");
    CLEANUP(reply_fini) struct reply r = {0};
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;

    return xstrdup(request_send(&args, &r) ? etcd_version_parse(&pool, bytes_str(r.text)) : "");
}

char *adopt_members_send(const struct adoption *a, const char *peer_url, uint64_t cluster_id,
                         struct bytes message)
{
    CLEANUP(freep) char *cluster = xasprintf("%" PRIx64, cluster_id);
    const struct http_header headers[] = {
        {bytes_str("x-etcd-cluster-id"), bytes_str(cluster)},
        HTTP_HEADER("content-type", "application/protobuf"),
        HTTP_HEADER("x-server-version", "3.4.0"),
        HTTP_HEADER("x-min-cluster-version", "3.0.0"),
    };
    struct request_args args = peer_request(a, peer_url, "/raft");
    CLEANUP(reply_fini) struct reply r = {0};

    args.headers = headers;
    args.header_count = ARRAY_LEN(headers);
    args.body = message;
    args.timeout_ms = NOTE_TIMEOUT_MS;
    return request_send(&args, &r) ? NULL : xasprintf("%s: %s", peer_url, r.contact.why);
}
