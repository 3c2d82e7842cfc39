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
#include "lib/bbolt/snapshot_file.h"
#include "lib/client/request.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/cluster/advice.h"
#include "lib/util/buf.h"
#include "lib/datadir/member_files.h"
#include "lib/util/xmalloc.h"

enum { TIMEOUT_MS = 3000, NOTE_TIMEOUT_MS = 1000 };

/* Before the files are copied, the originals have to serve. */
static const char *existing_file(const struct adoption *a, const char *path)
{
    const char *original;
    json_t *copy;

    json_object_foreach(a->copies, original, copy) {
        if (strcmp(json_string_value(copy), path) == 0 && access(path, F_OK) < 0)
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

/* Member IDs exceed the library's integers. */
static json_t *parse(struct bytes text)
{
    return json_loadb((const char *)text.data, text.len, JSON_DECODE_INT_AS_REAL, NULL);
}

static void add(struct adoption *a, const json_t *member)
{
    const char *url = json_string_value(json_array_get(json_object_get(member, "peerURLs"), 0));
    const char *name = field_text(member, "name");

    if (url != NULL)
        json_object_set_new(a->members, url, json_string(*name != '\0' ? name : "unnamed"));
}

static json_t *list_at(const struct adoption *a, const char *peer_url, unsigned int states)
{
    CLEANUP(reply_fini) struct reply r = {0};

    return (request(a, peer_url, &r) & states) != 0 ? parse(bytes_str(r.text)) : NULL;
}

bool adopt_members_ask(struct adoption *a)
{
    json_auto_t *list = list_at(a, a->peer_url, MEMBER_RUNS_ETCD | MEMBER_RUNS_CONCLAVE);
    const char *url;
    json_t *name;

    json_object_foreach(a->members, url, name) {
        if (list == NULL)
            list = list_at(a, url, MEMBER_RUNS_CONCLAVE);
    }
    for (size_t i = 0; i < json_array_size(list); i++)
        add(a, json_array_get(list, i));
    return json_array_size(list) > 0;
}

void adopt_members_read(struct adoption *a)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_ETCD_DB, a->old_data_dir);
    CLEANUP(snapshot_file_close) struct snapshot_file file = {0};
    CLEANUP(freep) char *why = NULL;
    struct bbolt_bucket root, members;
    struct bbolt_cursor cursor;
    struct bbolt_item item;

    if (a->is_converted || snapshot_file_open(path, &file, &why) != 0)
        return;
    root = bbolt_root(&file.db);
    if (bbolt_bucket_find(&root, BYTES_LIT("members"), &members) != 0)
        return;
    bbolt_cursor_init(&cursor, &members);
    while (bbolt_cursor_next(&cursor, &item) == 1) {
        json_auto_t *member = parse(item.value);

        add(a, member);
    }
}

static const char *state_name(enum member_state state)
{
    switch (state) {
    case MEMBER_RUNS_ETCD:
        return "runs etcd";
    case MEMBER_RUNS_CONCLAVE:
        return "runs Conclave";
    case MEMBER_RUNS_UNKNOWN:
        return "listens but does not respond";
    case MEMBER_STOPPED:
        return "stopped";
    case MEMBER_FOREIGN:
        return "in another cluster";
    case MEMBER_UNREACHABLE:
        break;
    }
    return "unreachable";
}

json_t *adopt_member_json(const char *name, const char *peer_url, enum member_state state)
{
    return json_pack("{s:s, s:s, s:s}", "name", name, "peer_url", peer_url, "state",
                     state_name(state));
}

enum member_state adopt_member_state(const json_t *member)
{
    enum member_state state = MEMBER_RUNS_ETCD;

    while (state < MEMBER_FOREIGN && !field_is(member, "state", state_name(state)))
        state <<= 1;
    return state;
}

json_t *adopt_members_in(const struct adoption *a, unsigned int states)
{
    json_t *found = json_array(), *name;
    const char *url;

    json_object_foreach(a->members, url, name) {
        CLEANUP(reply_fini) struct reply r = {0};
        enum member_state state = request(a, url, &r);

        if ((state & states) != 0)
            json_array_append_new(found, adopt_member_json(json_string_value(name), url, state));
    }
    return found;
}

bool adopt_members_have_formed(const struct adoption *a, uint64_t cluster_id)
{
    const char *url;
    json_t *name;

    json_object_foreach(a->members, url, name) {
        CLEANUP(reply_fini) struct reply r = {0};

        if (request(a, url, &r) == MEMBER_FOREIGN && r.peer.cluster_id == cluster_id)
            return true;
    }
    return false;
}

char *adopt_members_describe(const json_t *members)
{
    struct buf text = BUF_INIT;

    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *m = json_array_get(members, i);

        buf_appendf(&text, "%s%s (%s, %s)", i > 0 ? ", " : "", field_text(m, "name"),
                    field_text(m, "peer_url"), field_text(m, "state"));
    }
    buf_append_u8(&text, '\0');
    return (char *)text.data;
}

char *adopt_members_advise(const json_t *foreign)
{
    CLEANUP(freep) char *names = adopt_members_describe(foreign);

    if (json_array_size(foreign) == 0)
        return NULL;
    return xasprintf(
        "this member has no leader, and cannot get a vote from %s. If the others have gone back to etcd without this host, stop " UNIT_MEMBER
        " here, copy the newest " DATA_SET_ASIDE "*/" DATA_RETURN_SNAPSHOT
        " from Conclave's data directory there, and add --from FILE to `conclave adopt --undo --keep-writes`",
        names);
}

/* ---- while etcd serves ---- */

NORETURN static void run_probe(const struct adoption *a, int fd)
{
    json_t *states = json_object(), *name;
    const char *url;

    prctl(PR_SET_PDEATHSIG, SIGKILL);
    admin_unlock_host();
    json_object_foreach(a->members, url, name) {
        CLEANUP(reply_fini) struct reply r = {0};

        json_object_set_new(states, url, json_integer(request(a, url, &r)));
    }
    _exit(json_dumpfd(states, fd, 0) != 0);
}

void members_probe_start(struct members_probe *p, const struct adoption *a)
{
    p->fd = memfd_create("states", MFD_CLOEXEC);
    p->pid = p->fd >= 0 ? fork() : -1;
    if (p->pid == 0)
        run_probe(a, p->fd);
    if (p->pid < 0) { /* The caller tries again. */
        p->pid = 0;
        closep(&p->fd);
    }
}

json_t *members_probe_take(struct members_probe *p)
{
    json_t *states;

    if (p->pid == 0 || waitpid(p->pid, NULL, WNOHANG) == 0)
        return NULL;
    p->pid = 0;
    states = lseek(p->fd, 0, SEEK_SET) == 0 ? json_loadfd(p->fd, 0, NULL) : NULL;
    closep(&p->fd);
    return states;
}

void members_probe_cancel(struct members_probe *p)
{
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
    json_auto_t *response = request_send(&args, &r) ? parse(bytes_str(r.text)) : NULL;

    return xstrdup(field_text(response, "etcdserver"));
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
