/*
 * `conclave renumber`: gives this host another address, and tells it those of the members
 * (lib/trust/renumber.h). Everything is checked before the first change. A member's command does not
 * wait for hosts on which it has yet to run, since its trustd finishes the change.
 */
#include "lib/trust/renumber.h"

#include <stdlib.h>
#include "admin/cli/admin.h"
#include "admin/cli/output.h"
#include "admin/cluster/cluster.h"
#include "admin/host/address.h"
#include "admin/cluster/placement.h"
#include "admin/json/trustd_messages.h"
#include "admin/host/system.h"
#include "admin/host/yaml_edit.h"
#include "admin/membership/managed.h"
#include "admin/membership/quorum.h"
#include "lib/trust/files.h"
#include "lib/trust/presence.h"
#include "lib/util/text/text.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

/* A member counts a silent connection for five seconds. */
enum { LINGER_MS = 10000 };

struct renumber {
    struct managed m; /* m.self has the new address. */
    struct arena pool;
    struct pairs plan;    /* The names and new addresses from the command line. */
    json_t *encoded_plan; /* The same for lib/trust. */
    struct trust_meeting meeting;
    struct pairs places; /* The names and addresses that the meeting has found. */
    struct pairs urls;   /* The settings whose URLs change, with their new values. */
    bool is_copy;        /* The user has said that it takes the original's place. */
};

static void renumber_fini(struct renumber *r)
{
    managed_fini(&r->m);
    arena_fini(&r->pool);
    json_decref(r->encoded_plan);
    trust_meeting_fini(&r->meeting);
}

/* A member that a standby has replaced in its absence is a standby, which still has the CA key. */
static bool moves_as_member(const struct renumber *r)
{
    return r->m.host.has_authority && !r->meeting.is_dismissed;
}

static bool serves(const struct managed *m)
{
    return trust_role_serves(m->host.role);
}

/* ---- checks ---- */

static int check_host(const struct managed *m)
{
    if (!m->is_enrolled || !m->settings.is_managed)
        return admin_fail("this command is for a host with managed certificates and a "
                          "configuration; other members need their peer URLs changed by hand");
    if (m->host.is_removed)
        return admin_fail("%s was removed from the cluster, and has to join again", m->host.name);
    if (!m->host.is_secured)
        return admin_fail("the cluster is being secured; let that finish first");
    return 0;
}

static const char *address_or(const struct pairs *places, const char *name, const char *otherwise)
{
    const char *address = pairs_find(places, name);

    return address != NULL && *address != '\0' ? address : otherwise;
}

/* Whether the plan gives this member another address than the known one. */
static bool is_planned_elsewhere(const struct renumber *r, const struct pair *member)
{
    const char *planned = pairs_find(&r->plan, member->key);

    return planned != NULL && !host_same_address(planned, member->value);
}

static int read_plan(struct renumber *r, const struct ctl_args *args)
{
    struct managed *m = &r->m;
    CLEANUP(freep) struct hosts *hosts = xcalloc(1, sizeof(*hosts));
    CLEANUP(freep) char *why = NULL;

    for (size_t i = 0; i < args->argc; i++) {
        const char *word = args->argv[i];
        CLEANUP(freep) char *pair =
            strchr(word, '=') != NULL ? xstrdup(word) : xasprintf("%s=%s", m->host.name, word);

        if (hosts_add(hosts, pair, &why) < 0)
            return admin_fail_usage("%s", why);
    }
    if ((why = hosts_find_mistake(hosts)) != NULL)
        return admin_fail_usage("%s", why);
    for (size_t i = 0; i < hosts->count; i++) {
        if (!trust_is_address(hosts->list[i].address))
            return admin_fail_usage("\"%s\" is neither an IP address nor a DNS name",
                                    hosts->list[i].address);
        pairs_put(&r->pool, &r->plan, hosts->list[i].name, hosts->list[i].address);
    }
    r->encoded_plan = pairs_encode(&r->plan);
    if (hosts->count == 0 && !ctl_args_bool(args, "original-is-gone"))
        return admin_fail_usage("give this host's new address, or NAME=ADDRESS for each host that "
                                "has a new one");
    if (!serves(m) && pairs_find(&r->plan, m->host.name) != NULL)
        return admin_fail_usage("%s is a proxy, which has no address in the cluster; give "
                                "NAME=ADDRESS for the members",
                                m->host.name);
    snprintf(m->self.name, sizeof(m->self.name), "%s", m->host.name);
    snprintf(m->self.address, sizeof(m->self.address), "%s",
             address_or(&r->plan, m->host.name, m->host.address));
    return 0;
}

