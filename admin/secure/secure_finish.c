/* See secure.h: the decision to finish, and what each host does when it hears of it. */
#include "admin/secure/secure.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "admin/adopt/record.h"
#include "admin/cluster/cluster.h"
#include "admin/host/member_data.h"
#include "admin/cli/output.h"
#include "admin/cluster/probe.h"
#include "admin/host/system.h"
#include "lib/trust/call.h"
#include "lib/trust/host.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

#define BACKUP_ENVIRONMENT "/etc/conclave/backup.env"

static void add_name(struct buf *names, const char *name)
{
    buf_appendf(names, "%s%s", names->len > 0 ? ", " : "", name);
}

static bool begins_with_https(const struct texts *urls)
{
    return urls->count > 0 && strncmp(urls->items[0], "https://", strlen("https://")) == 0;
}

/* ---- the cluster ---- */

/* A certificate is not enough: the member has to run with it. */
static int check_members(const struct secure_host *h, const struct etcd_members *members)
{
    int r = 0;

    FOR_EACH(member, members->items, members->count) {
        CLEANUP(freep) char *address = secure_member_address(member);
        CLEANUP(freep) char *why = NULL;
        const char *name = member->name;

        if (!secure_host_get(h, address, "/version", &why))
            r = admin_fail("the member %s does not run with a certificate of this cluster (%s)",
                           *name != '\0' ? name : address, why);
    }
    if (r < 0)
        admin_fail(
            "nothing was changed. Run `conclave secure --token-file -` on each such host first, and paste a token");
    return r;
}

/* The name of the enrolled host with this address, or NULL. */
static const char *find_enrolled(const struct holders *hosts, const char *address)
{
    FOR_EACH(host, hosts->items, hosts->count)
        if (host_same_address(host->address, address))
            return host->name;
    return NULL;
}

/* The effective value of cluster.spares has the members too. */
static void list_unenrolled_standbys(const struct secure_host *h, const struct holders *hosts,
                                     struct buf *names)
{
    CLEANUP(freep) char *list = xstrdup(admin_setting(&h->settings, "cluster-spares"));
    char *rest = list, *address;

    while ((address = strsep(&rest, ",")) != NULL) {
        const char *name = strsep(&address, "=");

        if (address != NULL && find_enrolled(hosts, address) == NULL)
            add_name(names, name);
    }
}

/* An address from which requests without a managed certificate have come. */
struct uncertified {
    const char *address;
    long long idle_s;
};

struct uncertified_list {
    struct arena pool;
    struct uncertified *items;
    size_t count;
};

static void uncertified_list_fini(struct uncertified_list *clients)
{
    arena_fini(&clients->pool);
}

static void note_uncertified(struct uncertified_list *clients, struct uncertified client)
{
    FOR_EACH(known, clients->items, clients->count)
        if (strcmp(known->address, client.address) == 0) {
            known->idle_s = MIN(known->idle_s, client.idle_s);
            return;
        }
    *POOL_PUSH(&clients->pool, clients->items, clients->count) = client;
}

/* Keeps the shortest idle time for each address in a member's metrics (lib/server/uncertified.h). */
static void add_uncertified(const char *metrics, struct uncertified_list *clients)
{
    static const char start[] = "\nconclave_uncertified_client_idle_seconds{address=\"";

    for (const char *at = metrics; (at = strstr(at, start)) != NULL; at++) {
        const char *name = at + strlen(start), *end = strstr(name, "\"} ");

        if (end != NULL)
            note_uncertified(
                clients, (struct uncertified){.address = pool_printf(&clients->pool, "%.*s",
                                                                     (int)(end - name), name),
                                              .idle_s = strtoll(end + strlen("\"} "), NULL, 10)});
    }
}

