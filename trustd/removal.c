/*
 * Takes hosts and client certificates out of the cluster. A member leaves Raft before its key is
 * revoked, because Raft refuses a removal that would cost the quorum.
 */
#include <netdb.h>
#include <time.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/trust/files.h"
#include "lib/trust/numbers.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

enum { EXIT_MS = 8000, EXIT_POLL_MS = 250 };

static void revoke_key(struct trustd *t, const char *id)
{
    struct host_record host = host_of(t, id);

    if (host.is_removed)
        return;
    if (host.was_appointed)
        registry_add_event(t->registry, TABLE_REMOVALS, id, time(NULL));
    host_mark_removed(host);
    log_info("revoked the key of the %s %s", host.role_name, host.name);
}

static bool is_named(struct host_record host, const char *name, bool is_client)
{
    return strcmp(host.name, name) == 0 && (host.role == TRUST_CLIENT) == is_client;
}

/* Unlike the end of a handover, this extends to the successors that only some member knows of, also to
 * those of the host's earlier keys. It does not extend to `exempt`. */
static void revoke_host(struct trustd *t, const char *revoked, const char *exempt)
{
    struct host_record host = host_of(t, revoked);

    revoke_key(t, revoked);
    FOR_EACH_HOST(key, t->registry) {
        if (is_named(key, host.name, host.role == TRUST_CLIENT) && !key.is_live &&
            strcmp(host_of(t, exempt).predecessor, key.id) != 0)
            host_mark_revoked(key);
    }
}

/* A CA host cannot tell the others of its own removal, since they stop listening to it. */
static int refuse_own(const struct trustd *t, struct trust_error *e)
{
    json_auto_t *members = cluster_addresses(t);

    json_object_del(members, t->self.name);
    if (json_object_size(members) == 0)
        return trust_fail(e, TRUST_CONFLICT, "%s is the last member", t->self.name);
    return trust_fail(e, TRUST_UNREACHABLE, "another member has to remove %s, and none responds",
                      t->self.name);
}

static bool accepts_connections(const char *address, unsigned int port)
{
    CLEANUP(freep) char *service = xasprintf("%u", port);
    struct timeval timeout = {.tv_sec = 1};
    struct addrinfo *found = NULL;
    CLEANUP(closep) int fd = -1;
    bool accepts;

    if (getaddrinfo(address, service, &(struct addrinfo){.ai_socktype = SOCK_STREAM}, &found) != 0)
        return false;
    fd = socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    accepts = fd >= 0 && setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof(timeout)) == 0 &&
              connect(fd, found->ai_addr, found->ai_addrlen) == 0;
    freeaddrinfo(found);
    return accepts;
}

/* A revocation closes connections at once, which would leave the outcome of the proxies' writes
 * unknown. A removed member drains its connections and exits. Waits. */
static int await_exit(struct trustd *t, const char *address, struct trust_error *e)
{
    uint64_t end_ms = clock_monotonic_ms() + EXIT_MS;

    trustd_pause(t);
    while (accepts_connections(address, t->self.client_port) && clock_monotonic_ms() < end_ms)
        usleep(EXIT_POLL_MS * 1000);
    return trustd_resume(t, e);
}

/* Waits. */
static int check_departure(struct trustd *t, const char *id, struct request *r)
{
    if (strcmp(id, t->self.key_id) == 0)
        return refuse_own(t, &r->error);
    if (r->options.checks_absent && (absences_check_removal(t, id, &r->error) < 0 ||
                                     roll_call_check_removal(t, id, &r->error) < 0))
        return -1;
    return 0;
}

int removal_check(struct trustd *t, const char *name, const char *exempt, struct request *r)
{
    char ca_host[PKI_ID_BYTES] = "";

    FOR_EACH_HOST(host, t->registry) {
        if (is_named(host, name, false) && host.is_ca_host && strcmp(host.id, exempt) != 0)
            snprintf(ca_host, sizeof(ca_host), "%s", host.id);
    }
    return *ca_host != '\0' ? check_departure(t, ca_host, r) : 0;
}

