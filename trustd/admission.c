/* The enrollment of the hosts that present a join token. */
#include <strings.h>
#include <time.h>
#include "lib/log/log.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

int op_ca(struct trustd *t, struct request *r)
{
    struct ca_record ca = registry_ca(t->registry, r->in.ca.authority);
    struct ca_response response = {.certificate = ca.certificate, .domain = t->self.domain};

    if (!ca.exists)
        return trust_fail(&r->error, TRUST_NOT_FOUND, "this cluster has no such CA");
    if (r->in.ca.token != NULL)
        tokens_vouch(t, r, &response);
    respond_ca(r->out, &response);
    return 0;
}

/* Such a request repeats an earlier one, so it needs no valid token. */
static bool is_enrolled_as_asked(const struct trustd *t, const struct request *r)
{
    struct host_record host = host_of(t, r->caller);

    return host.is_live && strcmp(host.name, r->in.join.name) == 0 &&
           host.role == r->in.join.role && strcmp(host.address, r->in.join.address) == 0;
}

/* A proxy host's key is readable by its proxy, so the host brings a new one for a higher role. The token
 * of that role is reason enough to believe it. Returns whether `id` is the key that it gives up. */
static bool is_former_key(const struct trustd *t, const struct request *r, const char *id)
{
    struct host_record host = host_of(t, id);

    return strcmp(r->in.join.former_key, id) == 0 && r->in.join.role != TRUST_PROXY &&
           strcmp(id, r->caller) != 0 && host.is_live && host.role == TRUST_PROXY &&
           strcmp(host.name, r->in.join.name) == 0;
}

/* Runs on the loop, so that a caller without a token cannot occupy the workers. */
int op_join_check(struct trustd *t, struct request *r)
{
    const struct join_request *in = &r->in.join;
    struct host_record own = host_of(t, r->caller);

    if (copies_refuse_shared(t, r) < 0 ||
        (is_former_key(t, r, in->former_key) &&
         copies_refuse_shared_key(t, in->former_key, &r->error) < 0))
        return -1;
    r->needs_worker = true;
    if (!in->is_valid)
        return trust_fail(&r->error, TRUST_INVALID,
                          "a host needs a role and a name, and unless it is a proxy, an address");
    if (in->is_too_old)
        return trust_fail(&r->error, TRUST_INVALID,
                          "this host runs Conclave 0.3.0 or earlier: upgrade it before it joins");
    if (!pki_is_strong(r->public_key))
        return trust_fail(&r->error, TRUST_INVALID, "the key is too weak for TLS");
    if (is_enrolled_as_asked(t, r) && *in->replace == '\0')
        return 0;
    if (tokens_check(t, r) < 0)
        return -1;
    /* Certificates of the old role stay valid for this key, so its rights can only grow. */
    if (own.exists && (own.role == TRUST_CLIENT || !own.is_live ||
                       (own.role != TRUST_PROXY && in->role == TRUST_PROXY) ||
                       (own.was_appointed && !is_enrolled_as_asked(t, r))))
        return trust_fail(&r->error, TRUST_CONFLICT,
                          "this host is the %s %s%s%s; it has to leave before it joins as another",
                          own.role_name, own.name, *own.address != '\0' ? " at " : "", own.address);
    return 0;
}

/* Where the host has just shown that it runs, or NULL. The members were asked for this request. */
static const char *find_running(const struct trustd *t, const char *id, struct host_record host)
{
    if (!cluster_counts(t, id))
        return copies_last_address(t, id);
    return unreached_includes(t, host.name) ? NULL : host.address;
}

/* A member that a standby has replaced is a standby. */
static bool may_replace(const struct request *r, struct host_record host)
{
    return r->in.join.role == TRUST_MEMBER || host.role == TRUST_PROXY ||
           r->in.join.role == host.present_role;
}

/* A clone that was reset still has its original's name. Silence at this member proves no loss. */
static int fail_taken(const struct trustd *t, struct request *r, const char *id,
                      const char *conflict, const char *flag)
{
    struct host_record host = host_of(t, id);
    const char *name = host.name, *where = find_running(t, id, host);

    /* Only a CA host has proved its key. Any other at the caller's address is the caller. */
    if (where != NULL && (host.is_ca_host || strcmp(r->in.join.address, where) != 0))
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
    const char *name = r->in.join.name, *address = r->in.join.address;
    const char *replace = r->in.join.replace;
    const struct raft_member *member = cluster_find_name(t, name);
    /* A host that repeats its join may no longer know the key that it has given up. */
    struct host_record own = host_of(t, r->caller);

    FOR_EACH_HOST(host, t->registry) {
        const char *other = host.name, *role = host.present_role_name;
        CLEANUP(freep) char *conflict = NULL;

        if (!host.is_live || host.role == TRUST_CLIENT || strcmp(host.id, r->caller) == 0 ||
            is_former_key(t, r, host.id) || strcmp(own.former_key, host.id) == 0)
            continue;
        if (strcmp(other, replace) == 0) {
            if (may_replace(r, host))
                continue;
            return trust_fail(&r->error, TRUST_DENIED, "the token of a %s cannot replace %s",
                              r->in.join.role_name, other);
        }
        if (strcasecmp(other, name) == 0) {
            conflict = xasprintf("the cluster has a %s named %s", role, other);
            return fail_taken(t, r, host.id, conflict, "--name");
        }
        if (*address != '\0' && strcasecmp(host.address, address) == 0) {
            conflict = xasprintf("the %s %s has the address %s", role, other, address);
            return fail_taken(t, r, host.id, conflict, "--address");
        }
    }
    if (member != NULL && strcmp(name, replace) != 0 && strcasecmp(member->address, address) != 0)
        return trust_fail(&r->error, TRUST_CONFLICT,
                          "the member at %s has the name %s; choose another --name",
                          member->address, name);
    return 0;
}

