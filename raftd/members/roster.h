/*
 * Owns the member table of this process, and is the only object that changes it. The roster also
 * acts on this member's own row: it ends a removed member and reports a promoted spare.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_ROSTER_H
#define CONCLAVE_RAFTD_MEMBERS_ROSTER_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "lib/util/macros.h"

struct consensus;
struct known_tables;
struct raftd_members;
struct raftd_self;
struct roster;

struct roster_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct known_tables *tables;
};

struct roster *roster_new(const struct roster_args *args);
void roster_free(struct roster *ro);
/* The pointer stays valid for the roster's life. The table is empty until stored has said HELLO. */
const struct raftd_members *roster_members(const struct roster *ro);
bool roster_is_loaded(const struct roster *ro);
/* The index of the entry as of which the table was last loaded or changed. */
uint64_t roster_index(const struct roster *ro);
/* No entry after roster_index and up to this one has changed the table. */
uint64_t roster_applied(const struct roster *ro);
void roster_note_applied(struct roster *ro, uint64_t index);
/* Whether the table and the core have the same voters and learners. */
bool roster_matches_core(const struct roster *ro);

/* Replaces the table with a proto_member list from stored. Returns 0, or -EBADMSG after logging. */
int roster_load(struct roster *ro, struct bytes list, uint64_t index);
/* Takes names and client URLs from stored's MEMBERS. Returns 0 or -EBADMSG. */
int roster_update(struct roster *ro, struct bytes list);
/* Applies a proto_conf_change that stored has executed to the table and to the core. */
void roster_execute(struct roster *ro, uint64_t index, struct bytes data);

/* Whether clients find this member in the list with a name. As in etcd, writes and linearizable
 * reads wait until then, because a client of a new member may ask for the list next. */
bool roster_is_named(const struct roster *ro);
bool roster_is_removed(const struct roster *ro);
/* Ends this member for good, or makes a spare of it. `members` is the table that shows the
 * removal. */
NORETURN void roster_end_removed(struct roster *ro, const struct raftd_members *members);
/* If this member was removed, it ends a moment later, so that the others still hear from it. */
void roster_check_removed(struct roster *ro);
void roster_tick(struct roster *ro);

#endif