static void list_uncertified(const struct secure_host *h, const struct etcd_members *members,
                             const struct holders *hosts, struct buf *text)
{
    CLEANUP(uncertified_list_fini) struct uncertified_list clients = {0};

    FOR_EACH(member, members->items, members->count) {
        CLEANUP(freep) char *address = secure_member_address(member);
        CLEANUP(freep) char *metrics = NULL;

        if (secure_host_get(h, address, "/metrics", &metrics))
            add_uncertified(metrics, &clients);
        else
            admin_warn("cannot list the clients of a member: %s", metrics);
    }
    if (clients.count > 0)
        buf_appendf(text, "\nRequests without such a certificate have come from:");
    FOR_EACH(client, clients.items, clients.count) {
        const char *name = find_enrolled(hosts, client->address);

        buf_appendf(text, "\n  - %s, last %lld s ago", client->address, client->idle_s);
        /* An application may run there as well, so the address stays in the list. */
        if (name != NULL)
            buf_appendf(text, " (the host %s, where Conclave's own commands count too)", name);
    }
}

static int confirm(const struct secure_host *h, const struct etcd_members *members,
                   const struct holders *hosts, bool yes)
{
    CLEANUP(buf_fini) struct buf enrolled = BUF_INIT;
    CLEANUP(buf_fini) struct buf standbys = BUF_INIT;
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    FOR_EACH(host, hosts->items, hosts->count)
        add_name(&enrolled, host->name);
    list_unenrolled_standbys(h, hosts, &standbys);
    buf_appendf(&text, "These hosts have a certificate: %.*s.\nThe members will cut off:\n",
                (int)enrolled.len, (const char *)enrolled.data);
    if (standbys.len > 0)
        buf_appendf(&text, "  - these hosts of cluster.spares and cluster.members: %.*s\n",
                    (int)standbys.len, (const char *)standbys.data);
    buf_appendf(&text,
                "  - the proxy of every other host\n"
                "  - every client that connects to a member directly, unless it uses https:// "
                "and a certificate of this cluster, and trusts its CA");
    list_uncertified(h, members, hosts, &text);
    buf_appendf(&text, "\nOn each host that has a certificate, every program can use the cluster "
                       "through the local proxy. On an adopted host that required client "
                       "certificates, that proxy stays off.");
    if (access(admin_path(ADOPT_RECORD), F_OK) == 0)
        buf_appendf(&text, "\nThere will be no way back to etcd with `conclave adopt --undo`.");
    return admin_confirm(yes, "%.*s", (int)text.len, (const char *)text.data);
}

static int decide(const struct secure_host *h, bool yes)
{
    CLEANUP(freep) char *why = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct etcd_members members;
    struct overview overview;

    if (cluster_get_overview(h->trust_dir, h->timeout_ms, &pool, &overview) < 0)
        return -1;
    admin_changed(!overview.is_secured);
    if (overview.is_secured)
        return 0;
    members = secure_list_members(&pool, &why);
    if (members.count == 0)
        return admin_fail("cannot read the member list: %s", why);
    if (check_members(h, &members) < 0 || confirm(h, &members, &overview.hosts, yes) < 0 ||
        secure_spread_offsite(h) < 0)
        return -1;
    return cluster_request(h->trust_dir, "finish-securing", NULL, h->timeout_ms, NULL);
}

static bool says_securing(const char *metrics)
{
    return strstr(metrics, "\nconclave_securing 1\n") != NULL;
}

/* A standby is in no member list, but forwards for anybody until it has restarted. */
static void list_open_standbys(const struct secure_host *h, const struct holders *hosts,
                               struct buf *names)
{
    FOR_EACH(host, hosts->items, hosts->count) {
        CLEANUP(freep) char *url = host_url("http", host->address, h->client_port);
        CLEANUP(buf_fini) struct buf body = BUF_INIT;
        CLEANUP(freep) char *metrics = NULL;

        if (strcmp(host->role, "standby") == 0 &&
            (probe_get(&h->settings, url, "/proxy/metrics", &body) ||
             (secure_host_get(h, host->address, "/proxy/metrics", &metrics) &&
              says_securing(metrics))))
            add_name(names, host->name);
    }
}

