#include "admin/membership/managed.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>
#include "admin/host/address.h"
#include "admin/cluster/cluster.h"
#include "admin/cluster/join_token.h"
#include "admin/host/member_data.h"
#include "admin/cli/output.h"
#include "admin/cluster/probe.h"
#include "admin/host/system.h"
#include "admin/host/yaml_edit.h"
#include "admin/json/trustd_messages.h"
#include "lib/offsite/settings.h"
#include "lib/trust/call.h"
#include "lib/trust/files.h"
#include "lib/util/fs/tree.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

/* While it exists, conclave-first-backup.path makes no backup when a standby is promoted. */
#define BACKUP_RECORD "/var/cache/conclave-backup/last"

enum { CLIENT_PORT = 2379, PEER_PORT = 2380 };
enum { INVITED_MEMBERS = 2 }; /* for a cluster of three */

/* ---- the present state ---- */

static int load_settings(struct managed *m)
{
    admin_settings_fini(&m->settings);
    m->has_config = admin_config_exists();
    return m->has_config ? admin_settings_load(NULL, &m->settings) : 0;
}

int managed_open(struct managed *m, const struct ctl_args *args)
{
    const struct admin_settings *s = &m->settings;
    struct trust_error e;

    m->timeout_ms = cluster_timeout_ms(args);
    if (load_settings(m) < 0)
        return -1;
    m->trust_dir = xstrdup(admin_trust_dir(s));
    m->data_dir =
        xstrdup(m->has_config ? admin_setting(s, "data-dir") : admin_path(ADMIN_STATE_DIR));
    m->wal_dir = xstrdup(admin_setting(s, "wal-dir"));
    m->is_enrolled = trust_host_read(m->trust_dir, &m->host, &e) == 0;
    if (!m->is_enrolled && e.code != TRUST_NOT_FOUND && e.code != TRUST_INVALID)
        return admin_fail("%s", e.text);
    return 0;
}

int managed_check_revoked(const struct managed *m)
{
    CLEANUP(freep) char *revoked = NULL;
    struct trust_error e;

    if (m->is_enrolled && (revoked = trust_read_revoked(m->trust_dir, &e)) == NULL)
        return admin_fail("%s", e.text);
    return 0;
}

void managed_fini(struct managed *m)
{
    admin_settings_fini(&m->settings);
    free(m->trust_dir);
    free(m->data_dir);
    free(m->wal_dir);
}

int managed_refuse_other_config(const struct managed *m)
{
    if (!m->has_config || m->settings.is_managed)
        return 0;
    if (*admin_setting(&m->settings, "cluster-members") == '\0' &&
        !admin_setting_is_given(&m->settings, "initial-cluster") &&
        strcmp(admin_setting(&m->settings, "proxy"), "off") == 0 &&
        !datadir_has_data(m->data_dir, m->wal_dir))
        return admin_fail(
            "%s already configures this host, but names no cluster, and %s has no data. Move the file "
            "aside, run this command again, and add your settings to the new file",
            admin_path(ADMIN_CONFIG), m->data_dir);
    return admin_fail("%s already configures this host, without managed certificates. To keep that "
                      "cluster, see conclave secure --help. To take this host out of it, run "
                      "`conclave leave`",
                      admin_path(ADMIN_CONFIG));
}

/* ---- the plan ---- */

/* Leaving deletes the CA key, which a host that does not join may have the last copy of. */
static int plan_data_dir(struct managed *m, const char *dir, bool joins)
{
    if (*dir == '\0' || strcmp(dir, m->data_dir) == 0)
        return 0;
    if (!admin_unit_can_name(dir))
        return admin_fail_usage("--data-dir must be an absolute path without \", \\ and %%");
    if (m->has_config && datadir_has_data(m->data_dir, m->wal_dir))
        return admin_fail(
            "this host's data is in %s, so --data-dir cannot name another directory%s", m->data_dir,
            joins ? ". To set that data aside and join as a new host, run `conclave leave` first"
                  : "");
    free(m->data_dir);
    m->data_dir = xstrdup(dir);
    return member_data_check_dir(dir);
}

static const char *first_text(const char *a, const char *b, const char *c)
{
    return *a != '\0' ? a : *b != '\0' ? b : c;
}

/* A removed host cannot be renumbered. A name may only fail to resolve for the moment. */
static bool has_lost_address(const struct managed *m)
{
    const char *address = m->host.address;

    return m->host.is_removed && trust_is_ip(address) && !address_is_own(address) &&
           !host_can_bind(address);
}

