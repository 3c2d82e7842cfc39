/*
 * The table of operations, and the steps that every request takes.
 *
 * Seven operations respond without a majority, because the cluster could not recover otherwise:
 * `refresh` renews the caller's own certificate, `overview` says what is wrong, and `sync` hands a
 * CA host the copy that it is entitled to. A copy that lacks a CA host's removal has no CA made since.
 * `announce`, `introduce` and `declare-lost` only note where their caller is, and `locate` looks for
 * its caller's original.
 */
#include <assert.h>
#include <string.h>
#include "lib/log/log.h"
#include "lib/util/clock.h"
#include "trustd/trustd.h"

enum { REPETITION_MS = 10000 };

static const struct operation operations[] = {
    {"ca", ANYBODY, NEEDS_NOTHING, requests_decode_ca, op_ca, NULL, 0},
    {"join", NOT_REVOKED, NEEDS_WITNESSES, requests_decode_join, op_join_check, op_join, 0},
    {"terms", NOT_REVOKED, NEEDS_WITNESSES, requests_decode_join, op_join_check, op_terms,
     UNLOGGED},
    {"refresh", ENROLLED_HOST, NEEDS_ATTEMPT, requests_decode_refresh, op_refresh,
     op_refresh_in_worker, 0},
    {"overview", ENROLLED_HOST, NEEDS_NOTHING, NULL, op_overview, NULL, 0},
    {"members", ENROLLED_HOST, NEEDS_WITNESSES, requests_decode_members, NULL, op_members,
     ONLY_READS | UNLOGGED},
    {"add", ENROLLED_HOST, NEEDS_WITNESSES, requests_decode_add, NULL, op_add, 0},
    {"promote", ENROLLED_HOST, NEEDS_WITNESSES, NULL, NULL, op_promote, 0},
    {"leave", ENROLLED_HOST, NEEDS_WITNESSES, requests_decode_leave, NULL, op_leave,
     ENDS_IN_REFUSAL},
    {"become-proxy", ENROLLED_HOST, NEEDS_MAJORITY, requests_decode_become_proxy, NULL,
     op_become_proxy, 0},
    {"announce", ENROLLED_HOST, NEEDS_NOTHING, requests_decode_announce, op_announce, NULL, 0},
    {"locate", ENROLLED_HOST, NEEDS_NOTHING, NULL, NULL, op_locate, SKIPS_QUEUE},
    {"renumber", ENROLLED_HOST, NEEDS_MAJORITY, requests_decode_renumber, NULL, op_renumber, 0},
    {"sync", CA_HOST, NEEDS_NOTHING, requests_decode_sync, op_sync, op_sync_push, SKIPS_QUEUE},
    {"introduce", NOT_REVOKED, NEEDS_NOTHING, requests_decode_introduction, op_introduce, NULL, 0},
    {"declare-lost", NOT_REVOKED, NEEDS_NOTHING, requests_decode_introduction, op_declare_lost,
     NULL, 0},
    {"remove", CA_HOST, NEEDS_WITNESSES, requests_decode_remove, NULL, op_remove, 0},
    {"take-over", CA_HOST, NEEDS_NOTHING, requests_decode_take_over, NULL, op_take_over, 0},
    {"token-create", CA_HOST, NEEDS_MAJORITY, requests_decode_token_create, NULL, op_token_create,
     0},
    {"token-list", CA_HOST, NEEDS_WITNESSES, NULL, NULL, op_token_list, ONLY_READS},
    {"token-revoke", CA_HOST, NEEDS_MAJORITY, requests_decode_token_revoke, NULL, op_token_revoke,
     0},
    {"issue", CA_HOST, NEEDS_MAJORITY, requests_decode_issue, NULL, op_issue, 0},
    {"rotate", CA_HOST, NEEDS_MAJORITY, requests_decode_rotate, NULL, op_rotate, 0},
    {"lifetime", CA_HOST, NEEDS_MAJORITY, requests_decode_lifetime, NULL, op_lifetime, 0},
    {"offsite", CA_HOST, NEEDS_MAJORITY, requests_decode_offsite, NULL, op_offsite, 0},
    {"finish-securing", CA_HOST, NEEDS_MAJORITY, NULL, NULL, op_finish_securing, 0},
};

