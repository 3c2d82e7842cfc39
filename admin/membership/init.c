/*
 * `conclave init`: the CA, the first member, its logins, its proxy and its backups. The configuration
 * lets the member bootstrap only until it has done so, so a lost disk never becomes a new, empty cluster.
 */
#include "admin/membership/init.h"

#include <string.h>
#include "admin/cli/admin.h"
#include "admin/cluster/cluster.h"
#include "admin/cli/duration.h"
#include "admin/host/member_data.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/json/trustd_messages.h"
#include "admin/membership/host_check.h"
#include "lib/datadir/layout.h"
#include "lib/trust/call.h"
#include "lib/util/cluster/advice.h"
#include "lib/util/xmalloc.h"

enum { PASSWORD_DIGITS = 64 };

static int read_lifetime(const struct ctl_args *args, int64_t *ret_s)
{
    *ret_s = 0;
    if (!ctl_args_given(args, "cert-lifetime"))
        return 0;
    if (admin_parse_seconds(ctl_args_string(args, "cert-lifetime"), ret_s) < 0 ||
        *ret_s < TRUST_LIFETIME_S_MIN || *ret_s > TRUST_LIFETIME_S_MAX)
        return admin_fail_usage("--cert-lifetime must be a duration from 30s to 3650d");
    return 0;
}

int init_plan(struct managed *m, const struct ctl_args *args)
{
    const char *cluster = ctl_args_string(args, "cluster-name");
    const struct trust_host *h = &m->host;
    int64_t lifetime_s;

    if (*cluster != '\0' && !trust_is_name(cluster))
        return admin_fail_usage("--cluster-name must have " TRUST_NAME_RULE);
    if (read_lifetime(args, &lifetime_s) < 0 || managed_plan(m, args, NULL) < 0)
        return -1;
    if (m->is_enrolled &&
        (!h->has_authority || h->is_removed || strcmp(h->name, m->self.name) != 0 ||
         !host_same_address(h->address, m->self.address) ||
         (*cluster != '\0' && strcmp(h->cluster, cluster) != 0)))
        return admin_fail("this host %s the %s %s%s%s of the cluster %s. To start over, run "
                          "`conclave leave` first",
                          h->is_removed ? "was" : "is already", trust_role_name(h->role), h->name,
                          *h->address != '\0' ? " at " : "", h->address, h->cluster);
    return managed_check_ports(m, TRUST_MEMBER, m->is_enrolled ? h->trust_port : TRUST_PORT);
}

int init_create_ca(struct managed *m, const struct ctl_args *args)
{
    const char *cluster = ctl_args_string(args, "cluster-name");
    struct trust_create_args create = {.cluster = *cluster != '\0' ? cluster : "conclave",
                                       .name = m->self.name,
                                       .address = m->self.address};
    struct trust_error e;

    if (m->is_enrolled)
        return 0;
    if (read_lifetime(args, &create.lifetime_s) < 0)
        return -1;
    admin_progress("Creating the CA, and a certificate for %s at %s.", create.name, create.address);
    return trust_create(m->trust_dir, &create, &e) < 0 ? admin_fail("%s", e.text) : 0;
}

static bool has_bootstrapped(const struct managed *m)
{
    return strcmp(admin_setting(&m->settings, "initial-cluster-state"), "existing") == 0;
}

/* The host has to be new, or one on which init has run before. */
static int check_history(const struct managed *m)
{
    CLEANUP(freep) char *own = xasprintf("%s=%s", m->self.name, m->self.address);
    CLEANUP(freep) char *advice = advice_set_aside(m->data_dir, m->wal_dir);
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct pairs members = known_members_read(&pool, m->trust_dir);
    bool has_data = datadir_has_data(m->data_dir, m->wal_dir);

    if (m->has_config && !m->is_enrolled)
        return admin_fail(
            "this host has the configuration of a cluster, but no keys in %s. To start "
            "over, run `conclave leave` first",
            m->trust_dir);
    if (m->has_config ? strcmp(admin_setting(&m->settings, "cluster-members"), own) != 0
                      : members.count > 1)
        return admin_fail(
            "this host has joined the cluster %s. To start over, run `conclave leave` "
            "first",
            m->host.cluster);
    if (!m->has_config && has_data)
        return admin_fail("%s holds the data of an earlier member; move it aside with `%s`",
                          m->data_dir, advice);
    if (has_bootstrapped(m) && !has_data)
        return admin_fail("this host has created a cluster, but its data in %s is gone. If other "
                          "members remain, see --replace in conclave join --help; otherwise see "
                          "conclave restore --help",
                          m->data_dir);
    return 0;
}

