/*
 * `conclave join`: a certificate, and for a member the steps learner, catch-up and promotion.
 *
 * The cluster is asked first what it knows of this host, and the user confirms before anything
 * changes. A host whose key the cluster does not accept gets its new identity in a second
 * directory, so a bad token costs it nothing. Its old member is stopped and its data set aside
 * before the directories are exchanged: a former member must never run with a valid certificate.
 */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include "admin/cli/admin.h"
#include "admin/cluster/cluster.h"
#include "admin/cluster/join_token.h"
#include "admin/membership/host_check.h"
#include "admin/membership/managed.h"
#include "admin/membership/shared_settings.h"
#include "admin/host/member_data.h"
#include "admin/cli/output.h"
#include "admin/cluster/probe.h"
#include "admin/cluster/removal.h"
#include "admin/host/system.h"
#include "admin/host/exposure.h"
#include "lib/trust/presence.h"
#include "lib/trust/way_back.h"
#include "lib/util/fs/tree.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

/* A token whose members do not respond at all is usually wrong, so that wait is short by default. */
enum { FIRST_CONTACT_MS = 10000, LIST_MS = 5000 };

/* What has become of the host that --replace names. */
enum replaced { REPLACED_UNTOUCHED, REPLACED_PERHAPS, REPLACED_REMOVED };

struct join {
    struct managed m;
    struct trust_token token;
    const char *replace; /* NULL: none */
    enum replaced replaced;
    bool ignores_absent;
    uint64_t contact_ms;
    struct arena pool;
    bool is_accepted;         /* The cluster accepts this host's key. */
    struct raft_members list; /* The cluster's members, if it does. */
    bool has_data;            /* of any member */
    bool has_current_data;
    bool is_revoked; /* The cluster has said so. */
    bool is_stuck; /* The data is a listed member's, which does not serve and is to be replaced. */
};

static void join_fini(struct join *j)
{
    managed_fini(&j->m);
    arena_fini(&j->pool);
}

/* ---- the command line ---- */

static int read_flags(struct join *j, const struct ctl_args *args)
{
    bool proxy = ctl_args_bool(args, "proxy"), standby = ctl_args_bool(args, "standby");
    enum trust_role role = proxy ? TRUST_PROXY : standby ? TRUST_STANDBY : TRUST_MEMBER;

    if (proxy && standby)
        return admin_fail_usage("give either --proxy or --standby");
    if (join_token_read(args, &j->token) < 0)
        return -1;
    if (j->token.role != role)
        return admin_fail_usage(
            "this token is for a %s; use it with `conclave join%s`, or make another with `conclave "
            "token create --role %s`",
            trust_role_name(j->token.role),
            j->token.role == TRUST_PROXY     ? " --proxy"
            : j->token.role == TRUST_STANDBY ? " --standby"
                                             : "",
            trust_role_name(role));
    j->replace = ctl_args_given(args, "replace") ? ctl_args_string(args, "replace") : NULL;
    if (j->replace != NULL && !trust_is_name(j->replace))
        return admin_fail_usage("--replace needs the name of a host");
    j->ignores_absent = ctl_args_bool(args, "ignore-absent");
    if (j->ignores_absent && j->replace == NULL)
        return admin_fail_usage("--ignore-absent needs --replace");
    j->m.auth_token =
        ctl_args_given(args, "auth-token") ? ctl_args_string(args, "auth-token") : NULL;
    if (j->m.auth_token != NULL && proxy)
        return admin_fail_usage("a proxy has no --auth-token");
    j->contact_ms = ctl_args_given(args, "timeout") ? cluster_timeout_ms(args) : FIRST_CONTACT_MS;
    return 0;
}

/* ---- what the cluster knows of this host ---- */

/* A busy cluster has responded, so it gets the whole timeout. */
static bool retry_contact(const struct join *j, struct cluster_wait *w, const struct trust_error *e)
{
    if (e->code == TRUST_BUSY)
        w->timeout_ms = j->m.timeout_ms;
    if (cluster_retry_calmly(w, "the members in the token", e))
        return true;
    if (e->code == TRUST_UNREACHABLE)
        admin_fail(
            "A token names the members at the time of its creation. If those have left, create a new token on a current member; see conclave token create --help");
    return false;
}

