/*
 * What a proxy knows of its cluster across restarts, and whether that or its settings apply: the
 * cached list is newer than unchanged settings, but changed settings are newer than the cache.
 */
#ifndef CONCLAVE_PROXYD_LIST_CACHE_H
#define CONCLAVE_PROXYD_LIST_CACHE_H

#include "proxyd/upstream/cluster_list.h"

struct list_writer;
struct loop;
struct pin;
struct proxyd_conf;

struct list_cache {
    const struct proxyd_conf *conf;
    struct url_list configured; /* proxy-endpoints, or else the peer URLs of initial-cluster */
    struct cluster_origin origin;
    struct cluster_list list; /* to start from; later, as it was last saved */
    bool is_saved;
    struct loop *loop;
    struct list_writer *writer; /* NULL unless a write is under way */
};
void list_cache_init(struct list_cache *c, struct loop *loop, const struct proxyd_conf *conf);
void list_cache_fini(struct list_cache *c);
/* Has the file written if this differs from it, and logs a failure. A NULL list stays as it is. */
void list_cache_update(struct list_cache *c, uint64_t cluster_id, const struct url_list *peers,
                       const struct url_list *clients);
void list_cache_set_incarnation(struct list_cache *c, const struct pin *pin);

#endif
