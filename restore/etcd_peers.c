/* Asks the peer ports for /members, whose response names the cluster and shows the program. */
#include "restore/etcd_peers.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/client/request.h"
#include "lib/log/log_pace.h"
#include "lib/util/clock.h"
#include "lib/util/macros.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"
#include "restore/report.h"
#include "restore/takeover_internal.h"

enum {
    TIMEOUT_MS = 1000, /* A member that is being converted listens, but does not respond. */
    REMIND_MS = 30000,
};

struct round {
    struct buf *etcds;    /* the URLs at which etcd responds */
    struct buf *failures; /* the URLs without a sign of a host, and why */
    bool reaches_any;
};

/* The response is only a reason to wait, so the server's certificate need not be verified. */
static void ask(const struct takeover *t, const struct store_member *m, struct round *round)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};

    url_list_split(buf_bytes(&m->peer_urls), &urls);
    for (size_t i = 0; i < urls.count; i++) {
        const struct request_args args = {.url = urls.items[i],
                                          .path = "/members",
                                          .tls = {.cert = t->args->peer_cert_file,
                                                  .key = t->args->peer_key_file,
                                                  .ca = "",
                                                  .skip_verify = true},
                                          .timeout_ms = MAX(TIMEOUT_MS, t->args->election_ms)};
        CLEANUP(reply_fini) struct reply r = {0};

        if (request_send(&args, &r) && !r.peer.is_conclave &&
            r.peer.cluster_id == t->log.cluster_id)
            buf_appendf(round->etcds, "%s%s", round->etcds->len != 0 ? ", " : "", args.url);
        if (r.contact.reach > REACH_NONE)
            round->reaches_any = true;
        else
            buf_appendf(round->failures, "%s%s: %s", round->failures->len != 0 ? "; " : "",
                        args.url, r.contact.why);
    }
}

/* Returns what the migration has to wait for (free()), or NULL. */
static char *find_obstacle(const struct takeover *t, bool *has_seen_etcd)
{
    CLEANUP(buf_fini) struct buf etcds = BUF_INIT, failures = BUF_INIT;
    struct round round = {.etcds = &etcds, .failures = &failures};
    bool needs_peer = *has_seen_etcd;

    for (size_t i = 0; i < t->members.count; i++) {
        const struct store_member *m = &t->members.list[i];

        if (!m->removed && m->id != t->log.member_id) {
            ask(t, m, &round);
            needs_peer = needs_peer || !m->is_learner;
        }
    }
    if (etcds.len != 0) {
        *has_seen_etcd = true;
        return xasprintf("etcd still runs at %.*s, and its members cannot form a cluster with "
                         "Conclave's. Stop etcd on all members to continue",
                         (int)etcds.len, (const char *)etcds.data);
    }
    /* An outage of this host's network does not show that etcd has stopped. */
    if (round.reaches_any || !needs_peer || failures.len == 0)
        return NULL;
    return xasprintf("no other member's host can be reached, so etcd may still run there (%.*s). "
                     "The migration continues once one of them accepts or refuses a connection",
                     (int)failures.len, (const char *)failures.data);
}

void etcd_peers_await_stop(const struct takeover *t)
{
    CLEANUP(freep) char *last = NULL;
    struct log_pace pace = {0};
    bool has_seen_etcd = false;

    for (char *obstacle; (obstacle = find_obstacle(t, &has_seen_etcd)) != NULL; sleep(1)) {
        CLEANUP(freep) char *text = xasprintf(
            "not migrating yet: %s. Until then, etcd's data is unchanged, and etcd can be started "
            "here again",
            obstacle);

        if (log_pace_every(&pace, REMIND_MS, clock_monotonic_ms(), NULL) || last == NULL ||
            strcmp(obstacle, last) != 0)
            report(REPORT_WARNING, text);
        free(last);
        last = obstacle;
    }
}
