/*
 * Owns the member table of this process, and is the only object that changes it. It also
 * acts on this member's own row: it ends a removed member and reports a promoted spare.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_MEMBERSHIP_H
#define CONCLAVE_RAFTD_MEMBERS_MEMBERSHIP_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "lib/util/macros.h"

struct consensus;
struct known_tables;
struct raftd_members;
struct raftd_self;
struct membership;

struct membership_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct known_tables *tables;
};

struct membership *membership_new(const struct membership_args *args);
void membership_free(struct membership *ms);
/* The pointer stays valid for the life of this object. The table is empty until stored has said HELLO. */
const struct raftd_members *membership_members(const struct membership *ms);
bool membership_is_loaded(const struct membership *ms);
/* The index of the entry as of which the table was last loaded or changed. */
uint64_t membership_index(const struct membership *ms);
/* No entry after membership_index and up to this one has changed the table. */
uint64_t membership_applied(const struct membership *ms);
void membership_note_applied(struct membership *ms, uint64_t index);
/* Whether the table and the core have the same voters and learners. */
bool membership_matches_core(const struct membership *ms);

/* Replaces the table with a proto_member list from stored. Returns 0, or -EBADMSG after logging. */
int membership_load(struct membership *ms, struct bytes list, uint64_t index);
/* Takes names and client URLs from stored's MEMBERS. Returns 0 or -EBADMSG. */
int membership_update(struct membership *ms, struct bytes list);
/* Applies a proto_conf_change that stored has executed to the table and to the core. */
void membership_apply(struct membership *ms, uint64_t index, struct bytes data);

/* Whether clients find this member in the list with a name. As in etcd, writes and linearizable
 * reads wait until then, because a client of a new member may ask for the list next. */
bool membership_is_named(const struct membership *ms);
bool membership_is_removed(const struct membership *ms);
/* Ends this member for good, or makes a spare of it. `members` is the table that shows the
 * removal. */
NORETURN void membership_end_removed(struct membership *ms, const struct raftd_members *members);
/* If this member was removed, it ends a moment later, so that the others still hear from it. */
void membership_check_removed(struct membership *ms);
void membership_tick(struct membership *ms);

#endif
