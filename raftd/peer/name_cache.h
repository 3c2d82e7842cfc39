/*
 * The addresses of host names, for code on the loop that cannot wait for a name server and asks
 * again anyway. A name that does not resolve is logged once, and again when it does.
 */
#ifndef CONCLAVE_RAFTD_PEER_NAME_CACHE_H
#define CONCLAVE_RAFTD_PEER_NAME_CACHE_H

#include "lib/util/net/url_match.h"

struct loop;
struct name_cache;

struct name_cache *name_cache_new(struct loop *loop);
void name_cache_free(struct name_cache *cache); /* does not wait for running lookups */
/* A resolver that returns the result of the last lookup, which is nothing at first. It starts another
 * lookup if that result is a second old. */
struct url_resolver name_cache_resolver(struct name_cache *cache);

#endif
