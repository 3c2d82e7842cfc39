/*
 * The leader's gate for membership changes. A change enters the log when the rules of
 * members/reconfig.h allow it, no other change is under way, and stored has given up local reads.
 */
#ifndef CONCLAVE_RAFTD_REQUESTS_CHANGES_H
#define CONCLAVE_RAFTD_REQUESTS_CHANGES_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct changes;
struct consensus;
struct hashes;
struct known_tables;
struct peer_logs;
struct peers;
struct proto_conf_change;
struct raftd_members;
struct raftd_self;
struct role;
struct states;

struct changes_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct peers *peers;
    const struct raftd_members *members;
    struct known_tables *tables;
    struct peer_logs *logs;
    const struct states *states;
    const struct hashes *hashes;
    struct role *role;
};

struct changes *changes_new(const struct changes_args *args);
void changes_free(struct changes *ch);
/* Appends a client's change. Returns 0, -EAGAIN if the change has to wait, or a refusal's
 * outcome. */
int changes_append(struct changes *ch, struct bytes payload);
/* On the leader: whether the member's removal is in the log. It may not hear of later entries. */
bool changes_member_is_leaving(const struct changes *ch, uint64_t id);
/* This member has handed over for its own removal, and that request may still be waiting. */
bool changes_has_handed_over(const struct changes *ch);

/* The callbacks of the healer (members/healer.h); `user` is this object. */
bool changes_member_is_there(void *user, uint64_t id);
uint64_t changes_find_fork_risk(void *user, uint64_t id);
bool changes_append_own(void *user, const struct proto_conf_change *change);

/* The further callbacks of the registrar (members/registrar.h). */
int changes_try_own(void *user, const struct proto_conf_change *change);
char *changes_describe_wait(void *user, const struct proto_conf_change *change, int result);

#endif
