/*
 * Takes hosts and client certificates out of the cluster. A member leaves Raft before its key is
 * revoked, because Raft refuses a removal that would cost the quorum.
 */
#include <netdb.h>
#include <time.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/trust/files.h"
#include "lib/trust/numbers.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

enum { EXIT_MS = 8000, EXIT_POLL_MS = 250 };

static void revoke_key(struct trustd *t, const char *id)
{
    json_t *host = registry_get(t->registry, "hosts", id);

    if (field_flag(host, "removed"))
        return;
    if (field_flag(host, "keeper"))
        registry_put(t->registry, "removals", id, json_object(), time(NULL));
    registry_mark(host, "removed");
    log_info("revoked the key of the %s %s", field_text(host, "role"), field_text(host, "name"));
}

static bool is_named(const json_t *host, const char *name, bool is_client)
{
    return field_is(host, "name", name) && field_is(host, "role", "client") == is_client;
}

/* Unlike the end of a handover, this extends to the successors that only some member knows of, also to
 * those of the host's earlier keys. It does not extend to `spared`. */
static void revoke_host(struct trustd *t, const char *revoked, const char *spared)
{
    json_t *host = registry_get(t->registry, "hosts", revoked), *key;
    const char *id;

    revoke_key(t, revoked);
    json_object_foreach(registry_table(t->registry, "hosts"), id, key) {
        if (is_named(key, field_text(host, "name"), field_is(host, "role", "client")) &&
            !registry_is_live(key) &&
            !field_is(registry_get(t->registry, "hosts", spared), "predecessor", id))
            registry_mark(key, "revoked");
    }
}

/* A keeper cannot tell the others of its own removal, since they stop listening to it. */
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
    struct timeval patience = {.tv_sec = 1};
    struct addrinfo *found = NULL;
    CLEANUP(closep) int fd = -1;
    bool accepts;

    if (getaddrinfo(address, service, &(struct addrinfo){.ai_socktype = SOCK_STREAM}, &found) != 0)
        return false;
    fd = socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    accepts = fd >= 0 &&
              setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof(patience)) == 0 &&
              connect(fd, found->ai_addr, found->ai_addrlen) == 0;
    freeaddrinfo(found);
    return accepts;
}

/* A revocation closes connections at once, which would leave the outcome of the proxies' writes
 * unknown. A removed member drains its connections and exits. Waits. */
static int await_exit(struct trustd *t, const char *address, struct trust_error *e)
{
    uint64_t end_ns = loop_clock_ns() + (uint64_t)EXIT_MS * 1000000;

    trustd_pause(t);
    while (accepts_connections(address, t->self.client_port) && loop_clock_ns() < end_ns)
        usleep(EXIT_POLL_MS * 1000);
    return trustd_resume(t, e);
}

/* Waits. */
static int check_departure(struct trustd *t, const char *id, struct request *r)
{
    if (strcmp(id, t->self.key_id) == 0)
        return refuse_own(t, &r->error);
    if (field_flag(r->in, "check_absent") && (absences_check_removal(t, id, &r->error) < 0 ||
                                              roll_call_check_removal(t, id, &r->error) < 0))
        return -1;
    return 0;
}

int removal_check(struct trustd *t, const char *name, const char *spared, struct request *r)
{
    char keeper[PKI_ID_BYTES] = "";
    const char *id;
    json_t *host;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        if (is_named(host, name, false) && registry_is_keeper(host) && strcmp(id, spared) != 0)
            snprintf(keeper, sizeof(keeper), "%s", id);
    }
    return *keeper != '\0' ? check_departure(t, keeper, r) : 0;
}

static int remove_from_raft(struct trustd *t, const char *id, struct request *r)
{
    json_auto_t *host = json_deep_copy(registry_get(t->registry, "hosts", id));
    bool was_member = false;

    if (check_departure(t, id, r) < 0)
        return -1;
    if (*field_text(host, "address") != '\0' && registry_is_live(host) &&
        cluster_remove(t, field_text(host, "name"), field_text(host, "address"), &was_member, r) <
            0)
        return -1;
    if (was_member && await_exit(t, field_text(host, "address"), &r->error) < 0)
        return -1;
    json_object_set_new(r->out, "member", json_boolean(was_member || field_flag(r->out, "member")));
    return 0;
}