/* `conclave join` learns from the wording that nothing was removed. */
static int fail_unchecked(struct request *r)
{
    const struct trust_error why = r->error;

    if (why.code != TRUST_BUSY || strstr(why.text, TRUST_NOT_REMOVED_YET) != NULL)
        return -1;
    return trust_fail(&r->error, TRUST_BUSY,
                      "%s" TRUST_NOT_REMOVED_YET "it is known to be lost; %s", r->in.join.replace,
                      why.text);
}

/* Fails if the host that is to be replaced works. The one at the caller's address is the caller itself,
 * which has lost its key. Waits. */
static int check_is_lost(struct trustd *t, struct request *r)
{
    const char *name = r->in.join.replace;
    char id[PKI_ID_BYTES] = "";
    bool is_running;

    FOR_EACH_HOST(host, t->registry) {
        if (host.is_live && host.role != TRUST_CLIENT && strcmp(host.name, name) == 0 &&
            strcmp(host.id, r->caller) != 0 && !is_former_key(t, r, host.id) &&
            (*host.address == '\0' || strcasecmp(host.address, r->in.join.address) != 0))
            snprintf(id, sizeof(id), "%s", host.id);
    }
    if (*id == '\0')
        return 0;
    if (strcmp(id, t->self.key_id) == 0)
        is_running = true;
    else if (cluster_member_of(t, host_of(t, id)) != NULL
                 ? cluster_hears(t, name, &is_running, &r->error) < 0
                 : roll_call_find(t, id, &is_running, &r->error) < 0)
        return fail_unchecked(r);
    if (!is_running)
        return 0;
    return trust_fail(
        &r->error, TRUST_CONFLICT,
        "%s" TRUST_NOT_REMOVED
        "it is running. --replace is for a lost host, whose name conclave status shows. To retire a host that works, use conclave leave on it",
        name);
}

static int replace_other(struct trustd *t, struct request *r)
{
    const char *replace = r->in.join.replace;
    /* A host that replaces another may use the same token. */
    const struct remove_request removal = {.name = replace, .kept_token = r->in.join.token};

    if (*replace == '\0')
        return 0;
    /* A member need not have a record, so check_others has not seen it. */
    if (r->in.join.role != TRUST_MEMBER && cluster_find_name(t, replace) != NULL)
        return trust_fail(&r->error, TRUST_DENIED, "the token of a %s cannot replace %s",
                          r->in.join.role_name, replace);
    tokens_note_replacer(t, r);
    return removal_by_name(t, &removal, r->caller, r) < 0 ? -1 : removal_conclude(t, r);
}

/* Takes back the record of a host that has not been told of its admission. Returns -1. */
static int withdraw(struct trustd *t, struct request *r, const char *claim, enum trust_code code)
{
    struct trust_error reason = r->error;

    r->removes_caller = true;
    token_uses_end(t, claim, false);
    host_mark_removed(host_of(t, r->caller));
    if (sync_after(t, r) < 0)
        log_warn("%s", r->error.text);
    return trust_fail(&r->error, code, "%s", reason.text);
}

static bool has_used_admission(const struct trustd *t, const struct request *r)
{
    return r->in.join.role == TRUST_MEMBER && !membership_may_join(t, r->caller);
}

static int check_room(const struct trustd *t, struct request *r)
{
    if (r->in.join.role != TRUST_MEMBER &&
        registry_count(t->registry, TABLE_HOSTS) >= TRUSTD_RECORDS_MAX)
        return trust_fail(&r->error, TRUST_INVALID, "the cluster has had %d hosts and clients",
                          TRUSTD_RECORDS_MAX);
    return 0;
}

static void admit(struct trustd *t, struct request *r, const char *claim)
{
    const struct join_request *in = &r->in.join;

    if (!is_enrolled_as_asked(t, r)) {
        const struct new_host host = {
            .id = r->caller,
            .name = in->name,
            .role = in->role,
            .address = in->address,
            .public_key = r->public_key,
            .token = in->token,
            .former_key = is_former_key(t, r, in->former_key) ? in->former_key : NULL};

        registry_add_host(t->registry, &host, time(NULL));
        log_info("admitted %s as a %s, from %s with the token %s", in->name, in->role_name, r->peer,
                 in->token);
    }
    if (has_used_admission(t, r))
        membership_vacate(t, r->caller, true);
    token_uses_end(t, claim, true);
    certificates_admit_proxy_key(t, r);
}

