/* See causes.h. */
#include "lib/survey/causes.h"

const char *cause_advice(enum cause cause)
{
    static const char *const advice[] = {
        [CAUSE_NONE] = "",
        /* The member is unavailable for a reason that is not listed here. */
        [CAUSE_UNWELL] = "See `systemctl status conclave` there.",
        /* The member advertises a client URL that does not lead to it. */
        [CAUSE_CLIENT_URL] =
            "Give each member an address of its own in advertise-client-urls, and restart them one at a time. Clients and proxies find the members by these URLs, so 0.0.0.0 and localhost do not work.",
        /* The member responds, but has no leader. */
        [CAUSE_NO_LEADER] =
            "It needs the peer ports of a majority. See `systemctl status conclave` there, and check the firewall.",
        /* The Raft log of a member is lost, outdated or forked. */
        [CAUSE_LOG_CONFLICT] = (ADVICE_LOG_CONFLICT),
        /* The member was added, but has never started. */
        [CAUSE_NOT_STARTED] = "Start it, or remove it (docs/deployments.md#add-a-member-by-hand).",
        /* The member runs without data, and waits to join. */
        [CAUSE_EMPTY] =
            "The leader adds it again once the others have a quorum. Its log says what it waits for, and how to continue without a majority.",
        /* The member's host cannot be reached. */
        [CAUSE_UNREACHABLE] =
            "Check that its host is on, and the network and the firewall on both sides.",
        /* The member's host refuses the connection. */
        [CAUSE_STOPPED] =
            "Its host is up, but the member does not listen. See `systemctl status conclave` there, and check that its disk is not full.",
        /* The member accepts the connection, but does not respond. */
        [CAUSE_SILENT] =
            "It hangs, or the link is slow. See `systemctl status conclave` there, or allow this command more time.",
        /* The member still runs etcd. */
        [CAUSE_RUNS_ETCD] = "Run `conclave adopt` on each member that still runs etcd.",
        /* The member's host name does not resolve. */
        [CAUSE_UNRESOLVED] = "The name does not resolve on this host. Check DNS and /etc/hosts.",
        /* The member's client port is blocked. */
        [CAUSE_CLIENT_PORT] =
            "The member runs, but its client port is blocked. Open it in the firewall.",
        /* A peer port is blocked. */
        [CAUSE_PEER_PORT] =
            "The member runs, but a peer port is blocked. Open it in the firewall, in both directions.",
        /* The server at the member's URL uses another protocol. */
        [CAUSE_PROTOCOL] =
            "A server is there, but ends the connection. Check the scheme of the URL, and the member's log.",
        /* The cluster lists the member at another peer URL than its settings name. */
        [CAUSE_PEER_URL] =
            "The other members dial only the listed URL. Set the new one with member update, which needs a quorum, or change the member's settings back. Its log has the command.",
        /* A certificate is refused. */
        [CAUSE_CERTIFICATE] =
            "The member runs, but a certificate is refused. Compare the clocks of both hosts, then check the certificates.",
        /* The member and this host trust different CAs. */
        [CAUSE_OTHER_CA] =
            "The member runs, but one side does not know the other's CA. After a rescue or restore, the former members have to join again (docs/emergencies.md#return-to-three-members). Otherwise check the CA file.",
        /* A host has missed a rotation of the CA. */
        [CAUSE_MISSED_ROTATION] =
            "That member or this host has missed a rotation of the CA. Open the trust port, 2382, between them in both directions, and see `systemctl status conclave-trust` on both.",
        /* This host was removed from the cluster. */
        [CAUSE_REMOVED] =
            "The member runs, and says that this host's key is revoked. Run `conclave status` there.",
        /* The member's disk is full. */
        [CAUSE_DISK_FULL] =
            "Its disk is full. Free some space there. In the data directory, delete only what `conclave clean` lists.",
        /* A certificate has expired. */
        [CAUSE_EXPIRED] =
            "A certificate has expired by this host's clock. If the clock is right, renew it first; otherwise correct the clock.",
        /* A clock is wrong. */
        [CAUSE_CLOCK] =
            "A clock is wrong, so certificates are refused. Compare the hosts' clocks, and run `timedatectl set-ntp true` on the wrong one.",
        /* The cluster is split. */
        [CAUSE_SPLIT] = "The cluster is split; resolve that first.",
    };
    static const char *const in_pods[ARRAY_LEN(advice)] = {
        [CAUSE_UNWELL] = (POD_SEE),
        [CAUSE_NO_LEADER] =
            ("It needs the peer ports of a majority, so check the network policies. " POD_SEE),
        [CAUSE_LOG_CONFLICT] = (POD_LOG_CONFLICT),
        [CAUSE_NOT_STARTED] = ("It has yet to join. " POD_SEE),
        [CAUSE_EMPTY] =
            ("The leader adds it again once the others have a quorum. See " POD_LOGS "."),
        [CAUSE_UNREACHABLE] =
            "Check with `kubectl get pods -o wide` that its pod and node run, and check the network policies.",
        [CAUSE_STOPPED] =
            ("Its pod is there, but the member does not listen. Its log says why, unless its volume is full. " POD_SEE),
        [CAUSE_SILENT] = ("It hangs, or the link is slow. " POD_SEE),
        [CAUSE_RUNS_ETCD] = "Give that pod Conclave's image.",
        [CAUSE_UNRESOLVED] =
            "Its name does not resolve. Check with `kubectl get pods -o wide` that its pod has an address, and check the cluster's DNS.",
        [CAUSE_CLIENT_PORT] =
            "The member runs, but its client port is blocked. Check the network policies.",
        [CAUSE_PEER_PORT] =
            "The member runs, but a peer port is blocked. Check the network policies.",
        [CAUSE_DISK_FULL] =
            ("Its volume is full. Enlarge the claim with `kubectl edit pvc CLAIM`, or delete old data with " POD_CLEAN
             "."),
        [CAUSE_CLOCK] =
            "A clock is wrong, so certificates are refused. Compare the clocks of the nodes.",
    };

    return host_or_pod(advice[cause], in_pods[cause]);
}

