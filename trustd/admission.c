/* The enrollment of the hosts that present a join token. */
#include <strings.h>
#include <time.h>
#include "lib/log/log.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

int op_ca(struct trustd *t, struct request *r)
{
    const json_t *authority =
        registry_get(t->registry, "authorities", field_text(r->in, "authority"));

    if (authority == NULL)
        return trust_fail(&r->error, TRUST_NOT_FOUND, "this cluster has no such CA");
    json_object_update_new(r->out,
                           json_pack("{ss ss}", "certificate", field_text(authority, "certificate"),
                                     "domain", t->self.domain));
    json_object_set(r->out, "takes_former_key", json_true());
    if (json_object_get(r->in, "id") != NULL)
        tokens_vouch(t, r);
    return 0;
}

/* Such a request repeats an earlier one, so it needs no valid token. */
static bool is_enrolled_as_asked(const struct trustd *t, const struct request *r)
{
    const json_t *host = registry_get(t->registry, "hosts", r->caller);

    return registry_is_live(host) && field_is(host, "name", field_text(r->in, "name")) &&
           field_is(host, "role", field_text(r->in, "role")) &&
           field_is(host, "address", field_text(r->in, "address"));
}

/* A proxy host's key is readable by its proxy, so the host brings a new one for a higher role. The token
 * of that role is reason enough to believe it. Returns whether `id` is the key that it gives up. */
static bool is_former_key(const struct trustd *t, const struct request *r, const char *id)
{
    const json_t *host = registry_get(t->registry, "hosts", id);

    return field_is(r->in, "former_key", id) && !field_is(r->in, "role", "proxy") &&
           strcmp(id, r->caller) != 0 && registry_is_live(host) &&
           field_is(host, "role", "proxy") && field_is(host, "name", field_text(r->in, "name"));
}

/* Runs on the loop, so that a caller without a token cannot occupy the workers. */
int op_join_check(struct trustd *t, struct request *r)
{
    const char *address = field_text(r->in, "address"), *replace = field_text(r->in, "replace");
    const char *former = field_text(r->in, "former_key");
    const json_t *own = registry_get(t->registry, "hosts", r->caller);
    enum trust_role role;

    if (copies_refuse_shared(t, r) < 0 ||
        (is_former_key(t, r, former) && copies_refuse_shared_key(t, former, &r->error) < 0))
        return -1;
    r->needs_turn = true;
    if (!trust_role_parse(field_text(r->in, "role"), &role) || role == TRUST_CLIENT ||
        !trust_is_name(field_text(r->in, "name")) ||
        (*replace != '\0' && !trust_is_name(replace)) ||
        (trust_role_serves(role) ? !trust_is_address(address) : *address != '\0'))
        return trust_fail(&r->error, TRUST_INVALID,
                          "a host needs a role and a name, and unless it is a proxy, an address");
    if (!pki_is_strong(r->public_key))
        return trust_fail(&r->error, TRUST_INVALID, "the key is too weak for TLS");
    if (is_enrolled_as_asked(t, r) && *replace == '\0')
        return 0;
    if (tokens_check(t, r) < 0)
        return -1;
    /* Certificates of the old role stay valid for this key, so its rights can only grow. Release 0.3.0
     * and earlier ones send no `former_key`, and would go on with the key of their proxy. */
    if (own != NULL && (field_is(own, "role", "client") || !registry_is_live(own) ||
                        (!field_is(own, "role", "proxy") && role == TRUST_PROXY) ||
                        (field_is(own, "role", "proxy") && role != TRUST_PROXY &&
                         json_object_get(r->in, "former_key") == NULL) ||
                        (field_flag(own, "keeper") && !is_enrolled_as_asked(t, r))))
        return trust_fail(&r->error, TRUST_CONFLICT,
                          "this host is the %s %s%s%s; it has to leave before it joins as another",
                          field_text(own, "role"), field_text(own, "name"),
                          *field_text(own, "address") != '\0' ? " at " : "",
                          field_text(own, "address"));
    return 0;
}

/* Where the host has just shown that it runs, or NULL. The members were asked for this request. */
static const char *find_running(const struct trustd *t, const char *id, const json_t *host)
{
    if (!cluster_counts(t, id))
        return copies_last_address(t, id);
    return unreached_includes(t, field_text(host, "name")) ? NULL : field_text(host, "address");
}

/* A member that a standby has replaced is a standby. */
static bool may_replace(const struct request *r, const json_t *host)
{
    return field_is(r->in, "role", "member") || field_is(host, "role", "proxy") ||
           field_is(r->in, "role", registry_present_role(host));
}

