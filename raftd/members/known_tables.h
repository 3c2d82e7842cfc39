/*
 * The newest member table that each other member is known to have applied, by its version
 * (raftd_members_version). It tells a leader which removals an absent member has missed.
 *
 * The notes are kept in member/known-tables. A note that is lost or old only makes the leader more
 * careful, so the file is not synced.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_KNOWN_TABLES_H
#define CONCLAVE_RAFTD_MEMBERS_KNOWN_TABLES_H

#include <stdint.h>

struct known_tables;
struct loop;
struct raftd_members;

struct known_tables *known_tables_new(struct loop *loop, const char *member_dir);
void known_tables_free(struct known_tables *k);

/* That member has applied `members`. */
void known_tables_note(struct known_tables *k, const struct raftd_members *members, uint64_t id);
/* `members` is the first table that has that member, so it votes in no earlier one. */
void known_tables_note_addition(struct known_tables *k, const struct raftd_members *members,
                                uint64_t id);
/* A member without a note is taken to have missed every removal. */
uint64_t known_tables_version(const struct known_tables *k, uint64_t id);

#endif
