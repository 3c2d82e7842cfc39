/*
 * The healer replaces lost members while this member leads. It counts how long each member has been
 * away, collects the offers of spares, and logs and proposes the steps that replacement.h decides.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_HEALER_H
#define CONCLAVE_RAFTD_MEMBERS_HEALER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "raftd/members/replacement.h"

struct healer;
struct proto_conf_change;
struct raft;
struct raftd_members;
struct spare;

struct healer_args {
    const struct raftd_members *members; /* borrowed */
    uint64_t replace_after_ms;           /* 0: no member is replaced */
    uint64_t heartbeat_ms, election_ms;
    bool (*is_there)(void *user, uint64_t id);
    uint64_t (*find_fork_risk)(void *user, uint64_t id); /* as in reconfig.h */
    /* True: the change has entered the log. */
    bool (*propose)(void *user, const struct proto_conf_change *change);
    void *user;
    /* Such a member is connected but counts as away. May be NULL. */
    bool (*is_under_repair)(void *repair_user, uint64_t id);
    void *repair_user;
};

struct healer *healer_new(const struct healer_args *args);
void healer_free(struct healer *h);
/* `refusal` is the result of admission_check. It also withdraws an earlier offer at these URLs. */
void healer_on_offer(struct healer *h, struct bytes peer_urls, const char *refusal,
                     uint64_t now_ms);
/* To be called once per heartbeat interval. */
void healer_tick(struct healer *h, const struct raft *raft, uint64_t now_ms);
/* `user` is the healer. This holds from a tick as the leader until the end of that turn. */
struct replacement_health healer_health_of(void *user, uint64_t id);
size_t healer_spare_count(const struct healer *h);
/* Returns their number. `ret` has room for SPARES_MAX, and is valid during this turn. */
size_t healer_list_spares(const struct healer *h, const struct spare **ret);
uint64_t healer_replaced_count(const struct healer *h);

#endif
