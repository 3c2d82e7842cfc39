/* Judges, merges and encodes claims about logs. */
#include "raftd/logs/known_logs.h"

#include <assert.h>
#include <errno.h>
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/sim_bug.h"
#include "lib/wire/wire.h"
#include "raftd/wal/wal.h"

enum {
    FILE_MAGIC = 0x474c4e43, /* "CNLG" */
    FILE_VERSION = 1,
};

/* A log that exists twice is noted with the last batch of its epoch. No copy reaches that, as each
 * lacks the promises of the other, but the log that a repair creates in the next epoch does. */
static uint64_t end_of_epoch(uint64_t batch)
{
    return batch | (WAL_EPOCH_BATCHES - 1);
}

static struct log_claim *find(struct known_logs *k, uint64_t member)
{
    for (size_t i = 0; i < k->count; i++) {
        if (k->list[i].member == member)
            return &k->list[i];
    }
    return NULL;
}

const struct log_claim *known_logs_find(const struct known_logs *k, uint64_t member)
{
    return find((struct known_logs *)k, member);
}

enum log_verdict known_logs_judge(const struct known_logs *k, const struct log_claim *c)
{
    const struct log_claim *known = known_logs_find(k, c->member);

    if (known == NULL)
        return LOG_IS_NEW;
    if (known->log != c->log)
        return SIM_BUG(BLANK_VOTER) ? LOG_IS_NEW : LOG_IS_OTHER;
    if (SIM_BUG(OLDER_VOTER))
        return LOG_IS_KNOWN;
    if (known->to == end_of_epoch(known->to))
        return c->to > known->to ? LOG_IS_KNOWN : LOG_IS_OLDER;
    if (known->process == c->process || known->from == 0 || c->from == 0 || c->from >= known->to)
        return LOG_IS_KNOWN;
    return LOG_IS_OLDER;
}

enum log_verdict known_logs_judge_own(const struct log_claim *known, const struct log_claim *own)
{
    struct known_logs theirs = {.list = {*known}, .count = 1};

    if (known->log == own->log && known->process == own->process && known->to > own->to)
        return LOG_IS_OLDER;
    return known_logs_judge(&theirs, own);
}

bool known_logs_are_of_other_history(const struct known_logs *k, const struct log_claim *own,
                                     const struct log_claim *claims, size_t count)
{
    bool differs = false;

    for (size_t i = 0; i < count; i++) {
        const struct log_claim *known =
            claims[i].member == own->member ? own : known_logs_find(k, claims[i].member);

        if (known != NULL && known->log == claims[i].log)
            return false;
        differs = differs || (i != 0 && known != NULL);
    }
    return differs;
}

/* log_claims_decode refuses any other, so one such note would void the whole file. */
static void assert_is_valid(const struct log_claim *c)
{
    assert(c->member != 0);
    assert(c->log != 0);
    assert(c->from <= c->to);
}

static void set(struct known_logs *k, const struct log_claim *c)
{
    struct log_claim *known = find(k, c->member);

    assert_is_valid(c);
    if (known == NULL) {
        if (k->count == KNOWN_LOGS_MAX)
            return; /* The table has more rows than a cluster can have members. */
        known = &k->list[k->count++];
    }
    *known = *c;
}

enum log_verdict known_logs_take(struct known_logs *k, const struct log_claim *c)
{
    enum log_verdict verdict = known_logs_judge(k, c);
    struct log_claim *known = find(k, c->member);

    switch (verdict) {
    case LOG_IS_NEW:
        set(k, c);
        k->changes++;
        k->moves++;
        break;
    case LOG_IS_KNOWN:
        /* A process that has written nothing has promised nothing. It may run on a copy beside
         * the right process, and therefore does not take that one's place. */
        if (known->process == c->process ? known->to >= c->to : c->to == c->from)
            break;
        assert_is_valid(c);
        assert(c->log == known->log);
        /* A note on durable batches never goes back. */
        assert(c->to > known->to || c->from == 0 || known->from == 0 || SIM_BUG(OLDER_VOTER));
        k->moves++;
        if (known->process != c->process)
            k->changes++; /* This note exposes a copy from before the restart. */
        *known = *c;
        break;
    case LOG_IS_OTHER:
    case LOG_IS_OLDER:
        break;
    }
    return verdict;
}

/* Compares the claims of two processes on one log. */
static bool overlap(const struct log_claim *a, const struct log_claim *b)
{
    return a->from != 0 && b->from != 0 && a->from < b->to && b->from < a->to;
}