static int check_placement(struct renumber *r, bool original_is_gone)
{
    CLEANUP(placement_fini) struct placement s = placement_find(&r->m.settings);

    r->is_copy = s.kind == TRUST_COPIED || s.kind == TRUST_UNSURE;
    if (s.original_responds || (r->is_copy && !original_is_gone))
        return placement_fail(&s);
    return serves(&r->m) ? address_check(&r->m.self) : 0;
}

/* `join` refuses a host without its address until the removal is on record, and trustd, which
 * would record it in the same way, may be stopped. */
static void note_removal(const struct managed *m, const struct trust_error *e)
{
    if (e->code == TRUST_REMOVED)
        trust_announce(m->trust_dir, "displaced");
}

/* The others may know that this host was removed, or that another machine has taken its place. */
static int prepare_member(struct renumber *r)
{
    const struct managed *m = &r->m;
    const char *registered;
    struct trust_error e;

    if (trust_meet(m->trust_dir, r->encoded_plan, false, &r->meeting, &e) < 0) {
        note_removal(m, &e);
        return admin_fail("%s", e.text);
    }
    r->places = decode_pairs(&r->pool, r->meeting.places);
    FOR_EACH(planned, r->plan.items, r->plan.count)
        if (!r->meeting.is_dismissed && address_or(&r->places, planned->key, NULL) == NULL)
            return admin_fail("the cluster has no member or standby named %s", planned->key);
    if (r->meeting.is_dismissed)
        return 0;
    registered = address_or(&r->places, m->host.name, "");
    if (strcmp(registered, m->host.address) != 0 && strcmp(registered, m->self.address) != 0 &&
        !address_is_own(registered) && trust_clone_responds(m->trust_dir, registered))
        return admin_fail("%s is running at %s, so this machine is a copy; see "
                          "conclave reset --help",
                          m->host.name, registered);
    if (trust_check_place(r->meeting.places, m->host.name, m->self.address, r->encoded_plan, &e) <
        0)
        return admin_fail("%s", e.text);
    return 0;
}

/* Only the way from this machine to the original may be closed. A connection may be that of the local
 * member, which a copy does not run. */
static int check_original(const struct renumber *r)
{
    const struct managed *m = &r->m;
    struct cluster_wait w = cluster_wait_begin(MIN(m->timeout_ms, (uint64_t)LINGER_MS));
    const char *registered = address_or(&r->places, m->host.name, m->host.address);

    if (!serves(m) || (!r->is_copy && address_is_own(registered)))
        return 0;
    for (;;) {
        CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
        json_auto_t *response =
            trust_ask_for_original(m->trust_dir, r->encoded_plan, r->meeting.unreached);
        struct key_sighting seen = key_sighting_decode(&pool, response);
        CLEANUP(freep) char *why = xasprintf("%s is connected to it", seen.responder);
        bool responds = seen.responds;

        if (response == NULL || (!responds && !r->is_copy && admin_unit_is_running(UNIT_MEMBER)))
            return 0;
        if (responds || !cluster_wait_more(&w, "the original to fall silent", why))
            return admin_fail(
                "%s sees %s running at %s, so this machine is a copy. Shut the "
                "original down first, or see --this-is-a-copy in conclave reset --help",
                seen.responder, m->host.name, seen.address);
    }
}

static bool moves(const struct managed *m)
{
    return strcmp(m->host.address, m->self.address) != 0;
}

static bool moves_other_members(const struct renumber *r)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct pairs members = known_members_read(&pool, r->m.trust_dir);

    FOR_EACH(member, members.items, members.count) {
        if (strcmp(member->key, r->m.host.name) != 0 && is_planned_elsewhere(r, member))
            return true;
    }
    return false;
}