/* Takes `request`. What exists already is the work of an interrupted attempt. `ret` may be NULL. */
static int ask_member(const struct managed *m, const char *path, json_t *request, json_t **ret)
{
    struct cluster_wait w = cluster_wait_begin(m->timeout_ms);
    json_auto_t *owned = request;
    struct trust_error e;

    while (trust_call_member(admin_socket(&m->settings), path, owned, CLUSTER_CALL_MS, ret, &e) <
               0 &&
           strstr(e.text, "already exists") == NULL)
        if (!cluster_retry(&w, "the member", &e))
            return -1;
    return 0;
}

/* Nobody learns root's password. A user without one could never be given one. */
static int enable_logins(const struct managed *m)
{
    char password[PASSWORD_DIGITS + 1];

    admin_progress("Enabling logins.");
    pki_random_hex(password, sizeof(password));
    if (ask_member(m, "/v3/auth/user/add", etcd_login_encode("root", password), NULL) < 0 ||
        ask_member(m, "/v3/auth/role/add", etcd_role_add_encode("root"), NULL) < 0 ||
        ask_member(m, "/v3/auth/user/grant", etcd_role_grant_encode("root", "root"), NULL) < 0)
        return -1;
    return ask_member(m, "/v3/auth/enable", json_object(), NULL);
}

/* Logins are a part of the bootstrap, so they are never switched on in a cluster that has served. No
 * client gets in before them: the member requires a certificate, and neither the proxy nor trustd runs. */
static int bootstrap(struct managed *m, bool needs_logins)
{
    if (managed_configure(m, true) < 0)
        return -1;
    admin_progress("Starting the first member.");
    if (managed_start(UNIT_MEMBER, false, m->timeout_ms) < 0 || managed_wait_alone(m, false) < 0 ||
        (needs_logins && enable_logins(m) < 0))
        return -1;
    return managed_configure(m, false);
}

static int report(const struct managed *m, bool is_repeated)
{
    json_auto_t *status = NULL;
    CLEANUP(freep) char *summary = NULL;
    json_t *result;
    bool has_logins;

    if (ask_member(m, "/v3/auth/status", json_object(), &status) < 0)
        return -1;
    has_logins = etcd_auth_is_enabled(status);
    result = json_pack("{sb}", "auth", has_logins);
    summary = xasprintf(
        "The cluster %s runs, with the member %s at %s. Applications on this host use %s.\n%s",
        m->host.cluster, m->host.name, m->host.address,
        admin_setting(&m->settings, "cluster-proxy"),
        has_logins
            ? "They need a login (docs/security.md#users-and-roles). Root on a member's host needs none for conclavectl."
            : "Logins are off, so every program on a joined host can read and write all keys.");
    if (!is_repeated)
        return managed_invite(m, result, summary);
    managed_describe(m, result);
    return admin_result(result, "%s\nTo add a host, get a token with `conclave token create`.",
                        summary);
}

static int run(const struct ctl_args *args)
{
    CLEANUP(managed_fini) struct managed m = {0};
    bool is_repeated;

    if (managed_open(&m, args) < 0 || managed_refuse_other_config(&m) < 0 ||
        init_plan(&m, args) < 0 || check_history(&m) < 0 || host_check(&m, TRUST_MEMBER) < 0 ||
        init_create_ca(&m, args) < 0)
        return -1;
    /* Starting the timer is the last step before the tokens, so no two runs make them. */
    is_repeated = has_bootstrapped(&m) && admin_unit_is_running(UNIT_BACKUP_TIMER);
    if (has_bootstrapped(&m) ? managed_start(UNIT_MEMBER, false, m.timeout_ms) < 0
                             : bootstrap(&m, !ctl_args_bool(args, "no-auth")) < 0)
        return -1;
    if (managed_start(UNIT_TRUST, false, m.timeout_ms) < 0 || managed_serve(&m, false) < 0 ||
        managed_back_up(&m) < 0)
        return -1;
    return report(&m, is_repeated);
}

static const struct ctl_flag flags[] = {
    INIT_FLAGS,
    {.name = "no-auth",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "create the cluster without logins, open to every program on a joined host"},
    ADMIN_FLAG_TIMEOUT("2m"),
    {0},
};

const struct admin_command admin_init = {
    .cli =
        {.use = "init",
         .summary = "Create a cluster with this host as its first member",
         .description =
             "Creates a CA, starts the member, enables logins, starts the local proxy and daily "
             "backups,\nand prints the tokens with which other hosts join. Running it again "
             "resumes it. Once it is\ncomplete, that neither makes tokens nor switches logins on "
             "or off.",
         .flags = flags},
    .run = run,
    .changes_host = true,
};