int removal_by_name(struct trustd *t, const char *name, bool is_client, const char *spared,
                    struct request *r)
{
    json_auto_t *keys = json_array();
    bool is_known = false, is_live = false, was_member = false;
    json_t *host, *key;
    const char *id;
    size_t i;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        if (!is_named(host, name, is_client))
            continue;
        is_known = true;
        is_live |= registry_is_live(host);
        if (!field_flag(host, "removed") && strcmp(id, spared) != 0)
            json_array_append_new(keys, json_string(id));
    }
    /* A member that was added by hand has no record. */
    if (!is_client && !is_live && cluster_find(t, "name", name) != NULL &&
        cluster_remove(t, name, "", &was_member, r) < 0)
        return -1;
    if (!is_known && !was_member)
        return trust_fail(&r->error, TRUST_NOT_FOUND, "the cluster has no %s named %s",
                          is_client ? "client certificate" : "host", name);
    json_object_set_new(r->out, "member", json_boolean(was_member || field_flag(r->out, "member")));
    json_array_foreach(keys, i, key) {
        r->removes_caller |= strcmp(json_string_value(key), r->caller) == 0;
        if (remove_from_raft(t, json_string_value(key), r) < 0)
            return -1;
        host = registry_get(t->registry, "hosts", json_string_value(key));
        revoke_host(t, json_string_value(key), spared);
        /* A host that replaces another may use the same token. */
        if (!field_is(r->in, "id", field_text(host, "token")) &&
            tokens_revoke(t, field_text(host, "token")))
            json_object_set_new(r->out, "revoked_token", json_string(field_text(host, "token")));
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

static int conclude(struct trustd *t, struct request *r, bool was_keeper)
{
    if (removal_conclude(t, r) < 0)
        return -1;
    json_object_set_new(r->out, "rotating",
                        json_boolean(was_keeper && registry_is_rotating(t->registry)));
    return 0;
}

static bool had_authority(const json_t *host)
{
    return field_flag(host, "keeper") && !field_flag(host, "dismissed");
}

static bool has_unrevoked(const struct trustd *t, const char *name, bool is_client)
{
    const char *id;
    json_t *host;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        if (is_named(host, name, is_client) && !field_flag(host, "removed"))
            return true;
    }
    return false;
}

static bool is_named_keeper(const struct trustd *t, const char *name)
{
    bool is_live = has_unrevoked(t, name, false);
    const char *id;
    json_t *host;

    /* A repetition finds only revoked keys, and an earlier host may have had the same name. */
    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        if (is_named(host, name, false) && had_authority(host) &&
            (!is_live || !field_flag(host, "removed")))
            return true;
    }
    return false;
}

int op_remove(struct trustd *t, struct request *r)
{
    const char *name = field_text(r->in, "name");
    bool is_client = field_flag(r->in, "client"),
         is_keeper = !is_client && is_named_keeper(t, name);

    if (removal_by_name(t, name, is_client, "", r) < 0 || conclude(t, r, is_keeper) < 0)
        return -1;
    /* Only a majority is sure to know every key with that name. */
    if (!r->has_majority && has_unrevoked(t, name, is_client) &&
        (removal_by_name(t, name, is_client, "", r) < 0 || conclude(t, r, is_keeper) < 0))
        return -1;
    return 0;
}

int op_leave(struct trustd *t, struct request *r)
{
    bool is_keeper = had_authority(registry_get(t->registry, "hosts", r->caller));

    /* A refused request must not leave the note below, which would delay a later revocation. */
    if (copies_refuse_shared(t, r) < 0 ||
        (field_flag(r->in, "keep_proxy") && check_departure(t, r->caller, r) < 0))
        return -1;
    /* Without the note, another member could take a learner for removed, and revoke its token. */
    if (((field_flag(r->in, "keep_proxy") || !is_keeper) && seats_keep_key(t, r, false) < 0) ||
        remove_from_raft(t, r->caller, r) < 0)
        return -1;
    if (field_flag(r->in, "keep_proxy"))
        return 0;
    r->removes_caller = true;
    revoke_host(t, r->caller, "");
    return conclude(t, r, is_keeper);
}

/* The old key stays valid for a moment, because revoking it closes the proxy's connections. */
int op_become_proxy(struct trustd *t, struct request *r)
{
    const char *public_key = field_text(r->in, "public_key");
    char id[PKI_ID_BYTES];
    const json_t *next;
    json_t *old;
    int64_t now;

    if (copies_refuse_shared(t, r) < 0)
        return -1;
    if (!pki_key_id(public_key, id) || strcmp(id, r->caller) == 0)
        return trust_fail(&r->error, TRUST_INVALID, "a proxy needs a new key");
    if (seats_keep_key(t, r, false) < 0 || remove_from_raft(t, r->caller, r) < 0)
        return -1;
    now = time(NULL);
    old = registry_get(t->registry, "hosts", r->caller);
    next = registry_get(t->registry, "hosts", id);
    if (next != NULL ? !registry_is_live(next) || !field_is(next, "predecessor", r->caller)
                     : !registry_is_live(old) || field_is(old, "role", "proxy"))
        return trust_fail(&r->error, TRUST_DENIED, "%s cannot exchange its key",
                          field_text(old, "name"));
    if (next == NULL) {
        json_t *leaving = json_deep_copy(old);

        log_info("%s becomes a proxy", field_text(old, "name"));
        registry_put(t->registry, "hosts", id,
                     json_pack("{ss ss ss ss ss sI}", "name", field_text(old, "name"), "role",
                               "proxy", "address", "", "public_key", public_key, "predecessor",
                               r->caller, "created", (json_int_t)now),
                     now);
        json_object_set_new(leaving, "leaves", json_integer(now + TRUST_HANDOVER_S));
        registry_put(t->registry, "hosts", r->caller, leaving, now);
    }
    return sync_after(t, r) < 0 ? -1 : certificates_respond(t, r, id);
}