static bool wrote(const struct log_claim *c)
{
    return c->to > c->from;
}

void known_logs_hear(struct known_logs *k, const struct log_claim *c)
{
    const struct log_claim *known = known_logs_find(k, c->member);
    struct log_claim better = *c;

    if (known != NULL && known->log == c->log && known->process != c->process &&
        overlap(known, c)) {
        if (!wrote(c))
            return; /* a copy that has done nothing yet */
        if (wrote(known)) {
            better.to = end_of_epoch(MAX(known->to, c->to));
            better.process = 0; /* Neither of the two is the right one. */
        }
    } else if (known != NULL && known->to >= c->to) {
        /* The note is of an earlier process, or of another log that has promised less. */
        return;
    }
    if (known != NULL && known->to == better.to)
        return;
    assert(known == NULL || better.to > known->to); /* Hearsay only makes a note stricter. */
    if (known == NULL || known->log != c->log || known->process != c->process)
        k->changes++;
    k->moves++;
    set(k, &better);
}

void known_logs_forget(struct known_logs *k, uint64_t member)
{
    struct log_claim *known = find(k, member);

    if (known == NULL)
        return;
    *known = k->list[--k->count];
    k->moves++;
}

/* ---- marks ---- */

size_t known_logs_count_marks(const struct known_logs *k)
{
    size_t count = 0;

    for (size_t i = 0; i < k->count; i++)
        count += log_claim_is_mark(&k->list[i]);
    return count;
}

void known_logs_forget_marks(struct known_logs *k)
{
    for (size_t i = k->count; i > 0; i--)
        if (log_claim_is_mark(&k->list[i - 1]))
            known_logs_forget(k, k->list[i - 1].member);
}

bool known_logs_have_other_marks(const struct known_logs *k, const struct log_claim *claims,
                                 size_t count)
{
    bool has_marks = false;

    for (size_t i = 0; i < count; i++) {
        if (!log_claim_is_mark(&claims[i]))
            continue;
        if (known_logs_find(k, claims[i].member) != NULL)
            return false;
        has_marks = true;
    }
    return has_marks && known_logs_count_marks(k) != 0;
}

/* ---- as bytes ---- */

void log_claim_encode(struct buf *b, const struct log_claim *c)
{
    wire_put_u64(b, c->member);
    wire_put_u64(b, c->log);
    wire_put_u64(b, c->process);
    wire_put_u64(b, c->from);
    wire_put_u64(b, c->to);
}

int log_claims_decode(struct bytes in, struct log_claim ret[KNOWN_LOGS_MAX], size_t *ret_count)
{
    struct wire_reader r = wire_reader(in);
    size_t count = 0;

    while (r.pos != r.end) {
        struct log_claim c = {.member = wire_get_u64(&r)};

        c.log = wire_get_u64(&r);
        c.process = wire_get_u64(&r);
        c.from = wire_get_u64(&r);
        c.to = wire_get_u64(&r);
        if (r.bad || c.member == 0 || c.log == 0 || c.from > c.to || count == KNOWN_LOGS_MAX)
            return -EBADMSG;
        ret[count++] = c;
    }
    *ret_count = count;
    return 0;
}

void known_logs_encode(const struct known_logs *k, uint64_t cluster_id, struct buf *b)
{
    size_t start = b->len;

    wire_put_u32(b, FILE_MAGIC);
    wire_put_u32(b, FILE_VERSION);
    wire_put_u64(b, cluster_id);
    for (size_t i = 0; i < k->count; i++)
        log_claim_encode(b, &k->list[i]);
    wire_put_u32(b, crc32c(0, b->data + start, b->len - start));
}

int known_logs_decode(struct bytes in, uint64_t cluster_id, struct known_logs *ret)
{
    struct known_logs k = {0};
    struct wire_reader r;
    uint32_t crc;

    if (in.len < sizeof(crc))
        return -EBADMSG;
    in.len -= sizeof(crc);
    memcpy(&crc, in.data + in.len, sizeof(crc));
    r = wire_reader(in);
    if (crc != crc32c(0, in.data, in.len) || wire_get_u32(&r) != FILE_MAGIC ||
        wire_get_u32(&r) != FILE_VERSION)
        return -EBADMSG;
    if (wire_get_u64(&r) != cluster_id || r.bad)
        return -EXDEV;
    if (log_claims_decode(wire_rest(&r), k.list, &k.count) != 0)
        return -EBADMSG;
    *ret = k;
    return 0;
}
