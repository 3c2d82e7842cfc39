/*
 * Exchanges hashes with the other members. The chain hash covers the executed entries, and
 * tells each member by itself whether it differs from most others. The contents hash covers
 * everything in the keyspace; it is only collected here, and upkeep/ judges it.
 * The fingerprint covers some state that neither of them does (fingerprints.h).
 */
#ifndef CONCLAVE_RAFTD_KEYSPACE_HASHES_H
#define CONCLAVE_RAFTD_KEYSPACE_HASHES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/proto/raftd_stored.h"

struct differences;
struct hashes;
struct peer_hash;
struct peers;
struct proto_contents;
struct raftd_members;
struct raftd_self;

struct hashes_args {
    const struct raftd_self *self;
    struct peers *peers;
    const struct raftd_members *members;
    struct differences *differences;
};

struct hashes *hashes_new(const struct hashes_args *args);
void hashes_free(struct hashes *h);

/* While this is set, the others are told no hashes, so this member counts for none of their majorities. */
void hashes_withhold(struct hashes *h, bool is_withheld);
/* Takes stored's chain hash as of an applied index. */
void hashes_note_chain(struct hashes *h, uint64_t index, uint64_t chain_hash);
/* Takes stored's contents hash, and tells the other members at once. */
void hashes_note_contents(struct hashes *h, const struct proto_contents *m);
/* Likewise its fingerprint; one with index 0 when stored is down. */
void hashes_note_fingerprint(struct hashes *h, const struct proto_fingerprint *m);
/* Takes whether this member's keyspace is a copy that proves nothing (upkeep/comparison.h). */
void hashes_note_copy(struct hashes *h, bool is_copy);
void hashes_on_peer(struct hashes *h, uint64_t from, const struct peer_hash *m);
/* Sends the applied index and its hash to all members ahead of the next interval. */
void hashes_announce(struct hashes *h);
void hashes_tick(struct hashes *h);
/* Forgets another member's hashes, or all, because that keyspace or this one is being replaced. */
void hashes_forget(struct hashes *h, uint64_t id);
void hashes_reset(struct hashes *h);

/* The index up to which more than half of the voters are known to have this member's chain; 0: none. */
uint64_t hashes_confirmed_index(const struct hashes *h);
/* Whether that holds up to `index` by the hashes alone that have come since that time. */
bool hashes_is_confirmed_since(const struct hashes *h, uint64_t index, uint64_t since_ms);
/* Whether any member, this one included, has reported such a copy. */
bool hashes_is_copy(const struct hashes *h, uint64_t id);
/* Whether a member's chain was last compared after that index, and was equal to this member's. */
bool hashes_chain_agrees(const struct hashes *h, uint64_t id, uint64_t after_index);
/* Whether a member's chain differs, and a majority has had this member's since. */
bool hashes_is_outvoted(const struct hashes *h, uint64_t id);
/* Whether a member's keyspace may replace this one. If this one has a difference, it must be one with a
 * vote: a learner or a copy may have the opponent's data, and know nothing of the difference. */
bool hashes_may_be_source(const struct hashes *h, uint64_t id);
/* Whether the connected voters may yet prove to have a majority for one chain. A difference of the
 * chains must exist (differences.h). */
bool hashes_may_find_majority(const struct hashes *h);
/* The first index at which a member's chain was seen to differ; 0: it does not differ. */
uint64_t hashes_differs_since(const struct hashes *h, uint64_t id);
/* Whether this member's chain differs from most others. */
bool hashes_diverged(const struct hashes *h);
/* Whether it does, or no majority has settled a difference in time (differences.h). It then refuses linearizable
 * reads and writes. */
bool hashes_forbid_reads(const struct hashes *h);
/* Lists the members whose chain differs from this member's, at most RAFT_MEMBERS_MAX. */
size_t hashes_list_different(const struct hashes *h, uint64_t *ret_ids);
/* The newest contents hash of any member, this one included. It is all zero if there is none. */
struct proto_contents hashes_contents_of(const struct hashes *h, uint64_t id);
/* Whether the voters' fingerprints have been judged, and had the same count of grants. */
bool hashes_counts_agree(const struct hashes *h);
/* Whether all voters had this member's fingerprint then, or a majority without the copies. */
bool hashes_fingerprint_is_confirmed(const struct hashes *h);
/* The entry of those fingerprints if they differed and none could overrule another; else 0. */
uint64_t hashes_disputed_index(const struct hashes *h);
/* The voter whose keyspace should replace this member's, by the fingerprints; 0: none. */
uint64_t hashes_reference(const struct hashes *h);
/* Whether the keyspace is to be discarded now. If so, no newer fingerprint is reported until stored
 * restarts, so that a keyspace that is being discarded cannot become the reference. */
bool hashes_yield_to_reference(struct hashes *h);
uint64_t hashes_mismatch_count(const struct hashes *h);

#endif
