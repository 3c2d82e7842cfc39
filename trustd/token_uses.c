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

static bool holds(const struct trustd *t, const json_t *claim)
{
    /* A removed member admits nobody any more. */
    return !field_flag(claim, "revoked") &&
           (field_flag(claim, "settled") ||
            !field_flag(registry_get(t->registry, "hosts", field_text(claim, "by")), "removed"));
}

/* By key, because a host may repeat its request at another member. */
static size_t count(const struct trustd *t, const char *token, const char *except, bool with_open)
{
    json_auto_t *keys = json_object();
    const char *id;
    json_t *claim;

    trustd_assert_locked();
    json_object_foreach(registry_table(t->registry, "claims"), id, claim) {
        if (field_is(claim, "token", token) && !field_is(claim, "key", except) && holds(t, claim) &&
            (with_open || field_flag(claim, "settled")))
            json_object_set(keys, field_text(claim, "key"), json_true());
    }
    return json_object_size(keys);
}

size_t token_uses_count(const struct trustd *t, const char *token)
{
    return count(t, token, "", false);
}

static size_t limit_of(const struct trustd *t, const char *token)
{
    return (size_t)field_number(registry_get(t->registry, "tokens", token), "uses");
}

int token_uses_check(const struct trustd *t, struct request *r)
{
    const char *token = field_text(r->in, "id");
    size_t limit = limit_of(t, token);

    if (limit == 0 || count(t, token, r->caller, false) < limit)
        return 0;
    return trust_fail(&r->error, TRUST_DENIED, "the token %s is used up: it admits %zu host%s",
                      token, limit, limit == 1 ? "" : "s");
}

static int fail_crowded(struct request *r)
{
    return trust_fail(&r->error, TRUST_BUSY,
                      "other hosts are joining with the remaining uses of the token %s, or were "
                      "doing so at a member that is down",
                      field_text(r->in, "id"));
}

static int check_room(const struct trustd *t, struct request *r)
{
    const char *token = field_text(r->in, "id");

    if (token_uses_check(t, r) < 0)
        return -1;
    if (count(t, token, r->caller, true) < limit_of(t, token))
        return 0;
    return fail_crowded(r);
}

int token_uses_claim(struct trustd *t, struct request *r, char ret_id[PKI_ID_BYTES])
{
    const char *token = field_text(r->in, "id");

    *ret_id = '\0';
    if (limit_of(t, token) == 0)
        return 0;
    if (check_room(t, r) < 0)
        return -1;
    pki_random_hex(ret_id, TRUST_TOKEN_SECRET_DIGITS + 1);
    registry_put(t->registry, "claims", ret_id,
                 json_pack("{ss ss ss}", "token", token, "key", r->caller, "by", t->self.key_id),
                 time(NULL));
    if (sync_after(t, r) < 0)
        return -1;
    if (check_room(t, r) == 0)
        return 0;
    /* Rivals that both withdraw must not come back in step. */
    token_uses_end(t, ret_id, false);
    trustd_pause(t);
    usleep(arc4random_uniform(BACK_OFF_MS_MAX) * 1000);
    return trustd_resume(t, &r->error) < 0 ? -1 : fail_crowded(r);
}

void token_uses_end(struct trustd *t, const char *id, bool is_used)
{
    json_t *claim = registry_get(t->registry, "claims", id);

    trustd_assert_locked();
    if (claim != NULL)
        registry_mark(claim, is_used ? "settled" : "revoked");
}

void token_uses_withdraw_open(struct trustd *t)
{
    const char *id;
    json_t *claim;

    json_object_foreach(registry_table(t->registry, "claims"), id, claim) {
        if (field_is(claim, "by", t->self.key_id) && !field_flag(claim, "settled"))
            token_uses_end(t, id, false);
    }
}