/* The token's members are asked, because this host's own list may be of another cluster. */
static int ask_for_list(struct join *j, struct trust_error *e)
{
    struct trust_error best = {0};

    for (size_t i = 0; i < j->token.address_count; i++) {
        json_auto_t *response = NULL;

        if (trust_request_by_token(j->m.trust_dir, &j->token, i, "members", &response, e) == 0) {
            j->list = raft_members_decode(&j->pool, response);
            j->is_accepted = true;
            return 0;
        }
        j->is_revoked = e->code == TRUST_REMOVED;
        if (j->is_revoked || e->code == TRUST_DENIED)
            return 0;
        if (best.code == TRUST_OK || best.code == TRUST_UNREACHABLE || e->code == TRUST_BUSY)
            best = *e;
    }
    *e = best;
    return -1;
}

static bool is_stuck(const struct join *j)
{
    const struct managed *m = &j->m;
    const struct raft_member *own = raft_member_at(&j->list, m->host.address);
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    return j->has_current_data && j->replace != NULL && strcmp(j->replace, m->host.name) == 0 &&
           (own == NULL || !own->is_learner) &&
           !probe_get(&m->settings, admin_setting(&m->settings, "advertise-client-urls"), "/readyz",
                      &body);
}

static int survey(struct join *j)
{
    const struct managed *m = &j->m;
    struct cluster_wait w = cluster_wait_begin(j->contact_ms);
    struct trust_error e;

    while (m->is_enrolled && !m->host.is_removed && ask_for_list(j, &e) < 0)
        if (!retry_contact(j, &w, &e))
            return -1;
    j->has_data = datadir_has_data(m->data_dir, m->wal_dir);
    j->has_current_data = j->has_data && j->is_accepted &&
                          member_data_is_listed(m->data_dir, &j->list, m->host.address);
    j->is_stuck = is_stuck(j);
    j->has_current_data = j->has_current_data && !j->is_stuck;
    return 0;
}

/* A host that was rescued by mistake has revoked members that never lost their quorum. */
static int refuse_working_member(const struct join *j)
{
    const struct managed *m = &j->m;
    CLEANUP(local_view_fini) struct local_view local = {0};

    if (!j->is_accepted && m->is_enrolled && !m->host.is_removed)
        local = cluster_view(&m->settings);
    if (local.view.leader == 0)
        return 0;
    if (j->is_revoked)
        return admin_fail(
            "the token's cluster has revoked %s, but this member still has a quorum, so the cluster is split. Joining would discard the writes of this side. Decide which side has the right data (docs/emergencies.md#a-member-belongs-to-another-cluster); to give up this one, stop its members first",
            m->host.name);
    return admin_fail(
        "this host is the member %s of another cluster, which is working. To move it, run `conclave leave` first",
        m->host.name);
}

/* The members of the other side of a split, or ""; free(). */
static char *find_other_side(const struct managed *m)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct texts names = {0};
    struct overview overview;
    struct trust_error ignored;

    (void)cluster_try_overview(m->trust_dir, LIST_MS, &pool, &overview, &ignored);
    FOR_EACH(peer, overview.split, overview.split_count)
        texts_add(&pool, &names, peer->name);
    return texts_describe(&names);
}

/* The same from the files, for a host whose trustd is stopped or has not heard of the other side. */
static char *find_given_up(const struct join *j)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct texts found = {0};

    FOR_EACH(member, j->list.items, j->list.count)
        if (!member->is_learner && trust_has_given_up(j->m.trust_dir, member->name))
            texts_add(&pool, &found, member->name);
    /* One may have joined again since this host's last sync. */
    return 2 * found.count < j->list.count ? xstrdup("") : texts_describe(&found);
}

