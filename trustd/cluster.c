/* Reads and changes the Raft membership for enrolled hosts, through the member's admin socket. */
#include <glob.h>
#include <inttypes.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include <unistd.h>
#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/metrics/setting_info.h"
#include "lib/proto/removal.h"
#include "lib/tls/tls.h"
#include "lib/trust/call.h"
#include "lib/trust/files.h"
#include "lib/trust/renumber.h"
#include "lib/util/buf.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

enum { LIST_MS = 1500, CHANGE_MS = 10000, TELL_MS = 2000, TELL_POLL_MS = 100 };

/* Takes `request`. Waits. */
static int ask_member(struct trustd *t, const char *path, json_t *request, long timeout_ms,
                      json_t **ret, struct trust_error *e)
{
    int r;

    trustd_pause(t);
    r = trust_call_member(t->admin_socket, path, request, timeout_ms, ret, e);
    json_decref(request);
    if (trustd_resume(t, e) < 0)
        return -1;
    if (r < 0 && e->code == TRUST_UNREACHABLE)
        trust_fail(e, e->code, "the member %s does not respond: %s", t->self.name, e->text);
    return r;
}

static const struct raft_member *voter_at(const struct trustd *t, struct host_record host)
{
    const struct raft_member *member = cluster_member_of(t, host);

    return member != NULL && !member->is_learner ? member : NULL;
}

/* Only the CA hosts from before the request, because the list may be older than a later one's promotion. */
static void note_unlisted(struct trustd *t, const json_t *ca_hosts)
{
    FOR_EACH_PEER(peer, &t->peers)
        peer->is_unlisted = false;
    FOR_EACH_HOST(host, ca_hosts) {
        if (voter_at(t, host) == NULL)
            peers_edit(&t->peers, host.id)->is_unlisted = true;
    }
}

/* A new registry that has only their records. */
static json_t *copy_ca_hosts(const struct trustd *t)
{
    json_t *ca_hosts = json_object();

    FOR_EACH_HOST(host, t->registry) {
        json_auto_t *copy =
            host.is_ca_host ? registry_copy_record(t->registry, TABLE_HOSTS, host.id) : NULL;

        registry_merge(ca_hosts, copy);
    }
    return ca_hosts;
}

/* A later member may have a removed one's name and address, so the list alone does not tell their keys
 * apart. But raftd gets every revoked key before the next read index (raftd/peer/README.md), and keeps
 * those that the trust directory lacks in its run directory, next to the admin socket. */
static int read_relayed(struct trustd *t, struct trust_error *e)
{
    CLEANUP(freep) char *socket = xstrdup(t->admin_socket);
    CLEANUP(freep) char *pattern = xasprintf("%s/" DATA_RUN_PREFIX "*", dirname(socket));
    CLEANUP(buf_fini) struct buf relayed = BUF_INIT;
    CLEANUP(globfree) glob_t dirs = {0};

    if (glob(pattern, GLOB_ONLYDIR, NULL, &dirs) != 0 && !t->lacks_run_dir)
        log_warn("there is no %s, so revocations reach this service only through port %u", pattern,
                 t->self.trust_port);
    t->lacks_run_dir = dirs.gl_pathc == 0;
    for (size_t i = 0; i < dirs.gl_pathc; i++) {
        struct trust_error why;
        CLEANUP(freep) char *text = trust_file_read(dirs.gl_pathv[i], TLS_RELAYED_FILE, &why);

        if (text == NULL && why.code != TRUST_NOT_FOUND)
            return trust_fail(e, why.code, "%s", why.text);
        buf_appendf(&relayed, "%s\n", text != NULL ? text : "");
    }
    buf_append_u8(&relayed, '\0');
    FOR_EACH_PEER(peer, &t->peers)
        peer->is_revoked_in_raft = false;
    for (char *rest = (char *)relayed.data, *id; (id = strsep(&rest, "\n")) != NULL;)
        if (*id != '\0')
            peers_edit(&t->peers, id)->is_revoked_in_raft = true;
    return access_recheck(t, e);
}