/* The hosts that have yet to start without cluster.securing, or NULL. Then *ret_members has the
 * members' names as a JSON array. */
static char *list_pending(const struct secure_host *h, const struct holders *hosts,
                          json_t **ret_members)
{
    CLEANUP(buf_fini) struct buf names = BUF_INIT;
    CLEANUP(freep) char *why = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct etcd_members members = secure_list_members(&pool, &why);

    if (members.count == 0)
        return xstrdup("this host's member");
    FOR_EACH(member, members.items, members.count) {
        CLEANUP(freep) char *address = secure_member_address(member);
        CLEANUP(freep) char *metrics = NULL;

        if (!begins_with_https(&member->client_urls) ||
            !secure_host_get(h, address, "/metrics", &metrics) || says_securing(metrics))
            add_name(&names, member->name);
    }
    if (names.len == 0)
        list_open_standbys(h, hosts, &names);
    if (names.len > 0)
        return xstrndup((const char *)names.data, names.len);
    if (admin_unit_is_running(UNIT_SECURE_PATH))
        return xstrdup("this host's units");
    *ret_members = json_array();
    FOR_EACH(member, members.items, members.count)
        json_array_append_new(*ret_members, json_string(member->name));
    return NULL;
}

static int await_members(const struct secure_host *h, json_t **ret_members)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct cluster_wait w = cluster_wait_begin(h->timeout_ms);
    struct overview overview;

    if (cluster_get_overview(h->trust_dir, h->timeout_ms, &pool, &overview) < 0)
        return -1;
    for (;;) {
        CLEANUP(freep) char *pending = list_pending(h, &overview.hosts, ret_members);

        if (pending == NULL)
            return 0;
        if (!cluster_wait_more(&w, "restarts", pending))
            return admin_fail(
                "the hosts keep trying; the journal of conclave-secure.service on each "
                "has the cause of the delay");
    }
}

int secure_finish(const struct secure_host *h, bool yes)
{
    json_auto_t *names = NULL;

    if (h->state == SECURE_OPEN)
        return admin_fail(
            "this host has no certificate yet: begin with `conclave secure` on one member");
    if (h->role == TRUST_PROXY ||
        (h->role == TRUST_STANDBY && access(admin_path(ADMIN_SOCKET), F_OK) < 0))
        return admin_fail("this host is a %s: finish on a member", trust_role_name(h->role));
    if (decide(h, yes) < 0 || await_members(h, &names) < 0)
        return -1;
    secure_report_offsite(h);

    return admin_result(json_pack("{ss sO}", "state", "secured", "members", names),
                        "The cluster is secured: every member requires a certificate.");
}

/* ---- each host ---- */

static int try_peer_url(const struct secure_host *h, struct trust_error *error)
{
    CLEANUP(freep) char *url = trust_url(h->address, h->peer_port);
    CLEANUP(freep) char *why = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct etcd_members members = secure_list_members(&pool, &why);

    if (members.count == 0)
        return trust_fail(error, TRUST_BUSY, "%s", why);
    FOR_EACH(member, members.items, members.count) {
        CLEANUP(freep) char *address = secure_member_address(member);
        json_auto_t *request = etcd_member_update_encode(member->id, url);

        if ((!host_same_address(address, h->address) && !h->is_moving) ||
            (member->peer_urls.count == 1 && strcmp(member->peer_urls.items[0], url) == 0))
            continue;
        if (h->is_moving && members.count > 1)
            return trust_fail(error, TRUST_BUSY, "it is no longer the only member");
        return trust_call_member(admin_path(ADMIN_SOCKET), "/v3/cluster/member/update", request,
                                 CLUSTER_CALL_MS, NULL, error);
    }
    return 0;
}

