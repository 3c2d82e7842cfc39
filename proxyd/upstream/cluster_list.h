/*
 * The member list: as peers report it (GET /members at a peer URL), as members report it (MemberList),
 * and as <data-dir>/proxy/cluster keeps it for the next start. That file is etcd's {"PeerURLs":[...]},
 * with more keys that etcd ignores.
 */
#ifndef CONCLAVE_PROXYD_CLUSTER_LIST_H
#define CONCLAVE_PROXYD_CLUSTER_LIST_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "lib/util/net/url.h"
#include "proxyd/upstream/probe.h"

/* The IDs of the clusters that a managed proxy has left, newest first; 0: none. */
struct left_clusters {
    uint64_t ids[16];
};

struct cluster_list {
    struct url_list peers, clients;
    uint64_t cluster_id; /* 0: not known */
    struct incarnation incarnation;
    uint64_t left_incarnation;          /* only in the file; as in struct pin */
    struct left_clusters left_clusters; /* likewise */
    struct marks left_marks;            /* likewise */
    size_t member_count;
    bool has_leader; /* by the peer's word */
    bool is_whole;   /* every member has said where it serves clients */
};
void cluster_list_fini(struct cluster_list *c);
/* Both return 0, or -EBADMSG: no list, or one without a client URL. The caller finalizes *ret anyway. */
int cluster_list_parse(struct bytes json, struct cluster_list *ret);
int cluster_list_decode(struct bytes member_list_response, struct cluster_list *ret);
uint64_t cluster_list_id(struct bytes hex); /* 0: it is none */

/* "a=http://..,b=http://.." */
void cluster_list_from_setting(const char *initial_cluster, struct url_list *ret_peers);
void cluster_list_add_all(struct url_list *to, const struct url_list *from);
bool cluster_list_has(const struct url_list *urls, const char *url);
size_t cluster_list_overlap(const struct url_list *a, const struct url_list *b);

/* The settings that name a cluster. The file records them, to recognize a change. */
struct cluster_origin {
    char *urls, *token; /* owned; NULL in a file of an older release */
};
void cluster_origin_fini(struct cluster_origin *o);
/* 0, or negative errno: -ENOENT if there is no file. The caller finalizes both results anyway. */
int cluster_list_load(const char *data_dir, struct cluster_list *ret,
                      struct cluster_origin *ret_origin);
/* The text of the file, to be freed. NULL if memory runs out. */
char *cluster_list_format(const struct cluster_list *list, const struct cluster_origin *origin);
int cluster_list_save(const char *data_dir, const char *text); /* on any thread */

#endif