static int remove_from_raft(struct trustd *t, const char *id, struct request *r)
{
    CLEANUP(host_record_fini) struct host_record host = host_record_copy(host_of(t, id));
    bool was_member = false;

    if (check_departure(t, id, r) < 0)
        return -1;
    if (*host.address != '\0' && host.is_live &&
        cluster_remove(t, host.name, host.address, &was_member, r) < 0)
        return -1;
    if (was_member && await_exit(t, host.address, &r->error) < 0)
        return -1;
    respond_was_member(r->out, was_member);
    return 0;
}

int removal_by_name(struct trustd *t, const struct remove_request *what, const char *exempt,
                    struct request *r)
{
    const char *name = what->name;
    bool is_client = what->is_client;
    json_auto_t *keys = json_array();
    bool is_known = false, is_live = false, was_member = false;
    json_t *key;
    size_t i;

    FOR_EACH_HOST(host, t->registry) {
        if (!is_named(host, name, is_client))
            continue;
        is_known = true;
        is_live |= host.is_live;
        if (!host.is_removed && strcmp(host.id, exempt) != 0)
            json_array_append_new(keys, json_string(host.id));
    }
    /* A member that was added by hand has no record. */
    if (!is_client && !is_live && cluster_find_name(t, name) != NULL &&
        cluster_remove(t, name, "", &was_member, r) < 0)
        return -1;
    if (!is_known && !was_member)
        return trust_fail(&r->error, TRUST_NOT_FOUND, "the cluster has no %s named %s",
                          is_client ? "client certificate" : "host", name);
    respond_was_member(r->out, was_member);
    json_array_foreach(keys, i, key) {
        const char *token;

        r->removes_caller |= strcmp(json_string_value(key), r->caller) == 0;
        if (remove_from_raft(t, json_string_value(key), r) < 0)
            return -1;
        revoke_host(t, json_string_value(key), exempt);
        token = host_of(t, json_string_value(key)).token;
        if (strcmp(token, what->kept_token) != 0 && tokens_revoke(t, token))
            respond_revoked_token(r->out, token);
    }
    return 0;
}

/* The first sync may be the first to hear a majority, which a rotation needs, and may bring the key of
 * a removed host's proxy. */
int removal_conclude(struct trustd *t, struct request *r)
{
    for (;;) {
        size_t revoked;

        registry_prune(t->registry, time(NULL));
        revoked = registry_count_revoked(t->registry);
        if (certificates_rotate_if_exposed(t, &r->error) < 0 || sync_after(t, r) < 0)
            return -1;
        if (registry_count_revoked(t->registry) == revoked &&
            !registry_signer_is_exposed(t->registry) && !absences_are_due(t))
            return cluster_tell_leader(t, &r->error);
    }
}

static int conclude(struct trustd *t, struct request *r, bool was_ca_host)
{
    if (removal_conclude(t, r) < 0)
        return -1;
    respond_rotating(r->out, was_ca_host && registry_is_rotating(t->registry));
    return 0;
}

static bool had_authority(struct host_record host)
{
    return host.was_appointed && !host.is_dismissed;
}

static bool has_unrevoked(const struct trustd *t, const char *name, bool is_client)
{
    FOR_EACH_HOST(host, t->registry) {
        if (is_named(host, name, is_client) && !host.is_removed)
            return true;
    }
    return false;
}

static bool is_named_ca_host(const struct trustd *t, const char *name)
{
    bool is_live = has_unrevoked(t, name, false);

    /* A repetition finds only revoked keys, and an earlier host may have had the same name. */
    FOR_EACH_HOST(host, t->registry) {
        if (is_named(host, name, false) && had_authority(host) && (!is_live || !host.is_removed))
            return true;
    }
    return false;
}

int op_remove(struct trustd *t, struct request *r)
{
    const struct remove_request *in = &r->in.remove;
    bool is_ca_host = !in->is_client && is_named_ca_host(t, in->name);

    if (removal_by_name(t, in, "", r) < 0 || conclude(t, r, is_ca_host) < 0)
        return -1;
    /* Only a majority is sure to know every key with that name. */
    if (!r->has_majority && has_unrevoked(t, in->name, in->is_client) &&
        (removal_by_name(t, in, "", r) < 0 || conclude(t, r, is_ca_host) < 0))
        return -1;
    return 0;
}