static enum cause cause_of_refusal(const struct source *s)
{
    static const enum cause causes[] = {
        [REFUSAL_NONE] = CAUSE_NONE,         [REFUSAL_CLOCK] = CAUSE_CLOCK,
        [REFUSAL_EXPIRED] = CAUSE_EXPIRED,   [REFUSAL_OTHER_CLUSTER] = CAUSE_OTHER_CA,
        [REFUSAL_REMOVED] = CAUSE_REMOVED,   [REFUSAL_CERTIFICATE] = CAUSE_CERTIFICATE,
        [REFUSAL_PROTOCOL] = CAUSE_PROTOCOL,
    };

    return s != NULL ? causes[s->contact.refusal] : CAUSE_NONE;
}

static enum reach reach_at(const struct survey_member *m, enum member_port port)
{
    return m->ports[port] != NULL ? m->ports[port]->contact.reach : REACH_UNTRIED;
}

enum reach survey_reach_of(const struct survey_member *m)
{
    if (m->facts != NULL)
        return REACH_RESPONDS;
    return MAX(reach_at(m, PORT_CLIENT), MAX(reach_at(m, PORT_PEER), reach_at(m, PORT_TRUST)));
}

static bool is_shut(enum reach reach)
{
    return reach == REACH_NONE || reach == REACH_CLOSED;
}

enum cause cause_of_member(const struct survey_member *m)
{
    enum reach client = reach_at(m, PORT_CLIENT), peer = reach_at(m, PORT_PEER);
    enum cause refusal = cause_of_refusal(m->ports[PORT_CLIENT]);

