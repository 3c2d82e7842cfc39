/* Reads and changes the Raft membership for enrolled hosts, through the member's admin socket. */
#include <glob.h>
#include <inttypes.h>
#include <libgen.h>
#include <stdlib.h>
#include <strings.h>
#include <unistd.h>
#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/removal.h"
#include "lib/tls/tls.h"
#include "lib/trust/call.h"
#include "lib/trust/files.h"
#include "lib/trust/renumber.h"
#include "lib/util/net/url.h"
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

/* The API writes 64-bit IDs as decimal strings, and people know them in hexadecimal. */
static json_t *hexadecimal(const char *decimal)
{
    return json_sprintf("%llx", strtoull(decimal, NULL, 10));
}

static json_t *id_request(const json_t *member)
{
    return json_pack("{so}", "ID",
                     json_sprintf("%llu", strtoull(field_text(member, "id"), NULL, 16)));
}

static json_t *describe_member(const json_t *member)
{
    const char *url = json_string_value(json_array_get(json_object_get(member, "peerURLs"), 0));
    CLEANUP(url_fini) struct url parsed = {0};
    CLEANUP(freep) char *why = NULL;
    bool has_url = url != NULL && url_parse(bytes_str(url), &parsed, &why) == 0;

    return json_pack("{so ss ss ss sb sb}", "id", hexadecimal(field_text(member, "ID")), "name",
                     field_text(member, "name"), "address", has_url ? parsed.host : "", "peer_url",
                     url != NULL ? url : "", "learner", field_flag(member, "isLearner"), "started",
                     *field_text(member, "name") != '\0');
}

static void remember(struct trustd *t, const json_t *response)
{
    json_t *members = json_array(), *member;
    size_t i;

    json_array_foreach(json_object_get(response, "members"), i, member)
        json_array_append_new(members, describe_member(member));
    json_decref(t->cluster);
    t->cluster =
        json_pack("{so so}", "cluster_id",
                  hexadecimal(field_text(json_object_get(response, "header"), "cluster_id")),
                  "members", members);
}

static const json_t *voter_at(const struct trustd *t, const json_t *host);

/* Only the keepers from before the request, because the list may be older than a later one's promotion. */
static void note_outside(struct trustd *t, json_t *keepers)
{
    const char *id;
    json_t *host;

    json_object_clear(t->outside);
    json_object_foreach(keepers, id, host) {
        if (voter_at(t, host) == NULL)
            json_object_set(t->outside, id, json_true());
    }
}

static json_t *copy_keepers(const struct trustd *t)
{
    json_t *keepers = json_object(), *host;
    const char *id;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        if (registry_is_keeper(host))
            json_object_set_new(keepers, id, json_deep_copy(host));
    }
    return keepers;
}

/* A later member may have a removed one's name and address, so the list alone does not tell their keys
 * apart. But raftd gets every revoked key before the next read index (raftd/peer/revoked-keys.md), and keeps
 * those that the trust directory lacks in its run directory, next to the admin socket. */
static int read_relayed(struct trustd *t, struct trust_error *e)
{
    CLEANUP(freep) char *socket = xstrdup(t->admin_socket);
    CLEANUP(freep) char *pattern = xasprintf("%s/" DATA_RUN_PREFIX "*", dirname(socket));
    json_auto_t *relayed = json_object();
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
        for (char *rest = text, *id; (id = strsep(&rest, "\n")) != NULL;)
            json_object_set(relayed, id, json_true());
    }
    json_decref(t->relayed);
    t->relayed = TAKE(relayed);
    return access_recheck(t, e);
}

/* For a request whose response is a member list. Takes `request`. Waits. */
static int ask_for_list(struct trustd *t, const char *path, json_t *request, bool is_confirmed,
                        long timeout_ms, struct trust_error *e)
{
    json_auto_t *keepers = copy_keepers(t);
    json_auto_t *response = NULL;

    if (ask_member(t, path, request, timeout_ms, &response, e) < 0)
        return -1;
    remember(t, response);
    if (is_confirmed)
        note_outside(t, keepers);
    return read_relayed(t, e);
}

static int read_list_within(struct trustd *t, bool linearizable, long timeout_ms,
                            struct trust_error *e)
{
    return ask_for_list(t, "/v3/cluster/member/list",
                        json_pack("{sb}", "linearizable", linearizable), linearizable, timeout_ms,
                        e);
}

static int read_list(struct trustd *t, bool linearizable, struct trust_error *e)
{
    return read_list_within(t, linearizable, linearizable ? CHANGE_MS : LIST_MS, e);
}

int cluster_confirm(struct trustd *t, bool *ret, struct trust_error *e)
{
    struct trust_error ignored;

    *ret = read_list_within(t, true, LIST_MS, &ignored) == 0;
    return access_recheck(t, e);
}

