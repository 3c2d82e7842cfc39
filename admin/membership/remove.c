/* `conclave remove NAME`, on a member: removes another member, and revokes a host's or a client's key. */
#include <inttypes.h>
#include <stdlib.h>
#include "admin/cli/admin.h"
#include "admin/cluster/cluster.h"
#include "admin/cluster/removal.h"
#include "admin/membership/managed.h"
#include "admin/membership/quorum.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

/* A host asks every five seconds, and shows its new certificate the next time. */
enum { HOSTS_MS = 15000, HOSTS_POLL_MS = 300 };

static const struct listed *find_by_name(const struct view *view, const char *name)
{
    FOR_EACH(member, view->members, view->count)
        if (strcmp(member->name, name) == 0)
            return member;
    return NULL;
}

static const struct listed *find_by_id(const struct view *view, const char *text)
{
    uint64_t id = strtoull(text, NULL, 16);
    CLEANUP(freep) char *canonical = xasprintf("%" PRIx64, id);

    return strcmp(canonical, text) == 0 ? view_find_id(view, id) : NULL;
}

/* A member that has never started has no name in the cluster. trustd knows it by its address, but a
 * host's record may still have an address to which another host has moved.
 * Whoever joins a host chooses its name, so a name that looks like an ID stays a name. */
static const struct listed *find_member(const struct managed *m, const struct view *view,
                                        const struct overview *overview, const char *name)
{
    const struct holder *host = holder_named(&overview->hosts, name);
    const struct listed *member = find_by_name(view, name);
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    const struct raft_member *at_address;
    struct raft_members list;
    struct trust_error e;

    if (host == NULL)
        return member != NULL ? member : find_by_id(view, name);
    if (*host->address == '\0')
        return NULL;
    if (member != NULL || cluster_try_members(m->trust_dir, CLUSTER_CALL_MS, &pool, &list, &e) < 0)
        return member;
    at_address = raft_member_at(&list, host->address);
    member = at_address != NULL ? view_find_id(view, at_address->id) : NULL;
    return member != NULL && holder_named(&overview->hosts, member->name) == NULL ? member : NULL;
}

/* The name of the member's host, which trustd also knows if the member has never started. */
static const char *host_name_of(const struct managed *m, const struct overview *overview,
                                const struct listed *member)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    const struct holder *host = NULL;
    struct raft_members list;
    struct trust_error e;

    if (*member->name != '\0' || !m->is_enrolled ||
        cluster_try_members(m->trust_dir, CLUSTER_CALL_MS, &pool, &list, &e) < 0)
        return member->name;
    FOR_EACH(other, list.items, list.count)
        if (other->id == member->id)
            host = holder_at(&overview->hosts, other->address);
    return host != NULL ? host->name : "";
}

static int fail_unknown(const struct managed *m, struct quorum *q, const char *name)
{
    CLEANUP(buf_fini) struct buf names = BUF_INIT;

    FOR_EACH(member, q->view.members, q->view.count)
        buf_appendf(&names, "%s%s", names.len > 0 ? ", " : "", quorum_name_of(q, member));
    return admin_fail("the cluster has no member%s named %s; its members are %.*s",
                      m->is_enrolled ? ", host or client certificate" : "", name, (int)names.len,
                      (const char *)names.data);
}

/* A member that has left Raft by another way may have been dismissed already. */
static bool has_ca_key(const struct overview *overview, const struct holder *host)
{
    return host->is_ca_host || (strcmp(host->role, "standby") == 0 &&
                                texts_have(&overview->removal.members, host->name));
}

/* Those that will not hear of the removal of `name`, as far as this member knows. */
static struct texts list_absent(struct arena *pool, const struct quorum *q,
                                const struct overview *overview, const char *name)
{
    struct texts absent = {0};

    FOR_EACH(host, overview->hosts.items, overview->hosts.count) {
        const char *other = host->name;
        const struct listed *member = find_by_name(&q->view, other);

        if (strcmp(other, name) != 0 &&
            (texts_have(&overview->silent, other) ||
             (member != NULL && member != q->self && !member->is_connected)))
            texts_add(pool, &absent, other);
    }
    return absent;
}