/* For a request whose response is a member list. Takes `request`. Waits. */
static int ask_for_list(struct trustd *t, const char *path, json_t *request, bool is_confirmed,
                        long timeout_ms, struct trust_error *e)
{
    json_auto_t *ca_hosts = copy_ca_hosts(t);
    json_auto_t *response = NULL;

    if (ask_member(t, path, request, timeout_ms, &response, e) < 0)
        return -1;
    member_list_fini(&t->cluster);
    member_list_decode(response, &t->cluster);
    if (is_confirmed)
        note_unlisted(t, ca_hosts);
    return read_relayed(t, e);
}

static int read_list(struct trustd *t, bool linearizable, long timeout_ms, struct trust_error *e)
{
    return ask_for_list(t, "/v3/cluster/member/list", member_api_list(linearizable), linearizable,
                        timeout_ms, e);
}

int cluster_confirm(struct trustd *t, bool *ret, struct trust_error *e)
{
    struct trust_error ignored;

    *ret = read_list(t, true, LIST_MS, &ignored) == 0;
    return access_recheck(t, e);
}

int cluster_view(struct trustd *t, struct member_view *ret, struct trust_error *e)
{
    json_t *response = NULL;
    int r = ask_member(t, "/conclave/view", NULL, LIST_MS, &response, e);

    member_view_decode(response, ret);
    return r;
}

int cluster_jwt_terms(struct trustd *t, struct trust_terms *ret, struct trust_error *e)
{
    CLEANUP(freep) char *url = xasprintf("unix://%s", t->admin_socket), *kind = NULL, *key = NULL;
    CLEANUP(reply_fini) struct reply reply = {0};

    trustd_pause(t);
    if (request_send(
            &(struct request_args){.url = url, .path = "/metrics", .timeout_ms = CHANGE_MS},
            &reply))
        kind = setting_info_find(reply.text, "auth-token");
    if (trustd_resume(t, e) < 0)
        return -1;
    if (kind == NULL)
        return trust_fail(e, TRUST_BUSY, "the member %s does not show its settings", t->self.name);
    ret->issues_jwts = strcmp(kind, "jwt") == 0;
    key = setting_info_find(reply.text, SETTING_INFO_JWT_KEY);
    snprintf(ret->jwt_key, sizeof(ret->jwt_key), "%s", key != NULL ? key : "");
    return 0;
}

int cluster_hears(struct trustd *t, const char *name, bool *ret, struct trust_error *e)
{
    CLEANUP(member_view_fini) struct member_view view = {0};
    struct trust_error why;

    *ret = false;
    if (cluster_view(t, &view, &why) < 0)
        return access_recheck(t, e) < 0
                   ? -1
                   : trust_fail(e, TRUST_BUSY, "%s cannot tell whether %s is running: %s",
                                t->self.name, name, why.text);
    for (size_t i = 0; i < view.count; i++)
        *ret |= strcmp(view.members[i].name, name) == 0 && view.members[i].is_connected;
    return access_recheck(t, e);
}

/* raftd sends the keys ahead of its next message, so a round trip takes them to the leader. Without
 * one, the responses to heartbeats do within that time. */
int cluster_tell_leader(struct trustd *t, struct trust_error *e)
{
    uint64_t end_ms = clock_monotonic_ms() + TELL_MS;
    struct trust_error ignored;

    if (read_list(t, true, TELL_MS, &ignored) == 0)
        return 0;
    trustd_pause(t);
    while (clock_monotonic_ms() < end_ms)
        usleep(TELL_POLL_MS * 1000);
    return trustd_resume(t, e);
}

int cluster_read(struct trustd *t, struct trust_error *e)
{
    t->has_member = read_list(t, false, LIST_MS, e) == 0;
    return t->has_member ? 0 : -1;
}

int cluster_read_confirmed(struct trustd *t, struct trust_error *e)
{
    return read_list(t, true, CHANGE_MS, e);
}

static bool matches(const char *listed, const char *wanted)
{
    return *wanted != '\0' && strcasecmp(listed, wanted) == 0;
}