/* Both sides may accept the key and the token, and the member would stay on its own side. */
static int refuse_split_member(const struct join *j)
{
    const struct managed *m = &j->m;
    CLEANUP(freep) char *others =
        j->is_accepted && m->host.has_authority ? find_other_side(m) : NULL;

    if (others != NULL && *others == '\0') {
        free(others);
        others = find_given_up(j);
    }
    if (others == NULL || *others == '\0')
        return 0;
    return admin_fail(
        "the cluster is split, and joining would not take %s to the side of %s. Decide which side has the right data (docs/emergencies.md#a-member-belongs-to-another-cluster); to give up this one, stop its members, remove %s on the other side, also if it is a standby there, and use a token that was created there. To keep this one, first remove or join the hosts of the other, and run this command again",
        m->host.name, others, m->host.name);
}

static int check_existing_identity(const struct join *j)
{
    const struct managed *m = &j->m;
    const struct trust_host *h = &m->host;
    const struct raft_member *own = raft_member_at(&j->list, h->address);

    if (j->is_accepted && strcmp(h->name, m->self.name) == 0 && h->role == j->token.role &&
        !host_same_address(h->address, m->self.address))
        return admin_fail("this host is already the %s %s at %s of this cluster. To change its "
                          "address, run `conclave renumber %s`",
                          trust_role_name(h->role), h->name, h->address, m->self.address);
    /* A replaced member keeps its certificate, and so its role in the files. */
    if (j->is_accepted && own == NULL && h->role == TRUST_MEMBER &&
        j->token.role == TRUST_STANDBY && raft_member_named(&j->list, h->name) == NULL)
        return admin_fail(
            "this host has joined as the member %s, and is no member now. If a standby has replaced it, it is a standby already, and needs no join. To make it a member, join with a member's token. To start over as a standby, run `conclave leave` first",
            h->name);
    /* A promoted standby keeps its role in the files too. It cannot leave, because that asks the
     * members of its own side, which the user has stopped. */
    if (j->is_accepted && own == NULL && h->role == TRUST_STANDBY &&
        j->token.role == TRUST_MEMBER && (h->has_authority || j->has_data))
        return admin_fail(
            "this host has joined as the standby %s and has become a member since, but it is no member of the token's cluster, as happens in a split (docs/emergencies.md#a-member-belongs-to-another-cluster). To give up this host's data and move it to the token's cluster, run `conclave remove %s` on a member there, and then join with a new token",
            h->name, h->name);
    if (j->is_accepted && (strcmp(h->name, m->self.name) != 0 ||
                           (h->role != TRUST_PROXY && h->role != j->token.role)))
        return admin_fail("this host is already the %s %s%s%s of this cluster. To start over, run "
                          "`conclave leave` first",
                          trust_role_name(h->role), h->name, *h->address != '\0' ? " at " : "",
                          h->address);
    if (refuse_working_member(j) < 0 || refuse_split_member(j) < 0)
        return -1;
    if (j->has_current_data && j->replace != NULL && strcmp(j->replace, h->name) != 0 &&
        raft_member_named(&j->list, j->replace) != NULL)
        return admin_fail("this host is the member %s already, so it cannot replace %s", h->name,
                          j->replace);
    if (own != NULL && own->has_started && !j->has_current_data && j->replace == NULL &&
        h->role == TRUST_MEMBER)
        return admin_fail(
            "the cluster has this host as a member, but %s does not hold that member's "
            "data. If its disk is not mounted, mount it; if the data is lost, run this command again with --replace %s",
            m->data_dir, h->name);
    return 0;
}

static int confirm(const struct join *j, bool yes)
{
    const struct managed *m = &j->m;
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (j->replace != NULL && !j->has_current_data)
        buf_appendf(&text, "The host %s will be removed from the cluster, and its key revoked.\n",
                    j->replace);
    if (m->is_enrolled && !j->is_accepted && !m->host.is_removed)
        buf_appendf(&text,
                    "This host has the keys of the %s %s of a cluster named %s, and the token's "
                    "cluster does not accept them. They will be deleted, and the host stops "
                    "serving its former cluster.\n",
                    trust_role_name(m->host.role), m->host.name, m->host.cluster);
    if (j->has_data && !j->has_current_data)
        buf_appendf(&text,
                    "%s holds the data of an earlier member, which will be set aside. Writes that "
                    "only this data has are not carried over.\n",
                    m->data_dir);
    return text.len > 0 ? admin_confirm(yes, "%.*s", (int)text.len - 1, (const char *)text.data)
                        : 0;
}

