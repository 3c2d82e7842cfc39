/*
 * The members of the one cluster that a proxy serves, and the connections to them. The list follows the
 * cluster's, and is kept in <data-dir>/proxy/cluster for the next start.
 */
#ifndef CONCLAVE_PROXYD_MEMBERS_H
#define CONCLAVE_PROXYD_MEMBERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "proxyd/upstream/traffic.h"

struct endpoint;
struct http_call;
struct http_client;
struct members;
struct proxyd;

/* 0, or a negative errno, logged. */
int members_new(struct proxyd *p, struct members **ret);
void members_free(struct members *m); /* its calls end; NULL is fine */

/* The next of the fittest (fitness.h) that is not in `tried` (a bit per endpoint's number); NULL: none. */
struct endpoint *members_pick(struct members *m, uint64_t tried);
/* The same, but it stays with one endpoint while that serves. A plain read of API 2 is answered from
 * the member's own state, and its clients expect to see their earlier writes. */
struct endpoint *members_pick_steady(struct members *m, uint64_t tried);
/* As members_pick, and adds it to *tried. When there is none, *tried is emptied for the next round. */
struct endpoint *members_next(struct members *m, uint64_t *tried);
/* The endpoint of the leader as of the last health check, up to a second ago. NULL: not known, as
 * when members require credentials for Status. */
struct endpoint *members_leader(struct members *m);
size_t members_endpoint_count(const struct members *m);
/* Some endpoint is being connected to for the first time, or the last one was lost a moment ago. */
bool members_may_connect(const struct members *m);
/* No endpoint has been usable for a while: most for their cluster or a certificate, and the rest
 * are down. */
bool members_are_refused(const struct members *m);
/* The error for a client when no endpoint can be picked, with the causes. It has no URLs, which an
 * anonymous client may not learn. Valid until the next call. */
const char *members_unavailable_text(struct members *m);

unsigned int endpoint_number(const struct endpoint *e);
/* The connection for one new call to an endpoint that was just picked; never NULL. Do not keep it. A call
 * that ends with HTTP_RESET_REFUSED_STREAM did not reach the member and may be sent again. */
struct http_client *endpoint_client_for(struct endpoint *e, enum traffic traffic);
struct http_client *endpoint_client(struct endpoint *e); /* for TRAFFIC_SHORT */
bool endpoint_is_learner(const struct endpoint *e);
/* For each call to `e` that has failed, with the connection that carried it and the text of its error.
 * If the member has refused it for a reason of its own, the proxy looks for another behind the same URL. */
void members_note_failure(struct members *m, struct endpoint *e, const struct http_client *client,
                          struct bytes text);
/* After that: whether the call can get to another member, now or soon. `tried` is as for members_pick. */
bool members_have_alternative(struct members *m, const struct endpoint *e, uint64_t tried);
/* Its revision is too low, so the next check asks for its identity even if it refuses Status. etcd's
 * proxy can move to a new cluster without telling. */
void endpoint_suspect(struct endpoint *e);
/* For a call that has asked for the incarnation, at its response headers: whether that is another than
 * the pinned one, as when `e` is a proxy that has followed a restore. `e` then connects anew. */
bool endpoint_has_moved(struct endpoint *e, const struct http_call *call);
/* By this answer, its member is this very proxy: it is left alone from now on. */
bool endpoint_leads_back(struct endpoint *e, const struct http_call *call);

/* Told when an endpoint is connected, or all have failed: requests that wait look again.
 * on_epoch comes when members_epoch has grown. */
void members_on_change(struct members *m, void (*on_change)(void *user),
                       void (*on_epoch)(void *user), void *user);
/* The epoch grows when the proxy finds that the cluster was restored. Revisions, v2 indexes and tokens of
 * an earlier epoch are meaningless, so nothing may be resumed from them. */
uint64_t members_epoch(const struct members *m);
/* The pinned one, for a proxy in front of this one. */
void members_put_incarnation(const struct members *m, struct buf *out);
/* From the header of a response. A restore that keeps the cluster ID shows as a lower revision. */
void members_note_revision(struct members *m, uint64_t cluster_id, uint64_t revision);
/* File descriptors that clients must leave free: for connections, name lookups and the cache file. */
size_t members_descriptors_needed(void);
/* {"endpoints":[...]} of those that get requests. */
void members_json(const struct members *m, struct buf *out);
void members_metrics(const struct members *m, struct buf *out);

#endif
