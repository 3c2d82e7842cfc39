/*
 * Polls the members' peer URLs for the member list (GET /members), one request at a time. Only a list
 * of the pinned cluster replaces the peers that are asked.
 */
#ifndef CONCLAVE_PROXYD_PEER_POLL_H
#define CONCLAVE_PROXYD_PEER_POLL_H

#include <stdbool.h>
#include "lib/util/buf.h"

struct cluster_list;
struct peer_poll;
struct pin;
struct proxyd;
struct tls_context;
struct url_list;

#define PEER_POLL_FORMER_MEMBER_TEXT                                                               \
    "is in another incarnation, and not among this host's members; to choose, run `conclave join` on this host with a token of the rightful side"

struct peer_poll_args {
    const struct proxyd *p; /* the pointers are borrowed for the poll's life */
    struct tls_context *tls;
    const struct pin *pin;
    const struct url_list *configured; /* without a pin, the list with most of these is chosen */
    /* A list of the pinned cluster, or the one to pin. Returns true if all its members serve. */
    bool (*on_list)(void *user, const struct cluster_list *list);
    /* The list of another cluster that a majority of the peers now belongs to; in a managed
     * cluster during an outage, any peer. */
    void (*on_other_list)(void *user, const struct cluster_list *list);
    /* In a managed cluster, a list of another cluster or incarnation that this host belongs to: that
     * of its own member or, once the proxy has followed a rescue or restore, one with a leader and
     * with most of the members that trustd knows. Returns whether it is pinned now. */
    bool (*on_host_list)(void *user, const struct cluster_list *list, bool is_own);
    /* While it is true, the configured peers that the list lacks are asked for a later rescue. */
    bool (*is_outage)(void *user);
    void *user;
};
struct peer_poll *peer_poll_new(const struct peer_poll_args *args, const struct url_list *peers);
void peer_poll_free(struct peer_poll *poll); /* NULL is fine */
/* A member that fails may have moved, or another one may have taken its place. */
void peer_poll_soon(struct peer_poll *poll);
typedef void (*peer_poll_cause_cb)(struct buf *out, bool is_peer, const char *url,
                                   const char *cause);
/* Calls `put` for each peer whose last request failed. */
void peer_poll_each_error(const struct peer_poll *poll, peer_poll_cause_cb put, struct buf *out);
/* All listed peers have failed, and one of them not for an outage: it is of another cluster, say. */
bool peer_poll_is_refused(const struct peer_poll *poll);

#endif