void removal_finish_handovers(struct trustd *t)
{
    const char *id;
    json_t *host;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        json_t *predecessor = registry_get(t->registry, "hosts", field_text(host, "predecessor"));

        /* A concurrent change of the predecessor's record may have overwritten `leaves`. */
        if (predecessor != NULL && bounded_field(host, "created") + TRUST_HANDOVER_S <= time(NULL))
            revoke_key(t, field_text(host, "predecessor"));
        if (field_number(host, "leaves") != 0 && field_number(host, "leaves") <= time(NULL))
            revoke_key(t, id);
    }
}

/* A removed host may have offered itself as a standby before its revocation. Waits. */
static int await_absence(struct trustd *t, const char *id, struct trust_error *e)
{
    json_auto_t *host = json_deep_copy(registry_get(t->registry, "hosts", id));
    const char *name = field_text(host, "name"), *address = field_text(host, "address");
    struct request removal = {0};
    bool was_member = false;

    if (cluster_member_of(t, host) != NULL &&
        cluster_remove(t, name, address, &was_member, &removal) < 0) {
        log_warn("%s is in the member list again after its removal, and %s", name,
                 removal.error.text);
        *e = removal.error;
        return -1;
    }
    return await_exit(t, address, e);
}

static void dismiss(struct trustd *t, const char *id, bool ends_tokens)
{
    json_t *host = registry_get(t->registry, "hosts", id);

    if (registry_is_keeper(host))
        seats_dismiss(host);
    if (ends_tokens)
        tokens_end_for(t, id);
}

/* Waits. */
static int follow_departure(struct trustd *t, const char *id, const char *member,
                            const json_t *view, const struct sync_result *sync,
                            struct trust_error *e)
{
    bool is_final = seats_departure(t, id, member, view, sync) == DEPARTURE_FINAL;
    enum departure departure;
    json_t *host;

    if (is_final && strcmp(id, t->self.key_id) == 0)
        return refuse_own(t, e);
    if (is_final)
        seats_end_postponement(t, id);
    if (is_final && await_absence(t, id, e) < 0)
        return -1;
    host = registry_get(t->registry, "hosts", id);
    departure = seats_departure(t, id, member, view, sync);
    switch (departure) {
    case DEPARTURE_NONE:
        return 0;
    case DEPARTURE_RETURNED:
        seats_take(t, id, cluster_member_of(t, host));
        break;
    case DEPARTURE_FINAL:
        revoke_host(t, id, "");
        tokens_end_for(t, id);
        registry_prune(t->registry, time(NULL));
        break;
    case DEPARTURE_REJOINS:
    case DEPARTURE_REPLACED:
        dismiss(t, id, departure == DEPARTURE_REPLACED);
        seats_vacate(t, id, departure == DEPARTURE_REJOINS);
        break;
    case DEPARTURE_LEAVES:
        dismiss(t, id, field_flag(host, "keeper"));
        seats_postpone(t, id);
        break;
    case DEPARTURE_UNKNOWN:
        log_warn("cannot tell whether %s is leaving with its proxy, so its key is revoked only in "
                 "two minutes",
                 field_text(host, "name"));
        dismiss(t, id, true);
        seats_postpone(t, id);
    }
    t->is_unsaved = true;
    return 0;
}

/* The seats are those from before the list is read, which may be older than a later one's addition. */
int removal_follow_raft(struct trustd *t, const struct sync_result *sync, const char *caller,
                        struct trust_error *e)
{
    json_auto_t *lost = seats_find_lost(t);
    json_auto_t *view = NULL, *still_lost = NULL;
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
    still_lost = seats_find_lost(t);
    if (json_object_size(still_lost) == 0 || !cluster_counts(t, t->self.key_id))
        return 0;
    if (cluster_view(t, &view, &why) < 0)
        return trust_fail(e, TRUST_BUSY, "cannot ask why a member has gone: %s", why.text);
    json_object_foreach(lost, id, member) {
        if (json_equal(member, json_object_get(still_lost, id)) &&
            follow_departure(t, id, json_string_value(member), view, sync, &why) < 0 &&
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
        exchange_with_keepers(t, &(struct sync_args){.takes_over = true}, &result, &r->error) < 0 ||
        cluster_read(t, &r->error) < 0)
        return -1;
    if (json_array_size(json_object_get(t->cluster, "members")) != 1 ||
        cluster_member_of(t, registry_get(t->registry, "hosts", t->self.key_id)) == NULL)
        return trust_fail(&r->error, TRUST_CONFLICT, "%s is not the only member", t->self.name);
    removed = registry_declare_lost(t->registry, t->self.key_id, json_object_get(r->in, "expel"),
                                    time(NULL));
    for (size_t i = 0; i < json_array_size(removed); i++)
        log_info("revoked the key of the member %s", json_string_value(json_array_get(removed, i)));
    json_object_set(r->out, "removed", removed);
    return conclude(t, r, true);
}
