/*
 * `conclave init`: the CA, the first member, its proxy and its backups. The configuration lets the
 * member bootstrap only until it has done so, so a lost disk never becomes a new, empty cluster.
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
#include "lib/util/cluster/advice.h"
#include "lib/util/xmalloc.h"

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

static int bootstrap(struct managed *m)
{
    if (managed_configure(m, true) < 0)
        return -1;
    admin_progress("Starting the first member.");
    if (managed_start(UNIT_MEMBER, false, m->timeout_ms) < 0 || managed_wait_alone(m, false) < 0)
        return -1;
    return managed_configure(m, false);
}

static int run(const struct ctl_args *args)
{
    CLEANUP(managed_fini) struct managed m = {0};
    CLEANUP(freep) char *summary = NULL;

    if (managed_open(&m, args) < 0 || managed_refuse_other_config(&m) < 0 ||
        init_plan(&m, args) < 0 || check_history(&m) < 0 || host_check(&m, TRUST_MEMBER) < 0 ||
        init_create_ca(&m, args) < 0)
        return -1;
    if (has_bootstrapped(&m) ? managed_start(UNIT_MEMBER, false, m.timeout_ms) < 0
                             : bootstrap(&m) < 0)
        return -1;
    if (managed_start(UNIT_TRUST, false, m.timeout_ms) < 0 || managed_serve(&m, false) < 0 ||
        managed_back_up(&m) < 0)
        return -1;
    summary = xasprintf(
        "The cluster %s runs, with the member %s at %s. Applications on this host use "
        "%s.\nUntil users are enabled, every program on a joined host can read and "
        "write all keys.",
        m.host.cluster, m.host.name, m.host.address, admin_setting(&m.settings, "cluster-proxy"));
    return managed_invite(&m, json_object(), summary);
}

static const struct ctl_flag flags[] = {INIT_FLAGS, ADMIN_FLAG_TIMEOUT("2m"), {0}};

const struct admin_command admin_init = {
    .cli = {.use = "init",
            .summary = "Create a cluster with this host as its first member",
            .description =
                "Creates a CA, starts the member, the local proxy and daily backups, and "
                "prints the lines\nwith which other hosts join. Running it again resumes "
                "it, and prints new tokens.",
            .flags = flags},
    .run = run,
    .changes_host = true,
};
