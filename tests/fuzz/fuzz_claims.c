/*
 * What members claim about their logs, in messages and in the file of notes, whose CRC is appended
 * here; and their pages of tokens and samples. An accepted claim must encode to the same bytes.
 */
#include <assert.h>

#include "gatewayd/status/sampler.h"
#include "lib/util/hash/crc32c.h"
#include "lib/wire/wire.h"
#include "raftd/logs/fork_rules.h"
#include "raftd/logs/known_logs.h"
#include "raftd/logs/proof.h"
#include "raftd/logs/vouches.h"
#include "raftd/logs/repair_rules.h"
#include "stored/auth/token_page.h"
#include "tests/fuzz/fuzz_input.h"

enum part { CLAIMS, NOTES, GRANT, FORK, PAGE };
enum { CLUSTER = 7 };

static void read_claims(struct bytes input)
{
    CLEANUP(buf_fini) struct buf again = BUF_INIT, file = BUF_INIT;
    struct log_claim claims[KNOWN_LOGS_MAX];
    struct known_logs known = {0};
    size_t count;
    int r;

    if (log_claims_decode(input, claims, &count) != 0)
        return;
    for (size_t i = 0; i < count; i++) {
        log_claim_encode(&again, &claims[i]);
        known_logs_are_of_other_history(&known, &claims[i], claims, count);
        known_logs_have_other_marks(&known, claims, count);
        known_logs_judge_own(&claims[0], &claims[i]);
        rejoin_can_succeed(&claims[i]);
        if (i % 2 == 0)
            known_logs_take(&known, &claims[i]);
        else
            known_logs_hear(&known, &claims[i]);
    }
    assert(bytes_eq(buf_bytes(&again), input));
    known_logs_encode(&known, CLUSTER, &file);
    r = known_logs_decode(buf_bytes(&file), CLUSTER, &known);
    assert(r == 0); /* Otherwise a peer could keep this member from starting again. */
}

static void read_notes(struct bytes input)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT, again = BUF_INIT;
    struct known_logs known;

    known_logs_decode(input, CLUSTER, &known);
    buf_append_bytes(&file, input);
    wire_put_u32(&file, crc32c(0, input.data, input.len));
    if (known_logs_decode(fuzz_fit(&file), CLUSTER, &known) != 0)
        return;
    known_logs_encode(&known, CLUSTER, &again);
    assert(bytes_eq(buf_bytes(&again), buf_bytes(&file)));
}

static void read_grant(struct bytes input)
{
    CLEANUP(buf_fini) struct buf again = BUF_INIT;
    struct rejoin_grant grant;

    if (rejoin_grant_decode(input, &grant) != 0)
        return;
    rejoin_grant_encode(&again, &grant);
    assert(bytes_eq(buf_bytes(&again), input));
}

static void read_proofs(struct bytes input)
{
    CLEANUP(proof_fini) struct proof p = {0};
    struct wire_reader r = wire_reader(input);
    struct proof_record m;

    while (proof_record_read(&r, &m)) {
        proof_inherit(&p, &m, &(struct proof){.through = m.id, .is_current = true});
        p.claimed = m.through;
        proof_check(&p, false, &m, 0);
        fuzz_touch(proof_record_of(&p, m.id, true).checksums);
    }
}

static void read_fork(struct bytes input)
{
    CLEANUP(fork_claim_fini) struct fork_claim claim = {0};
    CLEANUP(buf_fini) struct buf again = BUF_INIT;
    struct wire_reader r = wire_reader(input);
    struct vouched_list vouched;

    read_proofs(input);
    if (vouched_list_decode(&r, &vouched) == 0)
        assert(vouched.ids[PEERS_MAX] == 0);
    if (fork_claim_decode(input, &claim) != 0)
        return;
    for (size_t i = 0; i < claim.removed_count; i++)
        assert(fork_claim_has_removed(&claim, claim.removed[i]));
    fork_claim_encode(&again, &claim);
    assert(bytes_eq(buf_bytes(&again), input));
}

static void read_page(struct bytes input)
{
    struct samples_part samples;
    struct token_page tokens;

    if (token_page_read(input, &tokens) == 0)
        fuzz_touch(tokens.records);
    if (samples_part_decode(input, &samples) == 0)
        samples_part_value(&samples, samples.last_slot, samples.series_count - 1);
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {[CLAIMS] = read_claims,
                                       [NOTES] = read_notes,
                                       [GRANT] = read_grant,
                                       [FORK] = read_fork,
                                       [PAGE] = read_page};

    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

static void seed(struct fuzz_corpus *c)
{
    static const struct log_claim list[] = {
        {1, 2, 3, 1, 5}, {1, 2, 4, 5, 9}, {1, 2, 5, 6, 7}, {8, 8, 0, 0, 0}};
    static const uint8_t zeros[40];
    CLEANUP(buf_fini) struct buf claims = BUF_INIT, notes = BUF_INIT, grant = BUF_INIT,
                                 fork = BUF_INIT;
    struct known_logs known = {0};

    for (size_t i = 0; i < ARRAY_LEN(list); i++) {
        log_claim_encode(&claims, &list[i]);
        known_logs_hear(&known, &list[i]);
    }
    fuzz_add_kind(c, CLAIMS, buf_bytes(&claims));
    known_logs_encode(&known, CLUSTER, &notes);
    fuzz_add_kind(c, NOTES, bytes_of(notes.data, notes.len - sizeof(uint32_t)));
    rejoin_grant_encode(&grant, &(struct rejoin_grant){1, 2, 3, BYTES_LIT("members")});
    fuzz_add_kind(c, GRANT, buf_bytes(&grant));
    fork_claim_encode(&fork, &(struct fork_claim){.last = 9,
                                                  .commit = 8,
                                                  .term_count = 2,
                                                  .terms = {{5, 2, {9, 7}}, {1, 1, {0, 0}}},
                                                  .removed_count = 2,
                                                  .removed = (raft_id[]){3, 4}});
    fuzz_add_kind(c, FORK, buf_bytes(&fork));
    fuzz_add_kind(c, PAGE, bytes_of(zeros, 27)); /* no samples */
    fuzz_add_kind(c, PAGE, bytes_of(zeros, 33)); /* no tokens */
}

const struct fuzz_target fuzz_claims = {
    .name = "claims", .runs = 20000, .long_runs = 200000, .seed = seed, .run = run};
