/*
 * The first members of a cluster, as the setting initial-cluster names them, and their ids.
 * Refusals have etcd's texts.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_BOOT_CLUSTER_H
#define CONCLAVE_RAFTD_MEMBERS_BOOT_CLUSTER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/net/url.h"
#include "raftd/members/table.h"

struct boot_member {
    char *name;
    struct url_list urls;
    uint64_t id; /* 0: not known yet */
};
/* The members of --initial-cluster, by name. */
struct boot_cluster {
    struct boot_member *list;
    size_t count;
};

/* 0, or -EINVAL with *ret_error (free()). */
int boot_cluster_parse(const char *text, struct boot_cluster *ret, char **ret_error);
void boot_cluster_fini(struct boot_cluster *c);
char *boot_cluster_text(const struct boot_cluster *c); /* "a=http://x:1,b=..." sorted; free() */
struct boot_member *boot_cluster_find(const struct boot_cluster *c, const char *name);

/* Whether `name` may be a member with these advertised peer URLs. Names in URLs that differ are
 * resolved, so this may block. */
int boot_cluster_check(const struct boot_cluster *c, const char *name,
                       const struct url_list *advertised, char **ret_error);
/* Fills the ids of a new cluster. */
uint64_t boot_cluster_derive(struct boot_cluster *c, const char *token);

/* Data of the log's first entries: one configuration entry per member, ascending by id. `ret_ends`
 * (count of them) are offsets in `b` where each entry's data ends. */
void boot_cluster_entries(struct boot_cluster *c, struct buf *b, size_t *ret_ends);
/* Appends the members as named voters (proto_member), ascending by id. A restored member
 * begins with this configuration. */
void boot_cluster_members(struct boot_cluster *c, struct buf *b);

#endif