/* ---- the certificate ---- */

/* A host that replaces itself and keeps its key is removed by add_learner, any other by enrolling. */
static bool replaces_own_member(const struct join *j)
{
    return j->is_accepted && strcmp(j->replace, j->m.host.name) == 0;
}

/* Follows each request that removes the replaced host. `e` is its failure, or NULL. */
static void note_removal(struct join *j, const struct trust_error *e)
{
    if (e == NULL)
        j->replaced = REPLACED_REMOVED;
    else if (strstr(e->text, TRUST_NOT_REMOVED) != NULL ||
             strstr(e->text, TRUST_NOT_REMOVED_YET) != NULL)
        j->replaced = REPLACED_UNTOUCHED;
    else if (j->replaced == REPLACED_UNTOUCHED &&
             (e->code == TRUST_FAILED || trust_should_retry(e)))
        j->replaced = REPLACED_PERHAPS;
}

static int ask_token_members(struct join *j, const char *dir, const struct trust_enroll_args *args)
{
    struct cluster_wait w = cluster_wait_begin(j->contact_ms);
    bool removes = args->replace != NULL && args->terms == NULL && !replaces_own_member(j);
    struct trust_error e;

    while (trust_enroll(dir, args, &e) < 0) {
        if (removes)
            note_removal(j, &e);
        /* Only the directory of an abandoned attempt can be of a third cluster. */
        if (e.code == TRUST_FOREIGN && strcmp(dir, j->m.trust_dir) != 0 &&
            trust_forget(dir, &e) == 0)
            continue;
        if (!retry_contact(j, &w, &e))
            return -1;
    }
    if (removes)
        note_removal(j, NULL);
    return 0;
}

/* Enrolling removes the replaced host, so the checks come first. */
static int check_and_replace(struct join *j, const char *dir, const struct trust_enroll_args *args)
{
    struct trust_enroll_args question = *args;
    struct trust_terms terms = {0};

    question.terms = &terms;
    if (ask_token_members(j, dir, &question) < 0)
        return -1;
    return shared_settings_check_terms(&j->m, &terms) < 0 ? -1 : ask_token_members(j, dir, args);
}

/* Enrolling counts as a use of the token, and reserves the name and the address. */
static int compare_jwt_key(struct join *j, const char *dir, const struct trust_enroll_args *args)
{
    struct trust_enroll_args question = *args;
    struct trust_terms terms = {0};

    if (j->has_current_data || !starts_with(managed_auth_token(&j->m), "jwt"))
        return 0;
    question.terms = &terms;
    return ask_token_members(j, dir, &question) < 0
               ? -1
               : shared_settings_check_jwt_key(&j->m, terms.jwt_key);
}

static int enroll(struct join *j, const char *dir)
{
    const struct trust_enroll_args enroll = {
        .token = &j->token,
        .name = j->m.self.name,
        .address = trust_role_serves(j->token.role) ? j->m.self.address : NULL,
        .replace = j->has_current_data ? NULL : j->replace,
        .ignores_absent = j->ignores_absent,
        .needs_secured = trust_role_serves(j->token.role),
    };

    admin_progress("Verifying the cluster, and requesting a certificate for %s%s%s.", enroll.name,
                   enroll.address != NULL ? " at " : "", j->m.self.address);
    if (enroll.replace != NULL && trust_role_serves(j->token.role))
        return check_and_replace(j, dir, &enroll);
    if (trust_role_serves(j->token.role) && compare_jwt_key(j, dir, &enroll) < 0)
        return -1;
    return ask_token_members(j, dir, &enroll);
}

/* Only data that the user was asked about moves. Any other is that of a learner which an
 * interrupted attempt has started meanwhile. */
static int prepare_data(struct join *j)
{
    const struct managed *m = &j->m;

    if (j->has_current_data || (!j->has_data && j->token.role != TRUST_MEMBER))
        return 0;
    if (admin_systemctl("stop", UNIT_MEMBER) < 0)
        return -1;
    j->has_current_data = !j->has_data && datadir_has_data(m->data_dir, m->wal_dir);
    return j->has_current_data ? 0 : member_data_set_aside(m->data_dir, m->wal_dir);
}

