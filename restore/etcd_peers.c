/* Asks the peer ports for /members, whose response names the cluster and shows the program. */
#include "restore/etcd_peers.h"

#include <stdlib.h>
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
    struct buf etcds; /* the URLs at which etcd responds */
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
            buf_appendf(&round->etcds, "%s%s", round->etcds.len != 0 ? ", " : "", args.url);
        round->reaches_any = round->reaches_any || r.contact.reach > REACH_NONE;
    }
}

void etcd_peers_await_stop(const struct takeover *t)
{
    CLEANUP(freep) char *waiting = NULL;
    struct log_pace pace = {0};

    for (;; sleep(1)) {
        struct round round = {.etcds = BUF_INIT};

        for (size_t i = 0; i < t->members.count; i++)
            if (!t->members.list[i].removed && t->members.list[i].id != t->log.member_id)
                ask(t, &t->members.list[i], &round);
        if (round.etcds.len != 0) {
            free(waiting);
            waiting = xasprintf(
                "not migrating yet: etcd still runs at %.*s, and its members cannot form a cluster "
                "with Conclave's. Stop etcd on all members to continue. Until then, etcd's data "
                "is unchanged, and etcd can be started here again",
                (int)round.etcds.len, (const char *)round.etcds.data);
            buf_fini(&round.etcds);
        } else if (waiting == NULL || round.reaches_any) {
            return; /* An outage of this host's network does not show that etcd has stopped. */
        }
        if (log_pace_every(&pace, REMIND_MS, clock_monotonic_ms(), NULL))
            report(REPORT_WARNING, waiting);
    }
}