const struct operation *operations_find(struct bytes name)
{
    for (size_t i = 0; i < ARRAY_LEN(operations); i++)
        if (bytes_eq(name, bytes_str(operations[i].name)))
            return &operations[i];
    return NULL;
}

/* Before the operation, which may have an effect even if it fails. Commands retry several times a
 * second, so for a while the exact repetition of a failed request is left out. */
static void log_caller(struct trustd *t, const struct request *r)
{
    const char *port = strrchr(r->peer, ':');
    json_auto_t *whole =
        json_pack("[s s s% O]", r->operation->name, r->caller, r->peer,
                  port != NULL ? (size_t)(port - r->peer) : strlen(r->peer), r->body);
    uint64_t now_ms = clock_monotonic_ms();
    char caller[REQUEST_CALLER_BYTES], digest[PKI_ID_BYTES];

    registry_digest(whole, digest);
    if (strcmp(t->logged.digest, digest) == 0 && now_ms < t->logged.at_ms + REPETITION_MS)
        return;
    memcpy(t->logged.digest, digest, sizeof(digest));
    t->logged.at_ms = now_ms;
    access_describe_caller(t, r, caller, sizeof(caller));
    log_info("%s requests %s", caller, r->operation->name);
}

static int catch_up(struct trustd *t, struct request *r)
{
    enum needs needs = r->operation->needs;
    struct sync_result sync;

    /* This host's own key can read the files as well. */
    if (needs == NEEDS_NOTHING ||
        ((r->operation->flags & ONLY_READS) && strcmp(r->caller, t->self.key_id) == 0))
        return 0;
    if (sync_catch_up(t, r, &sync) < 0)
        return -1;
    r->has_majority = sync.has_majority;
    r->is_current = sync.has_majority || (needs != NEEDS_MAJORITY && sync.has_witnesses);
    if (!r->is_current && needs != NEEDS_ATTEMPT)
        return sync_fail(t, &sync, r);
    /* A removal through the API ends the host's permissions and its tokens before anything is granted. */
    if (r->is_current && removal_follow_raft(t, r->caller, &r->error) < 0)
        return -1;
    if (r->operation->access == CA_HOST && !cluster_votes(t, r->caller))
        return trust_fail(&r->error, TRUST_DENIED,
                          "only a member may do this, and the caller does not vote");
    return 0;
}

static int run_in_worker(struct trustd *t, struct request *r)
{
    if (catch_up(t, r) < 0)
        return -1;
    if (r->operation->flags & (SKIPS_QUEUE | UNLOGGED))
        return r->operation->in_worker(t, r);
    log_caller(t, r);
    if (r->operation->in_worker(t, r) < 0)
        return -1;
    *t->logged.digest = '\0';
    return 0;
}

static int run_at_once(struct trustd *t, struct request *r)
{
    r->needs_worker = r->operation->at_once == NULL;
    return r->needs_worker ? 0 : r->operation->at_once(t, r);
}

static void decode(struct request *r)
{
    requests_decode_options(r->body, &r->options);
    if (r->operation->decode != NULL)
        r->operation->decode(r->body, &r->in);
}

void operations_run(struct trustd *t, struct request *r, bool is_worker)
{
    int result;

    if (!is_worker)
        decode(r);
    result = access_begin(t, r, is_worker);
    if (result == 0)
        result = is_worker ? run_in_worker(t, r) : run_at_once(t, r);
    else if (r->is_dismissed && r->options.took_over)
        split_take_notice(t, r);
    assert(!r->needs_worker || r->operation->in_worker != NULL);
    access_end(t, result);
}