const struct raft_member *cluster_find_id(const struct trustd *t, const char *id)
{
    for (size_t i = 0; i < t->cluster.count; i++)
        if (matches(t->cluster.members[i].id, id))
            return &t->cluster.members[i];
    return NULL;
}

const struct raft_member *cluster_find_name(const struct trustd *t, const char *name)
{
    for (size_t i = 0; i < t->cluster.count; i++)
        if (matches(t->cluster.members[i].name, name))
            return &t->cluster.members[i];
    return NULL;
}

const struct raft_member *cluster_find_address(const struct trustd *t, const char *address)
{
    for (size_t i = 0; i < t->cluster.count; i++)
        if (matches(t->cluster.members[i].address, address))
            return &t->cluster.members[i];
    return NULL;
}

static bool names_a_host(const struct trustd *t, const struct raft_member *member)
{
    FOR_EACH_HOST(host, t->registry) {
        if (host.is_live && *host.address != '\0' && strcmp(host.name, member->name) == 0)
            return true;
    }
    return false;
}

/* The name comes first, because addresses change. A member has none until it has started. */
static const struct raft_member *find_member(const struct trustd *t, const char *name,
                                             const char *address)
{
    const struct raft_member *named = cluster_find_name(t, name);
    const struct raft_member *placed = cluster_find_address(t, address);

    return named != NULL ? named : placed != NULL && !names_a_host(t, placed) ? placed : NULL;
}

const struct raft_member *cluster_member_of(const struct trustd *t, struct host_record host)
{
    return *host.address == '\0' ? NULL : find_member(t, host.name, host.address);
}

/* A list that is merely this member's own may lack new voters, and a majority of the rest is none. */
bool cluster_counts(const struct trustd *t, const char *id)
{
    struct host_record host = host_of(t, id);

    trustd_assert_locked();
    return host.is_ca_host && (!peers_get(&t->peers, id)->is_unlisted || voter_at(t, host) != NULL);
}

bool cluster_votes(const struct trustd *t, const char *id)
{
    struct host_record host = host_of(t, id);

    trustd_assert_locked();
    return host.is_ca_host && voter_at(t, host) != NULL &&
           !peers_get(&t->peers, id)->is_revoked_in_raft;
}

/* Raft may know voters that this copy of the registry does not. While the cluster is being secured,
 * they have no trustd yet. */
size_t cluster_count_voters(const struct trustd *t)
{
    size_t ca_hosts = 0, voters = 0;

    FOR_EACH_HOST(host, t->registry)
        ca_hosts += host.is_ca_host && cluster_counts(t, host.id);
    if (!t->has_member || !registry_settings(t->registry).is_secured)
        return ca_hosts;
    for (size_t i = 0; i < t->cluster.count; i++)
        voters += !t->cluster.members[i].is_learner;
    return MAX(ca_hosts, voters);
}

json_t *cluster_addresses(const struct trustd *t)
{
    json_t *addresses = json_object();

    FOR_EACH_HOST(host, t->registry) {
        if (host.is_ca_host && cluster_counts(t, host.id))
            json_object_set_new(addresses, host.name, json_string(host.address));
    }
    return addresses;
}

json_t *cluster_places(const struct trustd *t)
{
    json_t *places = cluster_addresses(t);

    FOR_EACH_HOST(host, t->registry) {
        CLEANUP(freep) char *place =
            cluster_counts(t, host.id) ? trust_place_of(t->dir, host.id, host) : NULL;

        if (place != NULL)
            json_object_set_new(places, host.name, json_string(place));
    }
    return places;
}

static int change(struct trustd *t, const char *path, json_t *request, struct trust_error *e)
{
    return ask_for_list(t, path, request, true, CHANGE_MS, e);
}

int cluster_move(struct trustd *t, const struct raft_member *member, const char *address,
                 struct trust_error *e)
{
    const char *port = strrchr(member->peer_url, ':');
    CLEANUP(freep) char *url = trust_url(
        address, port != NULL ? (unsigned int)strtoul(port + 1, NULL, 10) : t->self.peer_port);

    return change(t, "/v3/cluster/member/update", member_api_update(member, url), e);
}