int cluster_view(struct trustd *t, json_t **ret, struct trust_error *e)
{
    return ask_member(t, "/conclave/view", NULL, LIST_MS, ret, e);
}

int cluster_hears(struct trustd *t, const char *name, bool *ret, struct trust_error *e)
{
    json_auto_t *view = NULL;
    struct trust_error ignored;
    json_t *member;
    size_t i;

    *ret = false;
    (void)cluster_view(t, &view, &ignored);
    json_array_foreach(json_object_get(view, "members"), i, member)
        *ret |= field_is(member, "name", name) && field_flag(member, "connected");
    return access_recheck(t, e);
}

/* raftd sends the keys ahead of its next message, so a round trip takes them to the leader. Without
 * one, the responses to heartbeats do within that time. */
int cluster_tell_leader(struct trustd *t, struct trust_error *e)
{
    uint64_t end_ns = loop_clock_ns() + (uint64_t)TELL_MS * 1000000;
    struct trust_error ignored;

    if (read_list_within(t, true, TELL_MS, &ignored) == 0)
        return 0;
    trustd_pause(t);
    while (loop_clock_ns() < end_ns)
        usleep(TELL_POLL_MS * 1000);
    return trustd_resume(t, e);
}

int cluster_read(struct trustd *t, struct trust_error *e)
{
    t->has_member = read_list(t, false, e) == 0;
    return t->has_member ? 0 : -1;
}

int cluster_read_confirmed(struct trustd *t, struct trust_error *e)
{
    return read_list(t, true, e);
}

const json_t *cluster_find(const struct trustd *t, const char *field, const char *value)
{
    json_t *member;
    size_t i;

    json_array_foreach(json_object_get(t->cluster, "members"), i, member) {
        if (*value != '\0' && strcasecmp(field_text(member, field), value) == 0)
            return member;
    }
    return NULL;
}

static bool names_a_host(const struct trustd *t, const json_t *member)
{
    const char *id;
    json_t *host;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        if (registry_is_live(host) && !field_is(host, "address", "") &&
            field_is(host, "name", field_text(member, "name")))
            return true;
    }
    return false;
}

/* The name comes first, because addresses change. A member has none until it has started. */
static const json_t *find_member(const struct trustd *t, const char *name, const char *address)
{
    const json_t *named = cluster_find(t, "name", name);
    const json_t *placed = cluster_find(t, "address", address);

    return named != NULL ? named : placed != NULL && !names_a_host(t, placed) ? placed : NULL;
}

const json_t *cluster_member_of(const struct trustd *t, const json_t *host)
{
    return field_is(host, "address", "")
               ? NULL
               : find_member(t, field_text(host, "name"), field_text(host, "address"));
}

static const json_t *voter_at(const struct trustd *t, const json_t *host)
{
    const json_t *member = cluster_member_of(t, host);

    return field_flag(member, "learner") ? NULL : member;
}

/* A list that is merely this member's own may lack new voters, and a majority of the rest is none. */
bool cluster_counts(const struct trustd *t, const char *id)
{
    const json_t *host = registry_get(t->registry, "hosts", id);

    trustd_assert_locked();
    return registry_is_keeper(host) &&
           (json_object_get(t->outside, id) == NULL || voter_at(t, host) != NULL);
}

bool cluster_votes(const struct trustd *t, const char *id)
{
    const json_t *host = registry_get(t->registry, "hosts", id);

    trustd_assert_locked();
    return registry_is_keeper(host) && voter_at(t, host) != NULL &&
           json_object_get(t->relayed, id) == NULL;
}

/* Raft may know voters that this copy of the registry does not. While the cluster is being secured,
 * they have no trustd yet. */
size_t cluster_count_voters(const struct trustd *t)
{
    size_t keepers = 0, voters = 0, i;
    const char *id;
    json_t *item;

    json_object_foreach(registry_table(t->registry, "hosts"), id, item)
        keepers += cluster_counts(t, id);
    if (!t->has_member || !json_is_true(registry_setting(t->registry, "secured")))
        return keepers;
    json_array_foreach(json_object_get(t->cluster, "members"), i, item)
        voters += !field_flag(item, "learner");
    return MAX(keepers, voters);
}

json_t *cluster_addresses(const struct trustd *t)
{
    json_t *addresses = json_object(), *host;
    const char *id;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        if (cluster_counts(t, id))
            json_object_set_new(addresses, field_text(host, "name"),
                                json_string(field_text(host, "address")));
    }
    return addresses;
}

json_t *cluster_places(const struct trustd *t)
{
    json_t *places = cluster_addresses(t), *host;
    const char *id;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        CLEANUP(freep) char *place =
            cluster_counts(t, id) ? trust_place_of(t->dir, id, host) : NULL;

        if (place != NULL)
            json_object_set_new(places, field_text(host, "name"), json_string(place));
    }
    return places;
}

