/*
 * Counts the uses of a limited token exactly, although several members admit hosts at once.
 *
 * Before a member admits a host, it gives a *claim* to a majority and then counts the claims that it
 * has heard of. Of two members, at least one sees the other's. One that finds too many withdraws its
 * own, and the host tries again. A claim is `settled` together with the host's record.
 */
#include <stdlib.h>
#include <time.h>
#include <unistd.h>
#include "trustd/trustd.h"

enum { BACK_OFF_MS_MAX = 400 };

static bool holds(const struct trustd *t, struct claim_record claim)
{
    /* A removed member admits nobody any more. */
    return !claim.is_revoked && (claim.is_settled || !host_of(t, claim.by).is_removed);
}

/* By key, because a host may repeat its request at another member. */
static size_t count(const struct trustd *t, const char *token, const char *except, bool with_open)
{
    json_auto_t *keys = json_object();

    trustd_assert_locked();
    FOR_EACH_CLAIM(claim, t->registry) {
        if (strcmp(claim.token, token) == 0 && strcmp(claim.key, except) != 0 && holds(t, claim) &&
            (with_open || claim.is_settled))
            json_object_set(keys, claim.key, json_true());
    }
    return json_object_size(keys);
}

size_t token_uses_count(const struct trustd *t, const char *token)
{
    return count(t, token, "", false);
}

json_t *token_uses_group_keys(const struct trustd *t)
{
    json_t *groups = json_object();

    trustd_assert_locked();
    FOR_EACH_CLAIM(claim, t->registry) {
        if (!claim.is_settled || !holds(t, claim))
            continue;
        if (json_object_get(groups, claim.token) == NULL)
            json_object_set_new(groups, claim.token, json_object());
        json_object_set(json_object_get(groups, claim.token), claim.key, json_true());
    }
    return groups;
}

static size_t limit_of(const struct trustd *t, const char *token)
{
    return (size_t)registry_token(t->registry, token).uses;
}

int token_uses_check(const struct trustd *t, struct request *r)
{
    const char *token = r->in.join.token;
    size_t limit = limit_of(t, token);

    if (limit == 0 || count(t, token, r->caller, false) < limit)
        return 0;
    return trust_fail(
        &r->error, TRUST_DENIED,
        "the token %s is used up: it admits %zu host%s. Create another one on a member", token,
        limit, limit == 1 ? "" : "s");
}

static int fail_crowded(struct request *r)
{
    return trust_fail(&r->error, TRUST_BUSY,
                      "other hosts are joining with the remaining uses of the token %s, or were "
                      "doing so at a member that is down",
                      r->in.join.token);
}

static int check_room(const struct trustd *t, struct request *r)
{
    const char *token = r->in.join.token;

    if (token_uses_check(t, r) < 0)
        return -1;
    if (count(t, token, r->caller, true) < limit_of(t, token))
        return 0;
    return fail_crowded(r);
}

int token_uses_claim(struct trustd *t, struct request *r, char ret_id[PKI_ID_BYTES])
{
    const char *token = r->in.join.token;

    *ret_id = '\0';
    if (limit_of(t, token) == 0)
        return 0;
    if (check_room(t, r) < 0)
        return -1;
    pki_random_hex(ret_id, TRUST_TOKEN_SECRET_DIGITS + 1);
    registry_add_claim(t->registry,
                       &(struct claim_record){
                           .id = ret_id, .token = token, .key = r->caller, .by = t->self.key_id},
                       time(NULL));
    if (sync_after(t, r) < 0)
        return -1;
    if (check_room(t, r) == 0)
        return 0;
    /* Two members that both withdraw must not come back in step. */
    token_uses_end(t, ret_id, false);
    trustd_pause(t);
    usleep(arc4random_uniform(BACK_OFF_MS_MAX) * 1000);
    return trustd_resume(t, &r->error) < 0 ? -1 : fail_crowded(r);
}

void token_uses_end(struct trustd *t, const char *id, bool is_used)
{
    struct claim_record claim = registry_claim(t->registry, id);

    trustd_assert_locked();
    if (claim.exists && is_used)
        claim_mark_settled(claim);
    else if (claim.exists)
        claim_mark_revoked(claim);
}

void token_uses_withdraw_open(struct trustd *t)
{
    FOR_EACH_CLAIM(claim, t->registry) {
        if (strcmp(claim.by, t->self.key_id) == 0 && !claim.is_settled)
            token_uses_end(t, claim.id, false);
    }
}