int cluster_remove(struct trustd *t, const char *name, const char *address, bool *ret_was_member,
                   struct request *r)
{
    bool ignores_absent = r->options.ignores_absent;
    const char *path = proto_removal_path(ignores_absent);
    const char *override = ignores_absent
                               ? ""
                               : ". If two absent members block each other's removal, conclave "
                                 "remove with --ignore-absent accepts the risk of a second cluster";
    struct trust_error *e = &r->error;
    const struct raft_member *member;

    if (cluster_read_confirmed(t, e) < 0)
        return -1;
    member = find_member(t, name, address);
    *ret_was_member |= member != NULL;
    if (member == NULL)
        return 0;
    if (change(t, path, member_api_select(member), e) < 0)
        return trust_fail(e, e->code == TRUST_NOT_FOUND ? TRUST_BUSY : e->code,
                          "the cluster cannot remove %s now: %s%s%s", name, e->text,
                          e->code == TRUST_BUSY
                              ? ". If another member is absent, bring it back or remove it first"
                              : "",
                          e->code == TRUST_BUSY ? override : "");
    log_info("removed the member %s", name);
    return 0;
}

int op_members(struct trustd *t, struct request *r)
{
    bool is_confirmed = false;

    if (cluster_read(t, &r->error) < 0 ||
        (r->in.members.confirm && cluster_confirm(t, &is_confirmed, &r->error) < 0))
        return -1;
    respond_members(r->out, &t->cluster, is_confirmed);
    return 0;
}

static int explain_refusal(struct trustd *t, struct trust_error *e)
{
    CLEANUP(member_view_fini) struct member_view view = {0};
    struct trust_error ignored;

    for (size_t i = 0; i < t->cluster.count; i++) {
        const struct raft_member *member = &t->cluster.members[i];

        if (e->code == TRUST_BUSY && member->is_learner)
            return trust_fail(e, e->code,
                              "the learner at %s has to be promoted or removed first (%s)",
                              member->address, e->text);
    }
    if (strstr(e->text, "unhealthy cluster") == NULL || cluster_view(t, &view, &ignored) < 0)
        return -1;
    for (size_t i = 0; i < view.count; i++) {
        const char *name = view.members[i].name;

        if (!view.members[i].is_connected && *name != '\0')
            return trust_fail(e, e->code,
                              "the member %s is down (%s). Bring it back, or if it is gone for "
                              "good, join with --replace %s",
                              name, e->text, name);
    }
    return -1;
}

int cluster_add(struct trustd *t, struct host_record host, struct request *r)
{
    const char *name = host.name, *address = host.address;
    CLEANUP(freep) char *url = trust_url(address, t->self.peer_port);
    const struct raft_member *member = cluster_find_address(t, address);
    bool existed = member != NULL, was_member = false;

    if (existed && member->has_started && r->in.add.replace) {
        if (strcmp(r->caller, t->self.key_id) == 0)
            return trust_fail(&r->error, TRUST_UNREACHABLE, "another member has to replace %s",
                              name);
        if (cluster_remove(t, name, address, &was_member, r) < 0)
            return -1;
        existed = false;
    }
    if (!existed && cluster_find_name(t, name) != NULL)
        return trust_fail(&r->error, TRUST_CONFLICT, "the member at %s has the name %s already",
                          cluster_find_name(t, name)->address, name);
    if (!existed) {
        if (change(t, "/v3/cluster/member/add", member_api_add_learner(url), &r->error) < 0)
            return explain_refusal(t, &r->error);
        log_info("added %s at %s as a learner", name, address);
    }
    respond_add(r->out, cluster_find_address(t, address), existed);
    return 0;
}

int cluster_promote(struct trustd *t, struct host_record host, struct request *r)
{
    const struct raft_member *member = cluster_find_address(t, host.address);

    if (member == NULL)
        return trust_fail(&r->error, TRUST_NOT_FOUND, "%s is not in the member list", host.name);
    if (!member->has_started)
        return trust_fail(&r->error, TRUST_BUSY, "%s has not started yet", host.name);
    if (member->is_learner &&
        change(t, "/v3/cluster/member/promote", member_api_select(member), &r->error) < 0)
        return -1;
    return 0;
}