/* Moving several members is an outage anyway, and an interrupted move has to be completed. */
static int check_quorum(const struct renumber *r)
{
    const struct managed *m = &r->m;
    CLEANUP(quorum_fini) struct quorum q = {0};
    bool is_resumed = strcmp(admin_setting(&m->settings, "cluster-address"), m->host.address) != 0;

    if (!serves(m) || moves_other_members(r) || (!moves(m) && (is_resumed || r->urls.count == 0)))
        return 0;
    quorum_survey(&q, m);
    return quorum_check_restart(&q);
}

static int confirm(const struct renumber *r, bool yes)
{
    const struct managed *m = &r->m;
    const char *role = moves_as_member(r) ? "member" : "standby";
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (r->is_copy)
        buf_appendf(&text, "This machine takes the place of %s. Do not start the original again.\n",
                    m->host.name);
    if (r->meeting.is_dismissed)
        buf_appendf(
            &text,
            "%s is no longer a member. It continues as a standby, and its copy of the CA key is set aside.\n",
            m->host.name);
    if (moves(m))
        buf_appendf(&text, "%s moves from %s to %s, and its %s restarts.\n", m->host.name,
                    m->host.address, m->self.address, role);
    else if (r->urls.count > 0)
        buf_appendf(&text, "The %s %s restarts.\n", role, m->host.name);
    FOR_EACH(setting, r->urls.items, r->urls.count)
        buf_appendf(&text, "%s becomes %s.\n", setting->key, setting->value);
    return text.len > 0 ? admin_confirm(yes, "%.*s", (int)text.len - 1, (const char *)text.data)
                        : 0;
}

/* ---- the configuration ---- */

static const char *const url_keys[] = {
    "listen-peer-urls",      "initial-advertise-peer-urls", "listen-client-urls",
    "advertise-client-urls", "listen-client-http-urls",     "listen-metrics-urls",
    "listen-console-urls",
};

/* The hosts in one kind of URL. A listener needs an IP address, even if the member has a name. */
struct move {
    struct url_list from, to;
    bool listens;
};

static void move_fini(struct move *move)
{
    url_list_fini(&move->from);
    url_list_fini(&move->to);
}

static void add_host(const struct move *move, struct url_list *hosts, const char *address)
{
    if (move->listens)
        address_list_listeners(address, hosts);
    else
        url_list_add(hosts, bytes_str(address));
}

static bool has_host(const struct url_list *hosts, const char *host)
{
    for (size_t i = 0; i < hosts->count; i++)
        if (host_same_address(hosts->items[i], host))
            return true;
    return false;
}

/* A name no longer leads to its former IP address, but this host can no longer bind that. */
static bool is_outdated(const struct move *move, const char *host)
{
    return move->to.count > 0 && !has_host(&move->to, host) &&
           (has_host(&move->from, host) ||
            (move->listens && trust_is_ip(host) && !host_can_bind(host)));
}

/* Returns the new value of the key (free()), or NULL if it stays. */
static char *move_urls(const struct managed *m, const char *key)
{
    CLEANUP(move_fini) struct move move = {.listens = starts_with(key, "listen-")};
    CLEANUP(url_list_fini) struct url_list old = {0}, urls = {0};

    add_host(&move, &move.from, m->host.address);
    add_host(&move, &move.from, admin_setting(&m->settings, "cluster-address"));
    add_host(&move, &move.to, m->self.address);
    url_list_split(bytes_str(admin_setting(&m->settings, key)), &old);
    for (size_t i = 0; i < old.count; i++) {
        CLEANUP(url_fini) struct url url = {0};
        CLEANUP(freep) char *why = NULL;

        if (url_parse(bytes_str(old.items[i]), &url, &why) < 0 || *url.port == '\0' ||
            !is_outdated(&move, url.host)) {
            url_list_add(&urls, bytes_str(old.items[i]));
            continue;
        }
        for (size_t k = 0; k < move.to.count; k++) {
            CLEANUP(freep) char *moved =
                host_url(url.scheme, move.to.items[k], strtoull(url.port, NULL, 10));

            url_list_add(&urls, bytes_str(moved));
        }
    }
    return url_list_eq(&old, &urls) ? NULL : url_list_join(&urls);
}