int op_leave(struct trustd *t, struct request *r)
{
    bool is_ca_host = had_authority(host_of(t, r->caller));

    /* A refused request must not leave the note below, which would delay a later revocation. */
    if (copies_refuse_shared(t, r) < 0 ||
        (r->in.leave.keep_proxy && check_departure(t, r->caller, r) < 0))
        return -1;
    /* Without the note, another member could take a learner for removed, and revoke its token. */
    if (((r->in.leave.keep_proxy || !is_ca_host) && membership_keep_key(t, r, false) < 0) ||
        remove_from_raft(t, r->caller, r) < 0)
        return -1;
    if (r->in.leave.keep_proxy)
        return 0;
    r->removes_caller = true;
    revoke_host(t, r->caller, "");
    return conclude(t, r, is_ca_host);
}

/* The old key stays valid for a moment, because revoking it closes the proxy's connections. */
int op_become_proxy(struct trustd *t, struct request *r)
{
    const char *public_key = r->in.become_proxy.public_key;
    char id[PKI_ID_BYTES];
    struct host_record old, next;
    int64_t now;

    if (copies_refuse_shared(t, r) < 0)
        return -1;
    if (!pki_key_id(public_key, id) || strcmp(id, r->caller) == 0)
        return trust_fail(&r->error, TRUST_INVALID, "a proxy needs a new key");
    if (membership_keep_key(t, r, false) < 0 || remove_from_raft(t, r->caller, r) < 0)
        return -1;
    now = time(NULL);
    old = host_of(t, r->caller);
    next = host_of(t, id);
    if (next.exists ? !next.is_live || strcmp(next.predecessor, r->caller) != 0
                    : !old.is_live || old.role == TRUST_PROXY)
        return trust_fail(&r->error, TRUST_DENIED, "%s cannot exchange its key", old.name);
    if (!next.exists) {
        log_info("%s becomes a proxy", old.name);
        registry_add_host(t->registry,
                          &(struct new_host){.id = id,
                                             .name = old.name,
                                             .role = TRUST_PROXY,
                                             .address = "",
                                             .public_key = public_key,
                                             .predecessor = r->caller},
                          now);
        host_set_leaves(old, now + TRUST_HANDOVER_S, now);
    }
    return sync_after(t, r) < 0 ? -1 : certificates_respond(t, r, id);
}

void removal_finish_handovers(struct trustd *t)
{
    FOR_EACH_HOST(host, t->registry) {
        struct host_record predecessor = host_of(t, host.predecessor);

        /* A concurrent change of the predecessor's record may have overwritten `leaves`. */
        if (predecessor.exists && bounded(host.created) + TRUST_HANDOVER_S <= time(NULL))
            revoke_key(t, host.predecessor);
        if (host.leaves != 0 && host.leaves <= time(NULL))
            revoke_key(t, host.id);
    }
}

/* A removed host may have offered itself as a standby before its revocation. Waits. */
static int await_absence(struct trustd *t, const char *id, struct trust_error *e)
{
    CLEANUP(host_record_fini) struct host_record host = host_record_copy(host_of(t, id));
    const char *name = host.name, *address = host.address;
    struct request removal = {0};
    bool was_member = false;

    if (cluster_member_of(t, host) != NULL &&
        cluster_remove(t, name, address, &was_member, &removal) < 0) {
        log_warn("%s is in the member list again after its removal, and %s", name,
                 removal.error.text);
        *e = removal.error;
        return -1;
    }
    if (was_member)
        log_warn(
            "%s was added again after `member remove`, which ends a host's admission. To bring "
            "it back, run `conclave join` on it with a new token",
            name);
    return await_exit(t, address, e);
}

static void dismiss(struct trustd *t, const char *id, bool ends_tokens)
{
    struct host_record host = host_of(t, id);

    if (host.is_ca_host)
        membership_dismiss(host);
    if (ends_tokens)
        tokens_end_for(t, id);
}