/* Members may still listen on their former URLs, and a learner that cannot start blocks the end. */
static int check_secured(const struct trustd *t, struct request *r)
{
    if (!r->in.join.needs_secured || registry_settings(t->registry).is_secured)
        return 0;
    return trust_fail(
        &r->error, TRUST_CONFLICT,
        "the cluster is being secured, and takes no new %s yet. Run `conclave secure --finish` on a member first",
        r->in.join.role_name);
}

/* A host asks before it replaces another, because `join` removes that one, and if it has JWT keys. */
int op_terms(struct trustd *t, struct request *r)
{
    struct trust_terms terms = {.client_port = t->self.client_port, .peer_port = t->self.peer_port};

    if (cluster_jwt_terms(t, &terms, &r->error) < 0 || op_join_check(t, r) < 0)
        return -1;
    respond_terms(r->out, &terms);
    return 0;
}

int op_join(struct trustd *t, struct request *r)
{
    bool is_new = !host_of(t, r->caller).exists;
    bool replaces = *r->in.join.replace != '\0';
    char claim[PKI_ID_BYTES] = "";

    /* A host that comes from the other side of a split has certificates of that side's CA. */
    if (!registry_knows_issuer(t->registry, r->options.bundle.certificate))
        r->options.bundle.certificate = "";
    if (is_enrolled_as_asked(t, r) && !replaces && !has_used_admission(t, r))
        return check_others(t, r) < 0 ? -1 : op_refresh_in_worker(t, r);
    if ((replaces && cluster_read(t, &r->error) < 0) ||
        (!r->has_majority && sync_before(t, r) < 0) || op_join_check(t, r) < 0 ||
        tokens_check(t, r) < 0 || check_secured(t, r) < 0 || check_others(t, r) < 0 ||
        check_room(t, r) < 0)
        return -1;
    /* A refused request must not be noted as a replacer, whose token outlasts a removal. */
    if (replaces &&
        (check_is_lost(t, r) < 0 || removal_check(t, r->in.join.replace, r->caller, r) < 0))
        return -1;
    /* The token may be revoked during each of these waits. */
    if (token_uses_claim(t, r, claim) < 0 || tokens_check(t, r) < 0 || replace_other(t, r) < 0 ||
        tokens_check(t, r) < 0) {
        token_uses_end(t, claim, false);
        return -1;
    }
    admit(t, r, claim);
    /* Another member may have admitted a conflicting host meanwhile, or revoked the token. Each has told a
     * majority before it looks, so at least one of them sees the other. */
    if (sync_after(t, r) < 0)
        return -1;
    if (check_others(t, r) < 0)
        return withdraw(t, r, claim, TRUST_BUSY);
    if (is_new && tokens_check(t, r) < 0)
        return withdraw(t, r, claim, r->error.code);
    return certificates_respond(t, r, r->caller);
}

/* A new CA host does not listen yet, so there may be no majority. Waits. */
static int spread_membership(struct trustd *t, struct request *r)
{
    struct sync_result sync;

    if (sync_save(t, &r->error) < 0 ||
        exchange_with_ca_hosts(t, &(struct sync_args){.request = r, .push = true}, &sync,
                               &r->error) < 0)
        return -1;
    return sync.has_witnesses ? 0 : sync_fail(t, &sync, r);
}

/* Fails unless the caller has the role member, and has not used up its admission. `host` is a copy of its
 * record. Waits. */
static int check_candidate(struct trustd *t, struct host_record host, struct request *r)
{
    if (host.role != TRUST_MEMBER || !host.is_live)
        return trust_fail(&r->error, TRUST_DENIED, "%s has not joined with a member's token",
                          host.name);
    if (cluster_read_confirmed(t, &r->error) < 0)
        return -1;
    if (!membership_may_join(t, r->caller))
        return trust_fail(&r->error, TRUST_DENIED,
                          "%s is no longer a member, and has to join again with a new token",
                          host.name);
    return 0;
}

int op_add(struct trustd *t, struct request *r)
{
    struct host_record own = host_of(t, r->caller);
    const struct raft_member *member = cluster_member_of(t, own);
    CLEANUP(host_record_fini) struct host_record host = {0};

    if (r->in.add.replace && own.role == TRUST_MEMBER && member != NULL && member->has_started &&
        membership_keep_key(t, r, true) < 0)
        return -1;
    host = host_record_copy(host_of(t, r->caller));
    if (check_candidate(t, host, r) < 0 || cluster_add(t, host, r) < 0)
        return -1;
    member = cluster_find_address(t, host.address);
    if (member != NULL && member->is_learner)
        membership_take(t, r->caller, member);
    return spread_membership(t, r);
}

int op_promote(struct trustd *t, struct request *r)
{
    CLEANUP(host_record_fini) struct host_record host = host_record_copy(host_of(t, r->caller));

    if (check_candidate(t, host, r) < 0 || cluster_promote(t, host, r) < 0)
        return -1;
    membership_appoint_ca_hosts(t);
    membership_note(t);
    return spread_membership(t, r);
}