/* The URLs change together with cluster.address, from which a repeated command learns the old one. */
static int edit_file(const struct renumber *r, int (*use)(const char *text))
{
    const struct managed *m = &r->m;
    CLEANUP(freep) char *text = NULL;

    if (admin_config_read(&text) < 0)
        return -1;
    FOR_EACH(setting, r->urls.items, r->urls.count) {
        if (yaml_set(&text, setting->key, setting->value) < 0)
            return -1;
    }
    if (strcmp(admin_setting(&m->settings, "cluster-address"), m->self.address) != 0 &&
        yaml_set(&text, "cluster.address", m->self.address) < 0)
        return -1;
    return use(text);
}

/* A file from `secure` or `adopt` has URLs of its own. */
static int plan_file(struct renumber *r)
{
    if (!serves(&r->m))
        return 0;
    for (size_t i = 0; i < ARRAY_LEN(url_keys); i++) {
        CLEANUP(freep) char *urls = admin_setting_is_given(&r->m.settings, url_keys[i])
                                        ? move_urls(&r->m, url_keys[i])
                                        : NULL;

        if (urls != NULL)
            pairs_put(&r->pool, &r->urls, url_keys[i], urls);
    }
    return edit_file(r, admin_config_check);
}

static bool runs_as_configured(const struct managed *m)
{
    CLEANUP(admin_settings_fini) struct admin_settings started = {0};

    if (!admin_unit_is_running(UNIT_MEMBER) || !admin_settings_at_start(&started))
        return false;
    for (size_t i = 0; i < ARRAY_LEN(url_keys); i++)
        if (strcmp(admin_setting(&started, url_keys[i]),
                   admin_setting(&m->settings, url_keys[i])) != 0)
            return false;
    return strcmp(admin_setting(&started, "cluster-address"), m->self.address) == 0;
}

/* ---- the change ---- */

static int find_members(const struct renumber *r)
{
    struct cluster_wait w = cluster_wait_begin(r->m.timeout_ms);
    struct trust_error e;

    while (trust_find_members(r->m.trust_dir, r->encoded_plan, &e) < 0) {
        note_removal(&r->m, &e);
        if (!cluster_retry(&w, "a member", &e))
            return admin_fail("Check the addresses, and run this command on the members first");
    }
    return 0;
}

static int change_identity(const struct renumber *r)
{
    const struct managed *m = &r->m;
    struct cluster_wait w = cluster_wait_begin(m->timeout_ms);
    struct trust_error e;

    if (trust_machine_record(m->trust_dir, &m->host, serves(m) ? m->self.address : NULL, &e) < 0 ||
        (moves_as_member(r) && trust_renumber_member(m->trust_dir, m->self.address, &e) < 0))
        return admin_fail("%s", e.text);
    while (!moves_as_member(r) && (moves(m) || r->meeting.is_dismissed) &&
           trust_renumber_standby(m->trust_dir, m->self.address, r->encoded_plan, &e) < 0)
        if (!cluster_retry(&w, "the cluster", &e))
            return -1;
    /* A majority has just confirmed that this host is no member. */
    if (r->meeting.is_dismissed && trust_drop_authority(m->trust_dir, &e) < 0)
        return admin_fail("%s", e.text);
    return 0;
}

/* The trust unit starts again after a failure too. */
static int change(struct renumber *r)
{
    struct managed *m = &r->m;
    int result;

    if (admin_systemctl("stop", UNIT_TRUST) < 0)
        return -1;
    result = change_identity(r);
    if (managed_start(UNIT_TRUST, false, m->timeout_ms) < 0 || result < 0 ||
        (serves(m) && edit_file(r, admin_config_write) < 0) || managed_reconfigure(m) < 0)
        return -1;
    /* A member's unit is ready only once there is a quorum. */
    return serves(m) && !runs_as_configured(m)
               ? admin_systemctl("restart", "--no-block", UNIT_MEMBER)
               : 0;
}