static void warn_of_absent(const struct texts *absent, const struct overview *overview,
                           const char *name)
{
    CLEANUP(freep) char *names = texts_describe(absent);

    admin_warn(
        "%s has the CA key, and can pose as the cluster to every host that misses its removal%s. The removal is incomplete until each such host is back or is removed too.%s%s%s",
        name,
        overview->clients.count > 0
            ? ", and to every client until that has a new certificate and ca.pem"
            : "",
        *names != '\0' ? " These hosts seem to be absent: " : "", names, *names != '\0' ? "." : "");
}

static int confirm(struct quorum *q, const struct listed *member, bool has_key, const char *name,
                   bool yes)
{
    if (member == NULL)
        return admin_confirm(yes, "The certificate of %s will be revoked, which ends its access.",
                             name);
    return admin_confirm(yes, "The member %s, which is %s, will be removed for good.%s\n%s", name,
                         quorum_counts_on(q, member) ? "running" : "unreachable",
                         has_key ? " Its host loses access, and so do the applications there." : "",
                         quorum_describe_rest(q, member));
}

/* Whether a wait can change the report. The CA is dropped a moment after the last host has confirmed. */
static bool is_progressing(const struct removal *removal, const struct texts *absent)
{
    FOR_EACH(host, removal->hosts.items, removal->hosts.count)
        if (!texts_have(absent, *host))
            return true;
    return removal->is_ca_trusted && removal->hosts.count == 0 && removal->clients.count == 0;
}

/* Returns the last report, if there was any. Each report replaces the contents of `pool`, because an
 * overview of many hosts takes megabytes. The member is out, so nothing fails here. */
static struct removal await_hosts(struct arena *pool, const struct managed *m,
                                  const struct texts *absent, const char *name)
{
    uint64_t end_ms = clock_monotonic_ms() + MIN(m->timeout_ms, (uint64_t)HOSTS_MS);
    struct removal removal = {.state = REMOVAL_UNKNOWN};

    for (;; admin_sleep_ms(HOSTS_POLL_MS)) {
        CLEANUP(arena_fini) struct arena latest = ARENA_INIT;
        struct overview overview;
        struct trust_error ignored;
        /* While this host's trustd is down, a member that has missed the removal may respond. */
        bool is_informed = cluster_try_overview(m->trust_dir, CLUSTER_CALL_MS, &latest, &overview,
                                                &ignored) == 0 &&
                           holder_named(&overview.hosts, name) == NULL;

        if (is_informed) {
            arena_fini(pool);
            *pool = latest;
            latest = ARENA_INIT;
            removal = overview.removal;
        }
        if ((is_informed && !is_progressing(&removal, absent)) || clock_monotonic_ms() >= end_ms)
            return removal;
        admin_waiting("Waiting for the other hosts to confirm the removal.");
    }
}

/* trustd removes the member that it takes for the host's, and may find none.
 * So success rests on the member list alone. */
static int remove_voter(const struct managed *m, const struct listed *member, bool ignores_absent)
{
    CLEANUP(local_view_fini) struct local_view now = cluster_view(&m->settings);

    if (now.view.count > 0 && view_find_id(&now.view, member->id) == NULL)
        return 0;
    return cluster_remove_member(&m->settings, member->id, ignores_absent, m->timeout_ms);
}

static const char *describe_rotation(const struct revocation *revoked,
                                     const struct removal *removal)
{
    if (removal->state != REMOVAL_UNKNOWN && !removal->is_ca_trusted)
        return " It had the CA key, so the CA was rotated. Earlier tokens are void.";
    return revoked->is_rotating
               ? " It had the CA key, so the CA is being rotated. Earlier tokens are void."
               : " It had the CA key, so the members will rotate the CA. Earlier tokens are void.";
}

/* `response` is that of the revocation, or NULL if there was none. */
static int report(const char *name, bool is_member, bool had_ca_key, const json_t *response,
                  const struct removal *removal)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct revocation revoked = revocation_decode(&pool, response);
    bool is_complete = !had_ca_key || removal->state == REMOVAL_COMPLETE;

    if (had_ca_key && removal->state == REMOVAL_UNKNOWN)
        admin_warn("the members have not said who still trusts %s; see conclave status later.",
                   name);
    removal_warn(removal);
    cluster_warn_unreached(response, true);
    if (*revoked.revoked_token != '\0')
        admin_warn(
            "the token %s, with which %s joined, is revoked too. Further hosts need a new one.",
            revoked.revoked_token, name);
    admin_changed(true);
    return admin_result(json_pack("{sssbsbsbso*so*}", "name", name, "member", is_member, "revoked",
                                  response != NULL, "rotating", revoked.is_rotating, "complete",
                                  had_ca_key ? json_boolean(is_complete) : NULL, REMOVAL_FIELD,
                                  removal_encode(removal)),
                        "%s is removed.%s%s", name,
                        had_ca_key ? describe_rotation(&revoked, removal) : "",
                        is_complete ? "" : " The removal is not complete yet.");
}