static int exchange_identity(struct join *j, const char *staging)
{
    const struct managed *m = &j->m;
    int r;

    if (exposure_check_instances() < 0 || enroll(j, staging) < 0 || managed_stop_all() < 0 ||
        admin_systemctl("disable", "--now", UNIT_BACKUP_TIMER) < 0 ||
        member_data_set_aside(m->data_dir, m->wal_dir) < 0)
        return -1;
    r = renameat2(AT_FDCWD, staging, AT_FDCWD, m->trust_dir, RENAME_EXCHANGE) < 0
            ? -errno
            : tree_sync(admin_path("/var/lib"));
    return r < 0 ? admin_fail_path(m->trust_dir, r) : 0;
}

/* The two sides of a split have at most half of the larger one's members in common. */
static bool changes_sides(const struct join *j)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct pairs members = known_members_read(&pool, j->m.trust_dir);
    size_t known = 0, voters = 0;

    FOR_EACH(listed, j->list.items, j->list.count)
        voters += !listed->is_learner;
    FOR_EACH(member, members.items, members.count)
        known += raft_member_at(&j->list, member->value) != NULL;
    return j->is_accepted && j->m.host.role != TRUST_MEMBER && !j->has_current_data &&
           2 * known <= MAX(voters, members.count);
}

/* This host's proxies never return to a cluster that they have left, unless they forget it. A
 * standby has one in its data directory, unless it has just become a member. */
static int reset_pins(const struct managed *m)
{
    if (managed_stop_all() < 0)
        return -1;
    return datadir_has_data(m->data_dir, m->wal_dir)
               ? 0
               : member_data_set_aside(m->data_dir, m->wal_dir);
}

/* This precedes the new member list, so that an interrupted command repeats it. The proxy of a
 * contested host would serve its pinned side again as soon as the host has enrolled. */
static int leave_other_side(const struct join *j)
{
    bool is_contested = !j->has_current_data && trust_is_contested(j->m.trust_dir);

    if (!is_contested && !changes_sides(j))
        return 0;
    admin_progress("Stopping the proxy, %s. It stays stopped until this command succeeds.",
                   is_contested ? "which serves neither side"
                                : "whose members are not those of the token's cluster");
    return reset_pins(&j->m);
}

/* The two sides of a split may have had the same addresses, so the pin can be outdated although the
 * member list is not. The cluster has just responded, and a proxy that does not serve has nothing to
 * lose. That of a member follows its member. */
static int reset_idle_proxy(const struct join *j)
{
    const struct admin_settings *s = &j->m.settings;
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    if (j->token.role == TRUST_MEMBER || j->has_current_data || !s->has_local_proxy ||
        probe_get(s, admin_setting(s, "cluster-proxy"), "/readyz", &body))
        return 0;
    return reset_pins(&j->m);
}

/* A host that is enrolled already needs no valid token, and gets the current files. */
static int get_identity(struct join *j)
{
    struct managed *m = &j->m;
    CLEANUP(freep) char *staging = managed_staging_dir(m);
    bool had_config = m->has_config;
    bool was_proxy = m->is_enrolled && m->host.role == TRUST_PROXY && j->token.role != TRUST_PROXY;

    if (!j->is_accepted && (m->is_enrolled || m->has_config)) {
        if (admin_make_dir(m->trust_dir, 0750) < 0 || exchange_identity(j, staging) < 0)
            return -1;
    } else if (leave_other_side(j) < 0 || enroll(j, m->trust_dir) < 0 || prepare_data(j) < 0) {
        return -1;
    }
    tree_remove(staging);
    if (managed_configure(m, false) < 0 || (j->is_accepted && reset_idle_proxy(j) < 0))
        return -1;
    /* The restart ends the connections that were opened with the old key. */
    if (was_proxy && admin_unit_is_running(UNIT_PROXY) &&
        managed_start(UNIT_PROXY, true, m->timeout_ms) < 0)
        return -1;
    return j->has_current_data || !trust_role_serves(m->host.role)
               ? 0
               : shared_settings_take(m, had_config);
}

/* ---- the member ---- */

