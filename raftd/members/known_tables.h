/*
 * The newest member table that each member is known to have, by its version
 * (raftd_members_version). It tells a leader which removals an absent member has missed.
 *
 * Members pass their notes on, so that each leader knows what an earlier one has relied on. They are
 * kept in member/known-tables. A note that is lost or old only makes the leader refuse more, so the
 * file is not synced.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_KNOWN_TABLES_H
#define CONCLAVE_RAFTD_MEMBERS_KNOWN_TABLES_H

#include <stdint.h>

struct buf;
struct known_tables;
struct loop;
struct raftd_members;
struct wire_reader;

struct known_tables *known_tables_new(struct loop *loop, const char *member_dir);
void known_tables_free(struct known_tables *k);

/* That member votes in no table before `members`. */
void known_tables_note(struct known_tables *k, const struct raftd_members *members, uint64_t id);
/* `members` is the first table in which that member votes. */
void known_tables_note_voter(struct known_tables *k, const struct raftd_members *members,
                             uint64_t id);
/* Returns the last such member of this process, or 0, and the version of that table. */
uint64_t known_tables_newest_voter(const struct known_tables *k, uint64_t *ret_version);
/* If `members` lists just the founders of that cluster, notes the table that they all began with. */
void known_tables_note_founders(struct known_tables *k, const struct raftd_members *members,
                                uint64_t cluster_id);
void known_tables_encode(const struct known_tables *k, struct buf *b);
/* Takes the notes of another member, as far as `r` has any. */
void known_tables_hear(struct known_tables *k, const struct raftd_members *members,
                       struct wire_reader *r);
/* A member without a note is taken to have missed all that it can have missed. */
uint64_t known_tables_version(const struct known_tables *k, uint64_t id);

#endif