int managed_plan(struct managed *m, const struct ctl_args *args, const struct trust_token *token)
{
    const struct admin_settings *s = &m->settings;
    const char *name =
        first_text(ctl_args_string(args, "name"), m->host.name,
                   admin_setting_is_given(s, "name") ? admin_setting(s, "name") : "");
    const char *address = first_text(ctl_args_string(args, "address"), m->host.address,
                                     admin_setting(s, "cluster-address"));
    char host_name[HOST_TEXT_BYTES] = "", chosen[HOST_TEXT_BYTES];
    CLEANUP(freep) char *why = NULL;

    if (*name == '\0' && gethostname(host_name, sizeof(host_name) - 1) == 0)
        name = host_name;
    if (!trust_is_name(name) || strchr(name, '@') != NULL)
        return admin_fail_usage("\"%s\" cannot name a host; give --name with up to 64 letters, "
                                "digits, '.', '_' and '-'",
                                name);
    snprintf(m->self.name, sizeof(m->self.name), "%s", name);
    if (token != NULL && token->role == TRUST_PROXY) {
        if (ctl_args_given(args, "address") || ctl_args_given(args, "data-dir"))
            return admin_fail_usage("a proxy has neither --address nor --data-dir");
        return 0;
    }
    if (!ctl_args_given(args, "address") && has_lost_address(m)) {
        admin_warn("%s no longer has its former address %s", m->host.name, address);
        address = "";
    }
    if (*address == '\0' && address_choose(token, chosen) < 0)
        return -1;
    if (host_set(&m->self, name, *address != '\0' ? address : chosen, &why) < 0)
        return admin_fail_usage("%s", why);
    if (address_check(&m->self) < 0)
        return m->host.is_removed && !ctl_args_given(args, "address")
                   ? admin_fail(
                         "if this host has another address or name now, give it with --address")
                   : -1;
    return plan_data_dir(m, ctl_args_string(args, "data-dir"), token != NULL);
}

int managed_check_ports(const struct managed *m, enum trust_role role, unsigned int trust_port)
{
    const char *address = m->self.address;

    /* An existing file may have moved the proxy. */
    if (!m->has_config && !admin_unit_is_running(UNIT_PROXY) &&
        address_check_port("127.0.0.1", CLIENT_PORT, "the local proxy") < 0)
        return -1;
    if (role == TRUST_MEMBER && !admin_unit_is_running(UNIT_TRUST) &&
        address_check_port(address, trust_port, UNIT_TRUST) < 0)
        return -1;
    if (role == TRUST_PROXY)
        return 0;
    return managed_check_member_ports(m, m->is_enrolled ? m->host.client_port : CLIENT_PORT,
                                      m->is_enrolled ? m->host.peer_port : PEER_PORT);
}

int managed_check_member_ports(const struct managed *m, unsigned int client_port,
                               unsigned int peer_port)
{
    if (admin_unit_is_running(UNIT_MEMBER))
        return 0;
    if (address_check_port(m->self.address, client_port, "the member") < 0)
        return -1;
    return address_check_port(m->self.address, peer_port, "the member");
}

/* ---- the file ---- */

static const char template[] =
    "# Written by conclave init or conclave join. Every flag of conclave --help may be added as a key.\n"
    "name: NAME\n"
    "cluster:\n"
    "  name: NAME\n"
    "  role: ROLE\n"
    "  address: ADDRESS\n"
    "  # Only where to ask: the cluster itself knows its members.\n"
    "  members: {}\n"
    "  # The certificates, which conclave-trust.service renews.\n"
    "  trust-dir: DIR\n"
    "initial-cluster-state: new\n" CONFIG_DEFAULTS
    "# A standby, if there is one, replaces a member that has been lost for this long.\n"
    "replace-after: 30m\n";

/* While members exchange addresses, two may have the same one, which the file must list only once. */
static char *members_text(const struct managed *m)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct pairs members = known_members_read(&pool, m->trust_dir), by_address = {0};
    struct buf b = BUF_INIT;

    FOR_EACH(member, members.items, members.count)
        if (pairs_find(&by_address, member->value) == NULL ||
            strcmp(member->key, m->host.name) == 0)
            pairs_put(&pool, &by_address, member->value, member->key);
    buf_append_u8(&b, '{');
    FOR_EACH(entry, by_address.items, by_address.count) {
        CLEANUP(freep) char *key = yaml_quote(entry->value);
        CLEANUP(freep) char *value = yaml_quote(entry->key);

        buf_appendf(&b, "%s%s: %s", b.len > 1 ? ", " : "", key, value);
    }
    buf_append(&b, "}", 2);
    return (char *)b.data;
}