/* Names the learner that keeps this host waiting: the cluster takes one at a time. */
static void explain_busy(const struct managed *m, struct trust_error *e)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct trust_error ignored;
    struct raft_members list;

    if (e->code != TRUST_BUSY ||
        cluster_try_members(m->trust_dir, LIST_MS, &pool, &list, &ignored) < 0)
        return;
    FOR_EACH(other, list.items, list.count) {
        const char *address = other->address, *name = other->name;
        const struct holder *host;
        struct overview overview;

        if (!other->is_learner || strcmp(address, m->host.address) == 0)
            continue;
        (void)cluster_try_overview(m->trust_dir, LIST_MS, &pool, &overview, &ignored);
        if ((host = holder_at(&overview.hosts, address)) != NULL)
            name = host->name;
        else if (*name == '\0')
            name = pool_printf(&pool, "%" PRIx64, other->id);
        trust_fail(
            e, e->code,
            "%s at %s is still joining. If it has given up, run `conclave remove %s` on a member",
            name, address, name);
        return;
    }
}

static int add_learner(struct join *j)
{
    const struct managed *m = &j->m;
    /* A member that an earlier attempt has added must not be replaced again. */
    bool replace = j->replace != NULL && !j->has_current_data;
    bool removes =
        replace && replaces_own_member(j) && raft_member_at(&j->list, m->host.address) != NULL;
    json_auto_t *request = add_learner_encode(replace, !j->ignores_absent);
    struct cluster_wait w = cluster_wait_begin(m->timeout_ms);
    struct trust_error e;

    while (trust_request(m->trust_dir, "add", request, CLUSTER_CALL_MS, NULL, &e) < 0) {
        if (removes)
            note_removal(j, &e);
        explain_busy(m, &e);
        if (!cluster_retry_calmly(&w, "the cluster to accept a learner", &e))
            return -1;
    }
    if (removes)
        note_removal(j, NULL);
    return 0;
}

/* The data of a listed member moves only after the cluster has let that member go: it may fail to
 * serve only because there is no quorum. */
static int replace_stuck(struct join *j)
{
    /* Enrolling checks the token, which must come before the member is removed. */
    return j->is_stuck && (enroll(j, j->m.trust_dir) < 0 || add_learner(j) < 0) ? -1 : 0;
}

static int promote(const struct managed *m)
{
    struct cluster_wait w = cluster_wait_begin(m->timeout_ms);
    struct trust_error e;

    while (trust_request(m->trust_dir, "promote", NULL, CLUSTER_CALL_MS, NULL, &e) < 0) {
        CLEANUP(freep) char *state = admin_unit_property(UNIT_MEMBER, "ActiveState");

        if (strcmp(state, "active") != 0)
            return managed_fail_with_log(UNIT_MEMBER, "has stopped");
        if (!cluster_retry_calmly(&w, "the learner to catch up", &e))
            return -1;
    }
    return 0;
}

/* The cluster should not depend on one host for its CA key any longer than this command runs. */
static int fetch_ca_key(struct managed *m)
{
    struct cluster_wait w = cluster_wait_begin(m->timeout_ms);

    while (!m->host.has_authority) {
        struct trust_error e = {TRUST_BUSY, "the members have not sent it yet"};

        if (trust_refresh(m->trust_dir, false, &e) == 0 &&
            trust_host_read(m->trust_dir, &m->host, &e) == 0 && m->host.has_authority)
            break;
        if (!cluster_retry_calmly(&w, "the CA key", &e))
            return -1;
    }
    return 0;
}

static int become_member(struct join *j)
{
    struct managed *m = &j->m;

    if (!j->has_current_data)
        admin_progress("Adding %s as a learner.", m->host.name);
    if (add_learner(j) < 0)
        return -1;
    if (!j->has_current_data)
        admin_progress("Starting the member, and promoting it once it has caught up.");
    if (managed_start(UNIT_MEMBER, false, m->timeout_ms) < 0 || promote(m) < 0)
        return admin_fail("%s may remain a learner, which keeps other hosts from joining. Run this "
                          "command again to resume, or `conclave leave` to give up",
                          m->host.name);
    return fetch_ca_key(m);
}

