/*
 * The member table as a value: the members with their URLs, and the rules for changing them. Every
 * member applies the same configuration entries in the same order, and so has the same table. Names
 * and client URLs come from stored. Removed members stay, so that no id is reused.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_TABLE_H
#define CONCLAVE_RAFTD_MEMBERS_TABLE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/proto/entry.h"
#include "lib/util/buf.h"
#include "lib/util/net/url.h"
#include "raftd/core/raft.h"

struct raftd_member {
    uint64_t id;
    bool is_learner, removed;
    char *name;
    struct url_list peer_urls;
    char *client_urls;
};
struct raftd_members {
    struct raftd_member *list;
    size_t count;
};

static inline bool raftd_member_is_voter(const struct raftd_member *m)
{
    return m != NULL && !m->removed && !m->is_learner;
}

void raftd_members_fini(struct raftd_members *m);
/* Appends the list in the form that etcd gives to proxies at the peer port. */
void raftd_members_json(const struct raftd_members *m, struct buf *out);
/* Replaces the table with a proto_member list. On -EBADMSG the table is unchanged. */
int raftd_members_load(struct raftd_members *m, struct bytes list);
/* Takes names and client URLs of members that are known already. -EBADMSG. */
int raftd_members_update(struct raftd_members *m, struct bytes list);
void raftd_members_encode(const struct raftd_members *m, struct buf *b);
struct raftd_member *raftd_members_find(const struct raftd_members *m, uint64_t id);
bool raftd_members_is_removed(const struct raftd_members *m, uint64_t id); /* false if unknown */
/* 0 when the change was made; else OUT_MEMBER_EXIST, OUT_PEER_URL_EXIST, OUT_MEMBER_NOT_FOUND,
 * OUT_MEMBER_NOT_LEARNER, OUT_MEMBER_BAD_URLS, OUT_MEMBER_NOT_ENOUGH_STARTED (the last voter),
 * OUT_TOO_MANY_LEARNERS (the table is full). */
int raftd_members_apply(struct raftd_members *m, const struct proto_conf_change *c);
int raftd_members_check(const struct raftd_members *m, const struct proto_conf_change *c);
bool raftd_members_urls_are_free(const struct raftd_members *m, struct bytes peer_urls);
/* Whether the table is loaded and has no voter other than `id`. */
bool raftd_members_is_sole_voter(const struct raftd_members *m, uint64_t id);
bool raftd_members_is_one_of_two_voters(const struct raftd_members *m, uint64_t id);
/* Whether `m` has a removed member that `other` does not list as removed. */
bool raftd_members_has_further_removal(const struct raftd_members *m,
                                       const struct raftd_members *other);
/* Counts the additions and removals of voters that have made this table. */
uint64_t raftd_members_version(const struct raftd_members *m);
/* Counts the members other than `id` that are not removed. */
size_t raftd_members_count_others(const struct raftd_members *m, uint64_t id);
/* Lists the voters and learners for the core. */
void raftd_members_conf(const struct raftd_members *m, struct raft_conf *ret);
/* Translates a change into the core's terms. */
enum raft_conf_op raftd_members_conf_op(enum proto_conf_op op);

#endif