static int set_port(char **text, const char *key, unsigned int port, unsigned int usual)
{
    CLEANUP(freep) char *number = port != usual ? xasprintf("%u", port) : NULL;

    return yaml_edit(text, key, number);
}

/* A proxy that finds another list at its start forgets which cluster it serves, so the list stays
 * as long as one of its addresses is a member's. */
static bool lists_a_member(const struct managed *m)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct pairs members = known_members_read(&pool, m->trust_dir);
    CLEANUP(freep) struct hosts *listed = xcalloc(1, sizeof(*listed));
    CLEANUP(freep) char *why = NULL;

    (void)hosts_add(listed, admin_setting(&m->settings, "cluster-members"), &why);
    FOR_EACH(member, members.items, members.count) {
        for (size_t i = 0; i < listed->count; i++)
            if (host_same_address(listed->list[i].address, member->value))
                return true;
    }
    return false;
}

static int edit_config(const struct managed *m, char **text, bool may_bootstrap)
{
    const struct trust_host *h = &m->host;
    CLEANUP(freep) char *members = members_text(m);
    const char *data_dir =
        m->has_config ? admin_setting(&m->settings, "data-dir") : admin_path(ADMIN_STATE_DIR);

    if (yaml_set(text, "name", h->name) < 0 || yaml_set(text, "cluster.name", h->cluster) < 0 ||
        yaml_set(text, "cluster.role", trust_role_name(h->role)) < 0 ||
        yaml_set(text, "cluster.address", h->address) < 0 ||
        yaml_set(text, "cluster.trust-dir", m->trust_dir) < 0 ||
        set_port(text, "cluster.client-port", h->client_port, CLIENT_PORT) < 0 ||
        set_port(text, "cluster.peer-port", h->peer_port, PEER_PORT) < 0 ||
        yaml_set(text, "initial-cluster-state", may_bootstrap ? "new" : "existing") < 0 ||
        yaml_set(text, "force-new-cluster", "") < 0 ||
        (m->auth_token != NULL && yaml_set(text, "auth-token", m->auth_token) < 0) ||
        (!lists_a_member(m) && yaml_edit(text, "cluster.members", members) < 0))
        return -1;
    if (strcmp(data_dir, m->data_dir) == 0)
        return 0;
    return admin_allow_data_dir(m->data_dir) < 0 ? -1 : yaml_set(text, "data-dir", m->data_dir);
}

/* The unit creates only its state directory, and another one may have gone with its disk. */
static int make_data_dirs(const struct managed *m)
{
    const char *const dirs[] = {m->data_dir, m->wal_dir};

    for (size_t i = 0; i < ARRAY_LEN(dirs) && trust_role_serves(m->host.role); i++)
        if (*dirs[i] != '\0' && strcmp(dirs[i], admin_path(ADMIN_STATE_DIR)) != 0 &&
            admin_make_dir(dirs[i], 0700) < 0)
            return -1;
    return 0;
}

static int configure(struct managed *m, bool may_bootstrap, bool makes_dirs)
{
    CLEANUP(freep) char *text = m->has_config ? NULL : xstrdup(template);
    struct trust_error e;

    /* A new cluster must not upload to the location of one that was deleted by hand. */
    if (trust_host_read(m->trust_dir, &m->host, &e) < 0 ||
        (!m->has_config && trust_file_remove(m->trust_dir, OFFSITE_SETTINGS_FILE, &e) < 0))
        return admin_fail("%s", e.text);
    m->is_enrolled = true;
    if (makes_dirs && make_data_dirs(m) < 0)
        return -1;
    if ((m->has_config && admin_config_read(&text) < 0) || edit_config(m, &text, may_bootstrap) < 0)
        return -1;
    /* The file of a member that has yet to bootstrap is only a step towards the final one. */
    if (admin_config_replace(
            text, strcmp(admin_setting(&m->settings, "initial-cluster-state"), "new") != 0) < 0)
        return -1;
    return load_settings(m);
}

int managed_configure(struct managed *m, bool may_bootstrap)
{
    return configure(m, may_bootstrap, true);
}

