/*
 * The members that a proxy knows, where clients reach them, and one connection to each, shared by all
 * clients. The list follows the cluster's: any member that answers is asked for it every now and then,
 * and it is kept in <data-dir>/proxy/cluster for the next start.
 */
#ifndef CONCLAVE_PROXYD_MEMBERS_H
#define CONCLAVE_PROXYD_MEMBERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"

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
size_t members_endpoint_count(const struct members *m);
/* Some endpoint is being connected to for the first time, or the last one was lost a moment ago. */
bool members_may_connect(const struct members *m);

unsigned int endpoint_number(const struct endpoint *e);
struct http_client *endpoint_client(const struct endpoint *e);
bool endpoint_is_learner(const struct endpoint *e);
/* By this answer, its member is this very proxy: it is left alone from now on. */
bool endpoint_leads_back(struct endpoint *e, const struct http_call *call);

/* Told when an endpoint is connected, or all have failed: requests that wait look again. */
void members_on_change(struct members *m, void (*on_change)(void *user), void *user);
/* {"endpoints":[...]} of those that get requests. */
void members_json(const struct members *m, struct buf *out);

#endif