/* A clone that was reset still has its original's name. Silence at this member proves no loss. */
static int fail_taken(const struct trustd *t, struct request *r, const char *id,
                      const char *conflict, const char *flag)
{
    const json_t *host = registry_get(t->registry, "hosts", id);
    const char *name = field_text(host, "name"), *where = find_running(t, id, host);

    /* Only a CA host has proved its key. Any other at the caller's address is the caller. */
    if (where != NULL && (registry_is_keeper(host) || !field_is(r->in, "address", where)))
        return trust_fail(&r->error, TRUST_CONFLICT,
                          "%s, and %s is running at %s; choose another %s%s", conflict, name, where,
                          flag,
                          cluster_counts(t, id) || !may_replace(r, host)
                              ? ""
                              : ". If it was lost only a moment ago, add --replace with its name");
    if (!may_replace(r, host))
        return trust_fail(
            &r->error, TRUST_CONFLICT,
            "%s; choose another %s. Only if %s is gone for good, or was this host, take "
            "it out first with conclave remove on a member, and get a new token",
            conflict, flag, name);
    return trust_fail(
        &r->error, TRUST_CONFLICT,
        "%s; choose another %s. Only if %s is gone for good, take its place with --replace %s",
        conflict, flag, name, name);
}

/* Compares the request with the other hosts, as they will be after a replacement. */
static int check_others(const struct trustd *t, struct request *r)
{
    const char *name = field_text(r->in, "name"), *address = field_text(r->in, "address");
    const char *replace = field_text(r->in, "replace"), *id;
    const json_t *member = cluster_find(t, "name", name);
    /* A host that repeats its join may no longer know the key that it has given up. */
    const json_t *own = registry_get(t->registry, "hosts", r->caller);
    json_t *host;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        const char *other = field_text(host, "name"), *role = registry_present_role(host);
        CLEANUP(freep) char *conflict = NULL;

        if (!registry_is_live(host) || field_is(host, "role", "client") ||
            strcmp(id, r->caller) == 0 || is_former_key(t, r, id) ||
            field_is(own, "former_key", id))
            continue;
        if (strcmp(other, replace) == 0) {
            if (may_replace(r, host))
                continue;
            return trust_fail(&r->error, TRUST_DENIED, "the token of a %s cannot replace %s",
                              field_text(r->in, "role"), other);
        }
        if (strcasecmp(other, name) == 0) {
            conflict = xasprintf("the cluster has a %s named %s", role, other);
            return fail_taken(t, r, id, conflict, "--name");
        }
        if (*address != '\0' && strcasecmp(field_text(host, "address"), address) == 0) {
            conflict = xasprintf("the %s %s has the address %s", role, other, address);
            return fail_taken(t, r, id, conflict, "--address");
        }
    }
    if (member != NULL && strcmp(name, replace) != 0 &&
        strcasecmp(field_text(member, "address"), address) != 0)
        return trust_fail(&r->error, TRUST_CONFLICT,
                          "the member at %s has the name %s; choose another --name",
                          field_text(member, "address"), name);
    return 0;
}

static int replace_other(struct trustd *t, struct request *r)
{
    const char *replace = field_text(r->in, "replace");

    if (*replace == '\0')
        return 0;
    /* A member need not have a record, so check_others has not seen it. */
    if (!field_is(r->in, "role", "member") && cluster_find(t, "name", replace) != NULL)
        return trust_fail(&r->error, TRUST_DENIED, "the token of a %s cannot replace %s",
                          field_text(r->in, "role"), replace);
    tokens_note_replacer(t, r);
    return removal_by_name(t, replace, false, r->caller, r) < 0 ? -1 : removal_conclude(t, r);
}

/* Takes back the record of a host that has not been told of its admission. Returns -1. */
static int withdraw(struct trustd *t, struct request *r, const char *claim, enum trust_code code)
{
    struct trust_error reason = r->error;

    r->removes_caller = true;
    token_uses_end(t, claim, false);
    registry_mark(registry_get(t->registry, "hosts", r->caller), "removed");
    if (sync_after(t, r) < 0)
        log_warn("%s", r->error.text);
    return trust_fail(&r->error, code, "%s", reason.text);
}

static bool has_used_admission(const struct trustd *t, const struct request *r)
{
    return field_is(r->in, "role", "member") && !seats_may_join(t, r->caller);
}

static int admit(struct trustd *t, struct request *r, const char *claim)
{
    const char *role = field_text(r->in, "role"), *name = field_text(r->in, "name");
    const char *former = field_text(r->in, "former_key");
    int64_t now = time(NULL);

    if (strcmp(role, "member") != 0 &&
        json_object_size(registry_table(t->registry, "hosts")) >= TRUSTD_RECORDS_MAX)
        return trust_fail(&r->error, TRUST_INVALID, "the cluster has had %d hosts and clients",
                          TRUSTD_RECORDS_MAX);
    if (!is_enrolled_as_asked(t, r)) {
        registry_put(t->registry, "hosts", r->caller,
                     json_pack("{ss* ss ss ss ss ss sI}", "former_key",
                               is_former_key(t, r, former) ? former : NULL, "name", name, "role",
                               role, "address", field_text(r->in, "address"), "public_key",
                               r->public_key, "token", field_text(r->in, "id"), "created",
                               (json_int_t)now),
                     now);
        log_info("admitted %s as a %s, from %s with the token %s", name, role, r->peer,
                 field_text(r->in, "id"));
    }
    if (has_used_admission(t, r))
        seats_vacate(t, r->caller, true);
    token_uses_end(t, claim, true);
    certificates_admit_proxy_key(t, r);
    return 0;
}