/* Waits. */
static int follow_departure(struct trustd *t, const char *id, const char *member,
                            const struct member_view *view, struct trust_error *e)
{
    bool is_final = membership_departure(t, id, member, view) == DEPARTURE_FINAL;
    enum departure departure;
    struct host_record host;

    if (is_final && strcmp(id, t->self.key_id) == 0)
        return refuse_own(t, e);
    if (is_final)
        membership_end_postponement(t, id);
    if (is_final && await_absence(t, id, e) < 0)
        return -1;
    host = host_of(t, id);
    departure = membership_departure(t, id, member, view);
    switch (departure) {
    case DEPARTURE_NONE:
        return 0;
    case DEPARTURE_RETURNED:
        membership_take(t, id, cluster_member_of(t, host));
        break;
    case DEPARTURE_FINAL:
        revoke_host(t, id, "");
        tokens_end_for(t, id);
        registry_prune(t->registry, time(NULL));
        break;
    case DEPARTURE_REJOINS:
    case DEPARTURE_REPLACED:
        dismiss(t, id, departure == DEPARTURE_REPLACED);
        membership_vacate(t, id, departure == DEPARTURE_REJOINS);
        break;
    case DEPARTURE_LEAVES:
        dismiss(t, id, host.was_appointed);
        membership_postpone(t, id);
    }
    t->is_unsaved = true;
    return 0;
}

/* The memberships are those from before the list is read, which may be older than a later one's addition. */
int removal_follow_raft(struct trustd *t, const char *caller, struct trust_error *e)
{
    json_auto_t *lost = membership_find_lost(t);
    json_auto_t *still_lost = NULL;
    CLEANUP(member_view_fini) struct member_view view = {0};
    struct trust_error why;
    bool is_confirmed;
    const char *id;
    json_t *member;

    if (json_object_size(lost) == 0)
        return 0;
    if (cluster_confirm(t, &is_confirmed, e) < 0)
        return -1;
    if (!is_confirmed)
        return trust_fail(e, TRUST_BUSY, "the member %s has no quorum", t->self.name);
    still_lost = membership_find_lost(t);
    if (json_object_size(still_lost) == 0 || !cluster_counts(t, t->self.key_id))
        return 0;
    if (cluster_view(t, &view, &why) < 0)
        return trust_fail(e, TRUST_BUSY, "cannot ask why a member has gone: %s", why.text);
    json_object_foreach(lost, id, member) {
        if (json_equal(member, json_object_get(still_lost, id)) &&
            follow_departure(t, id, json_string_value(member), &view, &why) < 0 &&
            strcmp(id, caller) == 0)
            return trust_fail(e, TRUST_BUSY, "the caller's member was removed, and %s", why.text);
    }
    /* The periodic work reports a failure, and repeats it. */
    if (t->is_unsaved)
        (void)sync_save(t, &why);
    return access_recheck(t, e);
}

/* The file also has the keys that the member had only from its peers (trust_add_revoked). */
static int record_revoked_file(struct trustd *t, struct trust_error *e)
{
    CLEANUP(freep) char *text = trust_read_revoked(t->dir, e);

    if (text == NULL)
        return -1;
    for (char *rest = text, *id; (id = strsep(&rest, "\n")) != NULL;)
        exchange_take_revocation(t, id);
    return 0;
}

int op_take_over(struct trustd *t, struct request *r)
{
    json_auto_t *removed = NULL;
    struct sync_result result;

    if (strcmp(r->caller, t->self.key_id) != 0)
        return trust_fail(&r->error, TRUST_UNREACHABLE, "only a host's own trustd can take over");
    /* The others may know of revocations that this member has missed. */
    if (record_revoked_file(t, &r->error) < 0 || cluster_read(t, &r->error) < 0 ||
        exchange_with_ca_hosts(t, &(struct sync_args){.takes_over = true}, &result, &r->error) <
            0 ||
        cluster_read(t, &r->error) < 0)
        return -1;
    if (t->cluster.count != 1 || cluster_member_of(t, host_of(t, t->self.key_id)) == NULL)
        return trust_fail(&r->error, TRUST_CONFLICT, "%s is not the only member", t->self.name);
    removed = registry_declare_lost(t->registry, t->self.key_id, r->in.take_over.expel, time(NULL));
    for (size_t i = 0; i < json_array_size(removed); i++)
        log_info("revoked the key of the member %s", json_string_value(json_array_get(removed, i)));
    respond_take_over(r->out, TAKE(removed));
    return conclude(t, r, true);
}
