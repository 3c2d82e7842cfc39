/* The rules of uploader_role.h, one `if` for each. */
#include "archive/upload/uploader_role.h"

#include "lib/util/macros.h"

enum {
    QUIET_PERIODS = 4,   /* between two requests about an idle cluster */
    SILENT_PERIODS = 10, /* after which the uploader of an idle cluster is replaced */
    BACKLOG_PERIODS = 4, /* in which a member that catches up may confirm its quorum */
    SLOW_FACTOR = 8,     /* An uploader that makes progress may lag this many times longer. */
    DOUBLINGS_MAX = 3,   /* of the wait, by takeovers that did not help */
};

static bool head_lacks(const struct uploader_facts *f, struct uploader_position wanted)
{
    return f->head.revision < wanted.revision || f->head.lease_index < wanted.lease_index;
}

struct uploader_state uploader_track(struct uploader_state state,
                                     const struct uploader_facts *facts, uint64_t now_ms)
{
    if (!facts->has_feed && !head_lacks(facts, state.awaited)) {
        state.awaited = facts->member;
        state.awaited_ms = now_ms;
        state.takeovers = 0;
    }
    if (facts->has_feed && facts->has_quorum)
        state.cut_off_ms = 0;
    if (facts->has_feed && !facts->has_quorum && !facts->has_revisions)
        state.cut_off_ms = now_ms;
    return state;
}

/* ---- as a standby ---- */

enum takeover_reason uploader_takeover_reason(const struct uploader_state *state,
                                              const struct uploader_facts *facts, uint64_t now_ms)
{
    uint64_t period = facts->period_ms, unchanged_ms = now_ms - state->changed_ms;
    uint64_t allowed_ms = (period + (2 + facts->rank) * period / 4)
                          << MIN(state->takeovers, (unsigned int)DOUBLINGS_MAX);
    bool lags = head_lacks(facts, state->awaited);

    if (state->changed_ms == 0) /* The head has not been read yet. */
        return TAKEOVER_NONE;
    if (facts->head.revision == 0)
        return facts->has_quorum && unchanged_ms >= facts->rank * period / 2 ? TAKEOVER_NO_HEAD
                                                                             : TAKEOVER_NONE;
    if (facts->head_names_member)
        return TAKEOVER_OWN_HEAD;
    if (lags && now_ms - MAX(state->awaited_ms, state->changed_ms) >= allowed_ms)
        return TAKEOVER_STALLED;
    if (lags && now_ms - state->awaited_ms >= SLOW_FACTOR * allowed_ms)
        return TAKEOVER_SLOW;
    if (facts->has_quorum && unchanged_ms >= (SILENT_PERIODS + facts->rank) * period)
        return TAKEOVER_SILENT;
    return TAKEOVER_NONE;
}

static struct uploader_decision decide_as_standby(const struct uploader_state *s,
                                                  const struct uploader_facts *f, uint64_t now_ms)
{
    enum takeover_reason reason = uploader_takeover_reason(s, f, now_ms);
    uint64_t pause_ms = head_lacks(f, f->member) ? f->period_ms / 2 : QUIET_PERIODS * f->period_ms;

    if (f->is_final)
        return (struct uploader_decision){.action = UPLOADER_WAIT};
    if (reason != TAKEOVER_NONE)
        return (struct uploader_decision){.action = UPLOADER_TAKE_OVER, .reason = reason};
    if (s->read_ms == 0 || now_ms - s->read_ms >= pause_ms)
        return (struct uploader_decision){.action = UPLOADER_READ_HEAD};
    return (struct uploader_decision){.action = UPLOADER_WAIT};
}

/* ---- as the uploader ---- */

/* Steps are a quarter of a period apart, so a slightly early step must count. */
static bool has_period_passed(const struct uploader_facts *f, uint64_t since_ms, uint64_t now_ms)
{
    return now_ms - since_ms >= f->period_ms * 7 / 8;
}