/* Members that are still securing follow the scheme of the URL, so it changes before the port does. */
int secure_update_peer_url(const struct secure_host *h)
{
    struct cluster_wait w = cluster_wait_begin(h->timeout_ms);
    struct trust_error error;

    /* A host that stands by has no data, and is in no list. */
    if (h->role == TRUST_PROXY || h->state == SECURE_SECURED ||
        !datadir_has_data(admin_setting(&h->settings, "data-dir"),
                          admin_setting(&h->settings, "wal-dir")))
        return 0;
    while (try_peer_url(h, &error) < 0)
        if (!cluster_wait_more(&w, "the change of this member's peer URL", error.text))
            return -1;
    return 0;
}

/* Members no longer serve plain HTTP, nor show or accept the certificates that they did. */
static bool is_outdated(const char *line)
{
    static const char *const tls[] = {
        "ETCDCTL_CACERT=", "ETCDCTL_CERT=", "ETCDCTL_KEY=", "ETCDCTL_INSECURE_"};

    line += strspn(line, " \t");
    for (size_t i = 0; i < ARRAY_LEN(tls); i++)
        if (starts_with(line, tls[i]))
            return true;
    return starts_with(line, "ETCDCTL_ENDPOINTS=") && strstr(line, "unix:") == NULL;
}

/* Without an endpoint, the scheduled backup uses the admin socket or the local proxy. */
static int retire_backup_endpoints(void)
{
    const char *path = admin_path(BACKUP_ENVIRONMENT);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(freep) char *line = NULL;
    FILE *f = fopen(path, "re");
    bool is_changed = false;
    size_t size = 0;

    if (f == NULL)
        return 0;
    while (getline(&line, &size, f) > 0) {
        bool is_old = is_outdated(line);

        buf_appendf(&text, "%s%s", is_old ? "# Before conclave secure: " : "", line);
        is_changed = is_changed || is_old;
    }
    fclose(f);
    if (!is_changed)
        return 0;
    admin_progress("The endpoints and TLS settings in %s are now comments.", path);
    return admin_write_file(path, buf_bytes(&text), 0600);
}

/* A masked unit is the administrator's choice, and no reason to try again. */
static void start_backups(const struct secure_host *h)
{
    const char *timer[] = {"systemctl", "enable", "--quiet", "--now", UNIT_BACKUP_TIMER, NULL};
    const char *first[] = {"systemctl", "start", "--no-block", UNIT_BACKUP, NULL};

    if (admin_run(&(struct admin_run){.argv = timer}) != 0 ||
        (h->role == TRUST_MEMBER && admin_run(&(struct admin_run){.argv = first}) != 0))
        admin_warn("the daily backup could not be started");
}

/* An adopted host has had none. The unit's condition skips it where the member serves that address. */
static void start_proxy(void)
{
    const char *argv[] = {"systemctl", "start", UNIT_PROXY, NULL};
    CLEANUP(freep) char *state = admin_unit_property(UNIT_PROXY, "UnitFileState");

    if (strcmp(state, "enabled") == 0 && admin_run(&(struct admin_run){.argv = argv}) != 0)
        admin_warn("the local proxy could not be started");
}

int secure_end(const struct secure_host *h)
{
    struct trust_host enrolled;
    struct trust_error error;

    if (trust_host_read(h->trust_dir, &enrolled, &error) < 0)
        return admin_fail("%s", error.text);
    if (!enrolled.is_secured)
        return admin_fail("the cluster has not finished securing");
    admin_unlock_host();
    /* A failure must not keep the ports open, and the status reports members without the settings. */
    if (secure_spread_offsite(h) < 0)
        admin_warn("the other members have not got this host's settings of off-host backups");
    if (secure_update_peer_url(h) < 0 || admin_lock_host() < 0 || retire_backup_endpoints() < 0 ||
        secure_host_write(h, SECURE_SECURED) < 0)
        return -1;
    admin_unlock_host();
    if (secure_host_restart() < 0)
        return -1;
    start_proxy();
    if (h->role != TRUST_PROXY)
        start_backups(h);
    return admin_systemctl("disable", "--quiet", "--now", UNIT_SECURE_PATH);
}
