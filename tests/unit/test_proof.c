/* When another member's committed entries count as part of this member's history. */
#include <criterion/criterion.h>

#include "lib/util/macros.h"
#include "raftd/logs/proof.h"

enum { ASKED = 8, NEVER = 1 << 30 };

/* The checksum of an own entry is its index. */
static void commit(struct proof *p, raft_index first, raft_index last)
{
    for (raft_index index = first; index <= last; index++)
        proof_note_entry(p, index, (uint32_t)index);
}

/* The member claimed entry 100 before it fell silent, and this one went on to `last`. */
static struct proof after_absence(raft_index last)
{
    struct proof p = {.claimed = 100};

    commit(&p, 1, 110);
    proof_check(&p, true, &(struct proof_record){0}, 110);
    cr_assert(proof_follow(&p, 110));
    commit(&p, 111, last);
    return p;
}

/* The member returns with `claimed` committed entries, of which that at `odd` is not this member's. */
static bool is_proven(struct proof *p, raft_index claimed, raft_index odd)
{
    CLEANUP(buf_fini) struct buf checksums = BUF_INIT;
    struct proof_record asked = {.id = 1, .first = claimed + 1 - ASKED};

    for (raft_index index = asked.first; index <= claimed; index++)
        wire_put_u32(&checksums, index == odd ? 0 : (uint32_t)index);
    asked.checksums = buf_bytes(&checksums);
    proof_note_gap(p);
    p->claimed = claimed;
    proof_check(p, false, &asked, NEVER);
    proof_follow(p, NEVER);
    return p->through >= claimed;
}

Test(proof, a_member_that_returns_must_have_the_same_entries)
{
    static const struct {
        raft_index own_last, claimed, odd;
        bool is_proven;
    } rows[] = {
        {500, 90, NEVER, true},
        {500, 100, NEVER, true},
        {500, 101, NEVER, true},
        {500, 101, 101, false},
        {500, 300, NEVER, true},
        {500, 300, 300, false},
        {500, 300, 293, false},
        {500, 500, NEVER, true},
        {500, 501, NEVER, false},
        {2 * PROOF_CHECKSUMS_MAX, 100 + PROOF_CHECKSUMS_MAX, NEVER, true},
        {2 * PROOF_CHECKSUMS_MAX, 101 + PROOF_CHECKSUMS_MAX, NEVER, false},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(proof_fini) struct proof p = after_absence(rows[i].own_last);

        cr_expect_eq(is_proven(&p, rows[i].claimed, rows[i].odd), rows[i].is_proven, "row %zu", i);
    }
}

Test(proof, a_restarted_member_inherits_only_from_its_own_history)
{
    static const struct {
        struct proof giver;
        raft_index claimed;
        bool is_proven;
    } rows[] = {
        {{.through = 500, .is_current = true}, 300, true},
        {{.through = 200, .is_current = true}, 200, true},
        {{.through = 200, .is_current = true}, 201, false},
        {{.through = 50, .is_current = true}, 90, false},
        {{.through = 500}, 90, false},
    };
    CLEANUP(proof_fini) struct proof given = after_absence(500);
    CLEANUP(buf_fini) struct buf records = BUF_INIT;
    struct proof_record record = proof_record_of(&given, 7, true);

    proof_record_encode(&records, &record);
    cr_assert_eq(proof_record_find(bytes_of(records.data, records.len - 1), 7).id, 0);
    record = proof_record_find(buf_bytes(&records), 7);
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(proof_fini) struct proof p = {0};

        commit(&p, 480, 500);
        proof_inherit(&p, &record, &rows[i].giver);
        cr_expect_eq(is_proven(&p, rows[i].claimed, NEVER), rows[i].is_proven, "row %zu", i);
    }
}

Test(proof, a_replaced_history_proves_nothing)
{
    CLEANUP(proof_fini) struct proof p = after_absence(500);

    proof_withdraw(&p);
    cr_expect_not(is_proven(&p, 90, NEVER));
    cr_expect_not(is_proven(&p, 300, NEVER));
}

Test(proof, one_is_owed_for_what_was_committed_when_the_contact_began)
{
    struct proof p = {.granted = 100};

    proof_note_gap(&p);
    cr_expect(proof_is_owed(&p));
    proof_check(&p, false, &(struct proof_record){0}, 101);
    cr_expect(proof_is_owed(&p));
    p.granted = 101;
    proof_check(&p, false, &(struct proof_record){0}, 200);
    cr_expect_not(proof_is_owed(&p));
}