static int change(struct trustd *t, const char *path, json_t *request, struct trust_error *e)
{
    return ask_for_list(t, path, request, true, CHANGE_MS, e);
}

int cluster_move(struct trustd *t, const json_t *member, const char *address, struct trust_error *e)
{
    const char *port = strrchr(field_text(member, "peer_url"), ':');
    CLEANUP(freep) char *url = trust_url(
        address, port != NULL ? (unsigned int)strtoul(port + 1, NULL, 10) : t->self.peer_port);
    json_t *request = id_request(member);

    json_object_set_new(request, "peerURLs", json_pack("[s]", url));
    return change(t, "/v3/cluster/member/update", request, e);
}

int cluster_remove(struct trustd *t, const char *name, const char *address, bool *ret_was_member,
                   struct request *r)
{
    bool ignores_absent = json_is_false(json_object_get(r->in, "check_absent"));
    const char *path = ignores_absent ? "/v3/cluster/member/remove?" PROTO_REMOVAL_IGNORES_ABSENT
                                      : "/v3/cluster/member/remove";
    const char *override = ignores_absent
                               ? ""
                               : ". If two absent members block each other's removal, conclave "
                                 "remove with --ignore-absent accepts the risk of a second cluster";
    struct trust_error *e = &r->error;
    const json_t *member;

    if (read_list(t, true, e) < 0)
        return -1;
    member = find_member(t, name, address);
    *ret_was_member |= member != NULL;
    if (member == NULL)
        return 0;
    if (change(t, path, id_request(member), e) < 0)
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
        (field_flag(r->in, "confirm") && cluster_confirm(t, &is_confirmed, &r->error) < 0))
        return -1;
    json_object_update_new(r->out, json_deep_copy(t->cluster));
    json_object_set_new(r->out, "confirmed", json_boolean(is_confirmed));
    return 0;
}

static int explain_refusal(struct trustd *t, struct trust_error *e)
{
    json_auto_t *view = NULL;
    struct trust_error ignored;
    json_t *member;
    size_t i;

    json_array_foreach(json_object_get(t->cluster, "members"), i, member) {
        if (e->code == TRUST_BUSY && field_flag(member, "learner"))
            return trust_fail(e, e->code,
                              "the learner at %s has to be promoted or removed first (%s)",
                              field_text(member, "address"), e->text);
    }
    if (strstr(e->text, "unhealthy cluster") == NULL || cluster_view(t, &view, &ignored) < 0)
        return -1;
    json_array_foreach(json_object_get(view, "members"), i, member) {
        const char *name = field_text(member, "name");

        if (!field_flag(member, "connected") && *name != '\0')
            return trust_fail(e, e->code,
                              "the member %s is down (%s). Bring it back, or if it is gone for "
                              "good, join with --replace %s",
                              name, e->text, name);
    }
    return -1;
}

int cluster_add(struct trustd *t, const json_t *host, struct request *r)
{
    const char *name = field_text(host, "name"), *address = field_text(host, "address");
    CLEANUP(freep) char *url = trust_url(address, t->self.peer_port);
    const json_t *member = cluster_find(t, "address", address);
    const json_t *replace = json_object_get(r->in, "replace");
    bool existed = member != NULL, was_member = false;

    if (field_flag(member, "started") && (json_is_true(replace) || json_is_string(replace))) {
        if (strcmp(r->caller, t->self.key_id) == 0)
            return trust_fail(&r->error, TRUST_UNREACHABLE, "another member has to replace %s",
                              name);
        if (cluster_remove(t, name, address, &was_member, r) < 0)
            return -1;
        existed = false;
    }
    if (!existed && cluster_find(t, "name", name) != NULL)
        return trust_fail(&r->error, TRUST_CONFLICT, "the member at %s has the name %s already",
                          field_text(cluster_find(t, "name", name), "address"), name);
    if (!existed) {
        if (change(t, "/v3/cluster/member/add",
                   json_pack("{s[s] sb}", "peerURLs", url, "isLearner", true), &r->error) < 0)
            return explain_refusal(t, &r->error);
        log_info("added %s at %s as a learner", name, address);
    }
    json_object_update_new(r->out, json_deep_copy(cluster_find(t, "address", address)));
    json_object_set_new(r->out, "existed", json_boolean(existed));
    return 0;
}

int cluster_promote(struct trustd *t, const json_t *host, struct request *r)
{
    const json_t *member = cluster_find(t, "address", field_text(host, "address"));

    if (member == NULL)
        return trust_fail(&r->error, TRUST_NOT_FOUND, "%s is not in the member list",
                          field_text(host, "name"));
    if (!field_flag(member, "started"))
        return trust_fail(&r->error, TRUST_BUSY, "%s has not started yet",
                          field_text(host, "name"));
    if (field_flag(member, "learner") &&
        change(t, "/v3/cluster/member/promote", id_request(member), &r->error) < 0)
        return -1;
    return 0;
}