    /* This host may lack a peer certificate, so that port's refusal counts only if it names a date. */
    if (!m->is_available && cause_of_refusal(m->ports[PORT_PEER]) >= CAUSE_EXPIRED)
        refusal = MAX(refusal, cause_of_refusal(m->ports[PORT_PEER]));
    if (m->state == STATE_EMPTY)
        return CAUSE_EMPTY;
    if (m->has_rival)
        return CAUSE_SPLIT;
    if (!m->is_available && fact_is(m->facts, M_PEER_URL_DIFFERS))
        return CAUSE_PEER_URL;
    if (m->is_available && (m->is_displaced || (m->shares_url && m->facts == NULL)))
        return CAUSE_CLIENT_URL;
    if (m->is_displaced)
        return m->state == STATE_NO_LEADER ? CAUSE_NO_LEADER : CAUSE_UNWELL;
    if (m->runs_etcd)
        return CAUSE_RUNS_ETCD;
    if (refusal < CAUSE_DISK_FULL && m->has_full_disk)
        return CAUSE_DISK_FULL;
    /* Its peers hear it, so it is of this cluster, and a trust port means that the CA is managed. */
    if (refusal == CAUSE_OTHER_CA && m->is_available && m->ports[PORT_TRUST] != NULL)
        return CAUSE_MISSED_ROTATION;
    if (refusal != CAUSE_NONE)
        return refusal;
    if (client == REACH_NONE && m->ports[PORT_CLIENT]->contact.is_unresolved)
        return CAUSE_UNRESOLVED;
    if (!m->is_available && is_shut(peer) &&
        (client == REACH_RESPONDS || (peer == REACH_NONE && survey_reach_of(m) >= REACH_SILENT)))
        return CAUSE_PEER_PORT;
    /* No port was tried, so nothing speaks against the host or the network. */
    if (client == REACH_NONE && m->ports[PORT_CLIENT]->is_relayed)
        return m->state == STATE_NOT_STARTED ? CAUSE_NOT_STARTED : CAUSE_UNWELL;
    if (client == REACH_NONE && (m->is_available || survey_reach_of(m) >= REACH_SILENT))
        return CAUSE_CLIENT_PORT;
    if (client == REACH_NONE || client == REACH_CLOSED || client == REACH_SILENT)
        return client == REACH_NONE     ? CAUSE_UNREACHABLE
               : client == REACH_CLOSED ? CAUSE_STOPPED
                                        : CAUSE_SILENT;
    if (m->conflicts_with != NULL)
        return CAUSE_LOG_CONFLICT;
    if (m->state == STATE_NOT_STARTED || m->state == STATE_NO_LEADER)
        return m->state == STATE_NO_LEADER ? CAUSE_NO_LEADER : CAUSE_NOT_STARTED;
    return m->is_available && m->rpc_error == NULL ? CAUSE_NONE : CAUSE_UNWELL;
}

enum cause cause_of_cluster(const struct survey *s)
{
    enum cause cause = CAUSE_NONE;

    FOR_EACH(m, s->members, s->member_count)
        cause = MAX(cause, cause_of_member(m));
    for (size_t i = 0; i < s->source_count && s->member_count == 0; i++)
        cause = MAX(cause, cause_of_refusal(s->sources[i]));
    return cause;
}

/* A member under repair has no leader either, but may lack writes that it has acknowledged. */
static bool is_seen_without_leader(const struct survey_member *m)
{
    if (m->facts != NULL)
        return m->state == STATE_NO_LEADER;
    return !m->is_displaced && m->ports[PORT_PEER] != NULL &&
           m->ports[PORT_PEER]->peer.last_log_index != 0;
}

int survey_count_unseen(const struct survey *s)
{
    int unseen = 0;

    FOR_EACH(m, s->members, s->member_count)
        unseen += !m->listed->is_learner && !is_seen_without_leader(m);
    return unseen;
}

bool survey_majority_may_work(const struct survey *s)
{
    int unseen = survey_count_unseen(s), empty = 0;

    FOR_EACH(m, s->members, s->member_count)
        empty += !m->listed->is_learner && m->state == STATE_EMPTY;
    /* What an empty member has acknowledged may be left only at another one that is not seen. */
    return s->led != NULL || s->voters == 0 || (2 * unseen > s->voters && unseen > empty);
}