int managed_reconfigure(struct managed *m)
{
    return configure(m, false, false);
}

/* ---- the units ---- */

int managed_fail_with_log(const char *unit, const char *what)
{
    const char *argv[] = {"journalctl", "--no-pager", "--quiet", "--output=cat",
                          "--lines=8",  "--unit",     unit,      NULL};

    admin_fail("%s %s. Its last log lines:", unit, what);
    (void)admin_run(&(struct admin_run){.argv = argv});
    return -1;
}

int managed_start(const char *unit, bool restart, uint64_t timeout_ms)
{
    /* The units have no start timeout of their own. */
    CLEANUP(freep) char *seconds = xasprintf("%llu", (unsigned long long)timeout_ms / 1000 + 1);
    const char *argv[] = {
        "timeout", "--foreground", seconds, "systemctl", restart ? "restart" : "start", unit, NULL};
    CLEANUP(freep) char *state = admin_unit_property(unit, "UnitFileState");
    CLEANUP(buf_fini) struct buf err = BUF_INIT;

    if (strcmp(state, "enabled") != 0 && admin_systemctl("enable", unit) < 0)
        return -1;
    admin_changed(restart || !admin_unit_is_running(unit));
    admin_unit_reset_failed(unit);
    if (admin_run(&(struct admin_run){.argv = argv, .err = &err}) != 0)
        return managed_fail_with_log(unit, "did not start");
    return 0;
}

int managed_wait_alone(const struct managed *m, bool may_grow)
{
    struct cluster_wait w = cluster_wait_begin(m->timeout_ms);

    for (;;) {
        CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
        struct etcd_members list;
        struct trust_error e = {.text = "it still has other members"};

        if (cluster_try_member_list(admin_socket(&m->settings), true, &pool, &list, &e) == 0 &&
            (may_grow || list.count == 1))
            return 0;
        if (!cluster_wait_more(&w, "the member", e.text))
            return managed_fail_with_log(UNIT_MEMBER, "does not serve");
    }
}

int managed_serve(const struct managed *m, bool restart)
{
    const char *url = admin_setting(&m->settings, "cluster-proxy");
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct cluster_wait w = cluster_wait_begin(m->timeout_ms);

    if (!m->settings.has_local_proxy)
        return 0;
    if (managed_start(UNIT_PROXY, restart, m->timeout_ms) < 0)
        return -1;
    while (!probe_get(&m->settings, url, "/readyz", &body)) {
        char *why = (char *)body.data;

        why[strcspn(why, "\n")] = '\0';
        if (!cluster_wait_more(&w, "the local proxy", why))
            return managed_fail_with_log(UNIT_PROXY, "does not serve");
    }
    return 0;
}

int managed_stop_all(void)
{
    const char *argv[] = {"systemctl", "clean", "--what=state", UNIT_PROXY, NULL};
    CLEANUP(buf_fini) struct buf err = BUF_INIT;

    if (admin_unit_is_running(UNIT_SECURE_PATH) &&
        (admin_systemctl("disable", "--quiet", "--now", UNIT_SECURE_PATH) < 0 ||
         admin_systemctl("stop", UNIT_SECURE) < 0))
        return -1;
    if (admin_systemctl("stop", UNIT_PROXY, UNIT_MEMBER, UNIT_TRUST) < 0)
        return -1;
    admin_unit_reset_failed(UNIT_PROXY); /* systemd cleans no failed unit. */
    /* With its state, the proxy is slower to accept another cluster, or keeps to its former one.
     * The systemd of RHEL 8 lacks this verb. */
    if (admin_run(&(struct admin_run){.argv = argv, .err = &err}) != 0)
        tree_remove(admin_path("/var/lib/private/conclave_proxy"));
    return 0;
}

/* The timer comes second, so an interrupted backup is repeated. */
int managed_back_up(const struct managed *m)
{
    const char *argv[] = {"systemctl", "start", UNIT_BACKUP, NULL};
    const char *record = admin_path(BACKUP_RECORD);
    CLEANUP(buf_fini) struct buf err = BUF_INIT;

    if (admin_unit_is_running(UNIT_BACKUP_TIMER))
        return 0;
    if (m->host.role == TRUST_MEMBER) {
        admin_progress("Making the first backup.");
        if (admin_run(&(struct admin_run){.argv = argv, .err = &err}) != 0)
            admin_warn("the first backup failed; the journal of " UNIT_BACKUP " has the reason.");
    } else if (unlink(record) < 0 && errno != ENOENT) {
        return admin_fail_path(record, -errno);
    }
    return admin_systemctl("enable", "--now", UNIT_BACKUP_TIMER);
}