/* Revisions that arrive without a quorum are a backlog, whose times only the leader knows. */
static bool awaits_quorum(const struct uploader_state *s, const struct uploader_facts *f,
                          uint64_t now_ms)
{
    return !f->has_quorum && f->has_revisions && !f->is_final && s->cut_off_ms != 0 &&
           now_ms - s->cut_off_ms < BACKLOG_PERIODS * f->period_ms;
}

static bool is_segment_due(const struct uploader_state *s, const struct uploader_facts *f,
                           uint64_t now_ms)
{
    if (f->has_sealed_segment)
        return true;
    return f->has_revisions && (f->is_segment_full || f->has_lost_revisions || f->is_final ||
                                has_period_passed(f, s->sealed_ms, now_ms));
}

static bool are_leases_due(const struct uploader_state *s, const struct uploader_facts *f,
                           uint64_t now_ms)
{
    return f->has_lease_changes &&
           (f->is_lease_log_full || f->is_final || has_period_passed(f, s->published_ms, now_ms));
}

static bool is_idle_time_due(const struct uploader_state *s, const struct uploader_facts *f,
                             uint64_t now_ms)
{
    /* The longer the cluster has been idle, the less often the head says so. */
    uint64_t quiet_ms =
        MIN(MAX(s->published_ms - s->sealed_ms, f->period_ms), QUIET_PERIODS * f->period_ms);

    if (!f->has_quorum || f->member.revision != f->head.revision || !f->is_feed_checked ||
        !f->are_leases_read)
        return false;
    return f->is_final || are_leases_due(s, f, now_ms) || !f->head_has_time ||
           now_ms - s->published_ms >= quiet_ms;
}

static enum uploader_action next_upload(const struct uploader_state *s,
                                        const struct uploader_facts *f, uint64_t now_ms)
{
    if (awaits_quorum(s, f, now_ms))
        return UPLOADER_WAIT;
    if (is_segment_due(s, f, now_ms))
        return UPLOADER_UPLOAD_SEGMENT;
    if (f->has_lost_revisions)
        return UPLOADER_RECORD_GAP;
    if (is_idle_time_due(s, f, now_ms))
        return UPLOADER_CONFIRM_IDLE;
    if (are_leases_due(s, f, now_ms))
        return UPLOADER_UPLOAD_LEASES;
    if (s->is_unpublished)
        return UPLOADER_PUBLISH_HEAD;
    if (now_ms - s->read_ms >= (QUIET_PERIODS + 1) * f->period_ms)
        return UPLOADER_READ_HEAD;
    return UPLOADER_WAIT;
}

static struct uploader_decision decide_as_uploader(const struct uploader_state *s,
                                                   const struct uploader_facts *f, uint64_t now_ms)
{
    return (struct uploader_decision){
        .action = next_upload(s, f, now_ms),
        .skips_comparison =
            f->is_final && (is_segment_due(s, f, now_ms) || are_leases_due(s, f, now_ms)),
    };
}

struct uploader_decision uploader_decide(const struct uploader_state *state,
                                         const struct uploader_facts *facts, uint64_t now_ms)
{
    if (state->role == UPLOADER_STANDBY)
        return decide_as_standby(state, facts, now_ms);
    if (state->role == UPLOADER_UPLOADING)
        return decide_as_uploader(state, facts, now_ms);
    /* This is the last chance for what the feed holds. The action reads the head first, and uploads
     * nothing if the member is still displaced then. */
    if (facts->is_final && facts->has_feed)
        return decide_as_uploader(state, facts, now_ms);
    return (struct uploader_decision){.action = UPLOADER_WAIT};
}

enum head_verdict uploader_judge_head(int64_t own_revision, int64_t found_revision,
                                      bool is_own_head)
{
    if (found_revision < own_revision)
        return HEAD_IS_BEHIND;
    return is_own_head ? HEAD_IS_OWN : HEAD_IS_TAKEN;
}