static int start_role(struct join *j)
{
    struct managed *m = &j->m;

    if (m->host.role != TRUST_PROXY && managed_check_ports(m, m->host.role, m->host.trust_port) < 0)
        return -1;
    if (managed_start(UNIT_TRUST, false, m->timeout_ms) < 0 ||
        (m->host.role == TRUST_MEMBER && become_member(j) < 0) ||
        (m->host.role == TRUST_STANDBY && managed_start(UNIT_MEMBER, false, m->timeout_ms) < 0) ||
        managed_serve(m, false) < 0)
        return -1;
    return m->host.role == TRUST_PROXY ? 0 : managed_back_up(m);
}

static int report(const struct managed *m)
{
    const struct trust_host *h = &m->host;
    const char *endpoint = admin_setting(&m->settings, "cluster-proxy");
    CLEANUP(freep) char *others = find_other_side(m);

    if (*others != '\0')
        admin_warn("the cluster is split, and %s is not on the side of %s; see conclave status",
                   h->name, others);
    return admin_result(json_pack("{ssssssssss}", "cluster", h->cluster, "name", h->name, "role",
                                  trust_role_name(h->role), "address", h->address, "endpoint",
                                  endpoint),
                        "%s is a %s of the cluster %s. Applications on this host use %s.", h->name,
                        trust_role_name(h->role), h->cluster, endpoint);
}

static int fail_after_removal(const struct join *j)
{
    if (j->replaced == REPLACED_UNTOUCHED)
        return -1;
    if (j->replaced == REPLACED_PERHAPS)
        return admin_fail("%s may already have been removed from the cluster; conclave status on a "
                          "member shows whether it was",
                          j->replace);
    return admin_fail("the former host %s has already been removed from the cluster, and this host "
                      "has not finished joining. The same command continues from here",
                      j->replace);
}

static int run(const struct ctl_args *args)
{
    CLEANUP(join_fini) struct join j = {0};
    struct trust_host before;

    if (read_flags(&j, args) < 0 || managed_open(&j.m, args) < 0 ||
        managed_refuse_other_config(&j.m) < 0 || managed_plan(&j.m, args, &j.token) < 0 ||
        managed_check_ports(&j.m, j.token.role, j.token.port) < 0 ||
        (trust_role_serves(j.token.role) && shared_settings_check_auth_token(&j.m) < 0) ||
        survey(&j) < 0 || check_existing_identity(&j) < 0 || host_check(&j.m, j.token.role) < 0 ||
        confirm(&j, ctl_args_bool(args, "yes")) < 0 ||
        refuse_working_member(&j) < 0) /* The question may have been open for long. */
        return -1;
    before = j.m.host;
    if (replace_stuck(&j) < 0 || get_identity(&j) < 0 || start_role(&j) < 0)
        return fail_after_removal(&j);
    admin_changed(!j.is_accepted || j.m.host.issued != before.issued ||
                  j.m.host.has_authority != before.has_authority);
    if (j.replace != NULL)
        removal_ask_and_warn(j.m.trust_dir);
    return report(&j.m);
}

static const struct ctl_flag flags[] = {
    {.name = "proxy",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "join as an application host, which keeps no data"},
    {.name = "standby",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "join as a standby, which replaces a lost member"},
    MANAGED_FLAG_TEXT("replace", "take the place of the lost host with this name"),
    MANAGED_FLAG_IGNORE_ABSENT,
    MANAGED_FLAG_TEXT("auth-token", "the setting auth-token, for a cluster that issues JWTs"),
    JOIN_TOKEN_FLAG_FILE,
    MANAGED_FLAGS,
    ADMIN_FLAG_TIMEOUT("10m"),
    ADMIN_FLAG_YES,
    {0},
};

const struct admin_command admin_join = {
    .cli =
        {.use = "join [TOKEN]",
         .summary = "Add this host to a cluster",
         .description =
             "It asks for the token, or reads it from standard input or CONCLAVE_JOIN_TOKEN. Hosts "
             "may join\nat the same time, and running the command again resumes it. It asks before "
             "it replaces a host\nor sets old data aside.",
         .flags = flags},
    .run = run,
    .args_max = SIZE_MAX, /* join_token_read explains a token that was split. */
    .changes_host = true,
};