void managed_describe(const struct managed *m, json_t *result)
{
    json_object_set_new(result, "cluster", json_string(m->host.cluster));
    json_object_set_new(result, "name", json_string(m->host.name));
    json_object_set_new(result, "address", json_string(m->host.address));
}

int managed_invite(const struct managed *m, json_t *object, const char *summary)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    json_auto_t *result = object;
    const char *members, *proxy;

    members = join_token_invite(m->trust_dir, TRUST_MEMBER, INVITED_MEMBERS, m->timeout_ms, &pool,
                                result);
    if (members == NULL || (proxy = join_token_invite(m->trust_dir, TRUST_PROXY, 1, m->timeout_ms,
                                                      &pool, result)) == NULL)
        return -1;
    managed_describe(m, result);
    return admin_result(
        TAKE(result),
        "%s\n\nTo add a member, run `conclave join` on its host, and paste a token. Each admits one host:\n\n%s\n"
        "To add application hosts, run `conclave join --proxy` on each, and paste this token:\n\n%s\n"
        "The tokens are secret, and expire in 24 hours.",
        summary, members, proxy);
}

int managed_invite_members(const struct managed *m, json_t *object, const char *summary)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    json_auto_t *result = object;
    const char *members;

    if (admin_wants_json())
        return managed_invite(m, TAKE(result), summary);
    members = join_token_invite(m->trust_dir, TRUST_MEMBER, INVITED_MEMBERS, m->timeout_ms, &pool,
                                result);
    if (members == NULL)
        return -1;
    return admin_result(
        TAKE(result),
        "%s\nNext, run `conclave join` on each other member, and paste one of these secret tokens, which expire in 24 hours:\n%.*s",
        summary, (int)strlen(members) - 1, members);
}

/* ---- the keys ---- */

int managed_check_authority(const struct managed *m)
{
    if (m->host.has_authority && !m->host.is_removed)
        return 0;
    return admin_fail(
        "this host has no CA key, because it is not a member or was removed. Run this "
        "command on a member; for a restore with a new CA, run `conclave leave --force` "
        "here first");
}

/* The member is a second cluster by now, so it must not start at the next boot either. */
int managed_give_way(struct managed *m)
{
    m->host.is_removed = true;
    admin_fail("%s was removed from the cluster, which continues on another host", m->host.name);
    if (admin_systemctl("disable", "--quiet", "--now", UNIT_MEMBER) < 0)
        return -1;
    return admin_fail(
        "Its member is now stopped. To make it a member of that cluster, get a token there and run `conclave join` here");
}

int managed_take_over(struct managed *m, const char *expel, json_t *result)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    json_auto_t *request = NULL, *response = NULL;
    struct texts expelled = {0}, removed;
    CLEANUP(url_list_fini) struct url_list names = {0};
    struct cluster_wait w;
    struct trust_error e;

    url_list_split(bytes_str(expel), &names);
    FOR_EACH(name, names.items, names.count)
        texts_add(&pool, &expelled, *name);
    request = take_over_encode(&expelled);
    if (managed_start(UNIT_TRUST, false, m->timeout_ms) < 0)
        return -1;
    w = cluster_wait_begin(m->timeout_ms);
    while (trust_request(m->trust_dir, "take-over", request, CLUSTER_CALL_MS, &response, &e) < 0) {
        struct trust_error ignored;
        struct trust_host now;

        /* A trustd that has learned of its removal only says that it is no member. */
        if (e.code == TRUST_REMOVED ||
            (trust_host_read(m->trust_dir, &now, &ignored) == 0 && now.is_removed))
            return managed_give_way(m);
        if (!cluster_retry(&w, "the cluster", &e))
            return -1;
    }
    removed = take_over_decode(&pool, response);
    json_object_set_new(result, "removed", texts_encode(&removed));
    return 0;
}

char *managed_staging_dir(const struct managed *m)
{
    return xasprintf("%s.new", m->trust_dir);
}

int managed_forget(const struct managed *m)
{
    CLEANUP(freep) char *staging = managed_staging_dir(m);
    struct trust_error e;

    tree_remove(staging);
    return trust_forget(m->trust_dir, &e) < 0 ? admin_fail("%s", e.text) : 0;
}