static int await_cluster(const struct managed *m)
{
    struct cluster_wait w = cluster_wait_begin(m->timeout_ms);

    while (m->host.has_authority && trust_is_moving(m->trust_dir, &m->host))
        if (!cluster_wait_more(&w, "the member list to change",
                               "this member is not in contact with a leader and a majority yet"))
            return admin_fail(
                "%s keeps its new address, and the member list follows by itself once it reaches the others. "
                "For the cause, see conclave doctor on another member",
                m->host.name);
    if ((serves(m) && managed_start(UNIT_MEMBER, false, m->timeout_ms) < 0) ||
        managed_serve(m, false) < 0)
        return -1;
    trust_announce(m->trust_dir, "settled");
    return 0;
}

static int report(const struct renumber *r, bool is_complete)
{
    const struct managed *m = &r->m;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct pairs members = known_members_read(&pool, m->trust_dir);
    struct pairs unreached = decode_pairs(&pool, r->meeting.unreached);

    if (trust_file_exists(m->trust_dir, TRUST_SPLIT_FILE))
        admin_warn("the cluster is split, and this host stays with the old members; see "
                   "docs/emergencies.md#a-member-belongs-to-another-cluster.");
    FOR_EACH(member, unreached.items, unreached.count)
        admin_warn("%s was not reached: %s", member->key, member->value);
    FOR_EACH(member, members.items, members.count) {
        if (pairs_find(&unreached, member->key) == NULL && is_planned_elsewhere(r, member))
            admin_warn(
                "%s is still at %s, as far as this host knows. A host gets its new address only by a command on it.",
                member->key, member->value);
    }
    return admin_result(
        json_pack("{ss ss sb so}", "name", m->host.name, "address", m->host.address, "complete",
                  is_complete, "members", pairs_encode(&members)),
        "%s%s%s%s", m->host.name, serves(m) ? " has the address " : "", m->host.address,
        is_complete
            ? serves(m) ? ", and reaches the cluster." : " reaches the cluster."
            : ", but does not reach a majority yet. Run this command on the other members, "
              "with NAME=ADDRESS for every member that has moved; the change then completes "
              "by itself.");
}

static int run(const struct ctl_args *args)
{
    CLEANUP(renumber_fini) struct renumber r = {0};
    struct managed *m = &r.m;
    bool yes = ctl_args_bool(args, "yes");
    struct trust_error e;

    if (managed_open(m, args) < 0 || check_host(m) < 0 || managed_check_revoked(m) < 0 ||
        read_plan(&r, args) < 0 ||
        check_placement(&r, ctl_args_bool(args, "original-is-gone")) < 0 ||
        (m->host.has_authority && prepare_member(&r) < 0) ||
        (!moves_as_member(&r) && find_members(&r) < 0) || check_original(&r) < 0)
        return -1;
    if (plan_file(&r) < 0 || check_quorum(&r) < 0 || confirm(&r, yes) < 0 ||
        (!yes && check_original(&r) < 0) || /* The question may have been open for long. */
        change(&r) < 0)
        return -1;
    if (m->host.has_authority && trust_meet(m->trust_dir, r.encoded_plan, true, &r.meeting, &e) < 0)
        return admin_fail("%s", e.text);
    if (m->host.has_authority && !r.meeting.has_majority)
        return report(&r, false);
    return await_cluster(m) < 0 ? -1 : report(&r, true);
}

static const struct ctl_flag flags[] = {
    {.name = "original-is-gone",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "this host has moved to other hardware, and the old machine will not start again"},
    ADMIN_FLAG_TIMEOUT("2m"),
    ADMIN_FLAG_YES,
    {0},
};

const struct admin_command admin_renumber = {
    .cli = {.use = "renumber [ADDRESS] [NAME=ADDRESS ...]",
            .summary = "Change the address of this host, or of all members",
            .description =
                "Run it on a member or standby once that has its new ADDRESS. If most members have "
                "new ones, run it\non every host, members first, with NAME=ADDRESS for each member "
                "and standby. Data, keys and\nthe CA stay. Running it again resumes it.",
            .flags = flags},
    .run = run,
    .args_max = HOSTS_MAX,
    .changes_host = true,
    .runs_on_copy = true,
};