/* Members may still listen on their former URLs, and a learner that cannot start blocks the end. */
static int check_secured(const struct trustd *t, struct request *r)
{
    if (!field_flag(r->in, "needs_secured") ||
        json_is_true(registry_setting(t->registry, "secured")))
        return 0;
    return trust_fail(
        &r->error, TRUST_CONFLICT,
        "the cluster is being secured, and takes no new %s yet. Run `conclave secure --finish` on a member first",
        field_text(r->in, "role"));
}

int op_join(struct trustd *t, struct request *r)
{
    bool is_new = registry_get(t->registry, "hosts", r->caller) == NULL;
    bool replaces = *field_text(r->in, "replace") != '\0';
    char claim[PKI_ID_BYTES] = "";

    if (is_enrolled_as_asked(t, r) && !replaces && !has_used_admission(t, r))
        return check_others(t, r) < 0 ? -1 : op_refresh_in_turn(t, r);
    if ((replaces && cluster_read(t, &r->error) < 0) ||
        (!r->has_majority && sync_before(t, r) < 0) || op_join_check(t, r) < 0 ||
        tokens_check(t, r) < 0 || check_secured(t, r) < 0 || check_others(t, r) < 0)
        return -1;
    /* A refused request must not be noted as a replacer, whose token outlasts a removal. */
    if (replaces && removal_check(t, field_text(r->in, "replace"), r->caller, r) < 0)
        return -1;
    /* The token may be revoked during each of these waits. */
    if (token_uses_claim(t, r, claim) < 0 || tokens_check(t, r) < 0 || replace_other(t, r) < 0 ||
        tokens_check(t, r) < 0 || admit(t, r, claim) < 0) {
        token_uses_end(t, claim, false);
        return -1;
    }
    /* Another member may have admitted a rival meanwhile, or revoked the token. Each has told a
     * majority before it looks, so at least one of them sees the other. */
    if (sync_after(t, r) < 0)
        return -1;
    if (check_others(t, r) < 0)
        return withdraw(t, r, claim, TRUST_BUSY);
    if (is_new && tokens_check(t, r) < 0)
        return withdraw(t, r, claim, r->error.code);
    return certificates_respond(t, r, r->caller);
}

/* A new keeper does not listen yet, so there may be no majority. Waits. */
static int spread_seat(struct trustd *t, struct request *r)
{
    struct sync_result sync;

    if (sync_save(t, &r->error) < 0 ||
        exchange_with_keepers(t, &(struct sync_args){.request = r, .push = true}, &sync,
                              &r->error) < 0)
        return -1;
    return sync.has_witnesses ? 0 : sync_fail(t, &sync, r);
}

/* A copy of the caller's record, which has the role member, and has not used up its admission. */
static json_t *read_candidate(struct trustd *t, struct request *r)
{
    json_auto_t *host = json_deep_copy(registry_get(t->registry, "hosts", r->caller));

    if (!field_is(host, "role", "member") || !registry_is_live(host)) {
        trust_fail(&r->error, TRUST_DENIED, "%s has not joined with a member's token",
                   field_text(host, "name"));
        return NULL;
    }
    if (cluster_read_confirmed(t, &r->error) < 0)
        return NULL;
    if (!seats_may_join(t, r->caller)) {
        trust_fail(&r->error, TRUST_DENIED,
                   "%s is no longer a member, and has to join again with a new token",
                   field_text(host, "name"));
        return NULL;
    }
    return TAKE(host);
}

int op_add(struct trustd *t, struct request *r)
{
    const json_t *replace = json_object_get(r->in, "replace");
    const json_t *own = registry_get(t->registry, "hosts", r->caller);
    json_auto_t *host = NULL;

    if ((json_is_true(replace) || json_is_string(replace)) && field_is(own, "role", "member") &&
        field_flag(cluster_member_of(t, own), "started") && seats_keep_key(t, r, true) < 0)
        return -1;
    if ((host = read_candidate(t, r)) == NULL || cluster_add(t, host, r) < 0)
        return -1;
    if (field_flag(r->out, "learner"))
        seats_take(t, r->caller, r->out);
    return spread_seat(t, r);
}

int op_promote(struct trustd *t, struct request *r)
{
    json_auto_t *host = read_candidate(t, r);

    if (host == NULL || cluster_promote(t, host, r) < 0)
        return -1;
    seats_appoint_keepers(t);
    seats_note(t);
    return spread_seat(t, r);
}