static int run(const struct ctl_args *args)
{
    const char *name = args->argv[0], *host_name;
    CLEANUP(managed_fini) struct managed m = {0};
    CLEANUP(quorum_fini) struct quorum q = {0};
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    CLEANUP(arena_fini) struct arena report_pool = ARENA_INIT;
    json_auto_t *revoked = NULL;
    struct overview overview = {0};
    struct removal removal = {.state = REMOVAL_UNKNOWN};
    struct texts absent;
    const struct listed *member;
    bool is_host, is_client, had_ca_key;

    if (*name == '\0')
        return admin_fail_usage("the name is empty");
    if (managed_open(&m, args) < 0)
        return -1;
    quorum_survey(&q, &m);
    if (q.why_no_view != NULL)
        return admin_fail("run this command as root on a running member (%s)", q.why_no_view);
    if (m.is_enrolled && cluster_get_overview(m.trust_dir, m.timeout_ms, &pool, &overview) < 0)
        return -1;
    member = find_member(&m, &q.view, &overview, name);
    if (member != NULL && member == q.self)
        return admin_fail("%s is this host; run `conclave leave` instead", name);
    if (member != NULL && quorum_check_removal(&q, member) < 0)
        return -1;
    if (member != NULL && (q.self == NULL || !quorum_counts_on(&q, q.self)))
        return admin_fail("the cluster has a quorum, but this member is cut off from it; run this "
                          "command on another member");
    host_name = member != NULL ? host_name_of(&m, &overview, member) : "";
    if (*host_name != '\0' && holder_named(&overview.hosts, name) == NULL)
        name = host_name;
    is_host = holder_named(&overview.hosts, name) != NULL;
    is_client = holder_named(&overview.clients, name) != NULL;
    if (is_client && (is_host || member != NULL) && !ctl_args_given(args, "client"))
        return admin_fail(
            "%s names both a host and a client certificate; add --client or --client=false", name);
    /* A certificate that has expired does not end the connections that were opened with it. */
    if (ctl_args_bool(args, "client") || (!is_host && member == NULL))
        is_client |= holder_named(&overview.lapsed_clients, name) != NULL;
    if (ctl_args_given(args, "client"))
        is_client = is_client && ctl_args_bool(args, "client");
    if (ctl_args_bool(args, "client")) {
        is_host = false;
        member = NULL;
    }
    if (member == NULL && !is_host && !is_client)
        return fail_unknown(&m, &q, name);
    had_ca_key = is_host && has_ca_key(&overview, holder_named(&overview.hosts, name));
    absent = list_absent(&pool, &q, &overview, name);
    if (had_ca_key)
        warn_of_absent(&absent, &overview, name);
    if (confirm(&q, member, is_host, name, ctl_args_bool(args, "yes")) < 0)
        return -1;
    if ((is_host || is_client) &&
        cluster_request(m.trust_dir, "remove",
                        remove_encode(name, is_client, !ctl_args_bool(args, "ignore-absent")),
                        m.timeout_ms, &revoked) < 0)
        return -1;
    if (member != NULL && remove_voter(&m, member, ctl_args_bool(args, "ignore-absent")) < 0)
        return -1;
    if (had_ca_key) {
        removal = await_hosts(&report_pool, &m, &absent, name);
        admin_warn(
            "discard all earlier join tokens, because %s can pose as the cluster to a new host that uses one.",
            name);
    }
    return report(name, member != NULL, had_ca_key, revoked, &removal);
}

static const struct ctl_flag flags[] = {
    {.name = "client",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "NAME is a client certificate, not a host"},
    MANAGED_FLAG_IGNORE_ABSENT,
    ADMIN_FLAG_TIMEOUT("30s"),
    ADMIN_FLAG_YES,
    {0},
};

const struct admin_command admin_remove = {
    .cli = {.use = "remove NAME",
            .summary = "Remove another host from the cluster, or revoke a client certificate",
            .description = "Run it on a member. It refuses if the cluster would lose its quorum.",
            .flags = flags},
    .run = run,
    .args_min = 1,
    .args_max = 1,
};
