/* Join tokens, and the enrollment of the hosts that present one. */
#include <stdio.h>
#include <strings.h>
#include <time.h>
#include "lib/log/log.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

enum {
    TOKEN_TTL_S_MAX = 3650 * 86400,
    TOKENS_MAX = 10000,
    TOKEN_USES_MAX = TRUSTD_RECORDS_MAX,
};

/* ---- tokens ---- */

static void add_address(struct trust_token *token, const char *address)
{
    for (size_t i = 0; i < token->address_count; i++)
        if (strcmp(token->addresses[i], address) == 0)
            return;
    if (token->address_count < TRUST_TOKEN_ADDRESSES_MAX)
        snprintf(token->addresses[token->address_count++], TRUST_ADDRESS_BYTES, "%s", address);
}

/* Release 0.2.0 would not count the uses, so it must not find the hash of a limited token. */
static const char *hash_field(int64_t uses)
{
    return uses != 0 ? "limited_hash" : "hash";
}

int op_token_create(struct trustd *t, struct request *r)
{
    struct trust_token token = {.port = t->self.trust_port};
    int64_t now = time(NULL), ttl_s = field_number(r->in, "ttl_s");
    int64_t uses = field_number(r->in, "uses");
    json_auto_t *addresses = NULL;
    CLEANUP(freep) char *text = NULL;
    char hash[PKI_ID_BYTES];
    const char *name;
    json_t *address;

    if (!trust_role_parse(field_text(r->in, "role"), &token.role) || token.role == TRUST_CLIENT)
        return trust_fail(&r->error, TRUST_INVALID, "a token's role is member, standby or proxy");
    if (ttl_s < 1 || ttl_s > TOKEN_TTL_S_MAX)
        return trust_fail(&r->error, TRUST_INVALID, "a token lives for 1s to 3650d");
    if (json_object_get(r->in, "uses") != NULL && (uses < 1 || uses > TOKEN_USES_MAX))
        return trust_fail(&r->error, TRUST_INVALID, "a limited token has 1 to %d uses",
                          TOKEN_USES_MAX);
    if (json_object_size(registry_table(t->registry, "tokens")) >= TOKENS_MAX)
        return trust_fail(&r->error, TRUST_INVALID,
                          "there are %d tokens, and each is kept for a week after it expires",
                          TOKENS_MAX);
    do
        pki_random_hex(token.id, sizeof(token.id));
    while (registry_get(t->registry, "tokens", token.id) != NULL);
    pki_random_hex(token.secret, sizeof(token.secret));
    pki_hash_hex(bytes_str(token.secret), hash);
    snprintf(token.authority, sizeof(token.authority), "%s", registry_signer(t->registry));
    addresses = cluster_addresses(t);
    add_address(&token, t->self.address);
    json_object_foreach(addresses, name, address)
        add_address(&token, json_string_value(address));
    registry_put(t->registry, "tokens", token.id,
                 json_pack("{ss ss sI sI sI}", "role", trust_role_name(token.role),
                           hash_field(uses), hash, "uses", (json_int_t)uses, "created",
                           (json_int_t)now, "expires", (json_int_t)(now + ttl_s)),
                 now);
    if (sync_after(t, r) < 0)
        return -1;
    log_info("created the %s token %s", trust_role_name(token.role), token.id);
    text = trust_token_format(&token);
    json_object_update_new(r->out, json_pack("{ss ss ss sI sI}", "token", text, "id", token.id,
                                             "role", trust_role_name(token.role), "expires",
                                             (json_int_t)(now + ttl_s), "uses", (json_int_t)uses));
    return 0;
}

static json_t *hosts_admitted_by(const struct trustd *t, const char *token)
{
    json_t *names = json_array(), *host;
    const char *id;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        if (registry_is_live(host) && field_is(host, "token", token))
            json_array_append_new(names, json_string(field_text(host, "name")));
    }
    return names;
}

int op_token_list(struct trustd *t, struct request *r)
{
    json_t *tokens = json_array(), *token;
    const char *id;

    json_object_foreach(registry_table(t->registry, "tokens"), id, token) {
        if (!field_flag(token, "revoked") && field_number(token, "expires") > time(NULL))
            json_array_append_new(
                tokens,
                json_pack("{ss ss sI sI so sI sI}", "id", id, "role", field_text(token, "role"),
                          "created", (json_int_t)field_number(token, "created"), "expires",
                          (json_int_t)field_number(token, "expires"), "hosts",
                          hosts_admitted_by(t, id), "uses", (json_int_t)field_number(token, "uses"),
                          "used", (json_int_t)token_uses_count(t, id)));
    }
    json_object_set_new(r->out, "tokens", tokens);
    json_object_set_new(r->out, "has_majority", json_boolean(sync_is_fresh(t)));
    return 0;
}

int op_token_revoke(struct trustd *t, struct request *r)
{
    const char *id = field_text(r->in, "id");
    json_t *token = registry_get(t->registry, "tokens", id);

    if (token == NULL)
        return trust_fail(&r->error, TRUST_NOT_FOUND, "there is no token with this ID");
    registry_mark(token, "revoked");
    log_info("revoked the token %s", id);
    if (sync_after(t, r) < 0)
        return -1;
    json_object_set_new(r->out, "hosts", hosts_admitted_by(t, id));
    return 0;
}

/* ---- joining ---- */

int op_ca(struct trustd *t, struct request *r)
{
    const json_t *authority =
        registry_get(t->registry, "authorities", field_text(r->in, "authority"));

    if (authority == NULL)
        return trust_fail(&r->error, TRUST_NOT_FOUND, "this cluster has no such CA");
    json_object_update_new(r->out,
                           json_pack("{ss ss}", "certificate", field_text(authority, "certificate"),
                                     "domain", t->self.domain));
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

static int check_token(const struct trustd *t, struct request *r)
{
    const json_t *token = registry_get(t->registry, "tokens", field_text(r->in, "id"));

    /* A member that has just heard a majority has every token that was handed out. */
    if (token == NULL && !sync_is_fresh(t))
        return trust_fail(&r->error, TRUST_BUSY,
                          "%s does not know the token, and cannot reach a majority of the members",
                          t->self.name);
    if (!pki_hash_matches(field_text(r->in, "secret"),
                          field_text(token, hash_field(field_number(token, "uses")))))
        return trust_fail(&r->error, TRUST_DENIED, "the cluster does not know this token");
    if (field_flag(token, "revoked"))
        return trust_fail(&r->error, TRUST_DENIED, "the token %s was revoked",
                          field_text(r->in, "id"));
    if (field_number(token, "expires") <= time(NULL))
        return trust_fail(&r->error, TRUST_DENIED, "the token %s has expired",
                          field_text(r->in, "id"));
    if (!field_is(token, "role", field_text(r->in, "role")))
        return trust_fail(&r->error, TRUST_DENIED, "the token %s can only make a %s",
                          field_text(r->in, "id"), field_text(token, "role"));
    return token_uses_check(t, r);
}

/* Runs on the loop, so that a caller without a token cannot occupy the workers. */
int op_join_check(struct trustd *t, struct request *r)
{
    const char *address = field_text(r->in, "address"), *replace = field_text(r->in, "replace");
    const json_t *own = registry_get(t->registry, "hosts", r->caller);
    enum trust_role role;

    if (copies_refuse_shared(t, r) < 0)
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
    if (check_token(t, r) < 0)
        return -1;
    /* Certificates of the old role stay valid for this key, so its rights can only grow. */
    if (own != NULL && (field_is(own, "role", "client") || !registry_is_live(own) ||
                        (!field_is(own, "role", "proxy") && role == TRUST_PROXY) ||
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
    json_auto_t *unreached = sync_split_names(t->unreached);
    json_t *name;
    size_t i;

    if (!cluster_counts(t, id))
        return copies_last_address(t, id);
    json_array_foreach(unreached, i, name) {
        if (field_is(host, "name", json_string_value(name)))
            return NULL;
    }
    return field_text(host, "address");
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
                          cluster_counts(t, id)
                              ? ""
                              : ". If it was lost only a moment ago, add --replace with its name");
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
    json_t *host;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        const char *other = field_text(host, "name"), *role = field_text(host, "role");
        CLEANUP(freep) char *conflict = NULL;

        if (!registry_is_live(host) || field_is(host, "role", "client") ||
            strcmp(id, r->caller) == 0)
            continue;
        if (strcmp(other, replace) == 0) {
            if (field_is(r->in, "role", "member") ||
                (field_is(host, "role", field_text(r->in, "role")) && !field_flag(host, "keeper")))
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

static int admit(struct trustd *t, struct request *r, const char *claim)
{
    const char *role = field_text(r->in, "role"), *name = field_text(r->in, "name");
    int64_t now = time(NULL);

    if (strcmp(role, "member") != 0 &&
        json_object_size(registry_table(t->registry, "hosts")) >= TRUSTD_RECORDS_MAX)
        return trust_fail(&r->error, TRUST_INVALID, "the cluster has had %d hosts and clients",
                          TRUSTD_RECORDS_MAX);
    if (!is_enrolled_as_asked(t, r)) {
        registry_put(t->registry, "hosts", r->caller,
                     json_pack("{ss ss ss ss ss sI}", "name", name, "role", role, "address",
                               field_text(r->in, "address"), "public_key", r->public_key, "token",
                               field_text(r->in, "id"), "created", (json_int_t)now),
                     now);
        log_info("admitted %s as a %s, from %s with the token %s", name, role, r->peer,
                 field_text(r->in, "id"));
    }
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

    if (is_enrolled_as_asked(t, r) && !replaces)
        return check_others(t, r) < 0 ? -1 : op_refresh_in_turn(t, r);
    if ((replaces && cluster_read(t, &r->error) < 0) ||
        (!r->has_majority && sync_before(t, r) < 0) || op_join_check(t, r) < 0 ||
        check_secured(t, r) < 0 || check_others(t, r) < 0)
        return -1;
    /* The token may be revoked during each of these waits. */
    if (token_uses_claim(t, r, claim) < 0 || check_token(t, r) < 0 || replace_other(t, r) < 0 ||
        check_token(t, r) < 0 || admit(t, r, claim) < 0) {
        token_uses_end(t, claim, false);
        return -1;
    }
    /* Another member may have admitted a rival meanwhile, or revoked the token. Each has told a
     * majority before it looks, so at least one of them sees the other. */
    if (sync_after(t, r) < 0)
        return -1;
    if (check_others(t, r) < 0)
        return withdraw(t, r, claim, TRUST_BUSY);
    if (is_new && check_token(t, r) < 0)
        return withdraw(t, r, claim, r->error.code);
    return certificates_respond(t, r, r->caller);
}

int op_promote(struct trustd *t, struct request *r)
{
    struct sync_result sync;

    if (cluster_promote(t, r) < 0)
        return -1;
    /* The new keeper does not listen yet, so there may be no majority. */
    if (sync_save(t, &r->error) < 0 ||
        exchange_with_keepers(t, &(struct sync_args){.request = r, .push = true}, &sync,
                              &r->error) < 0)
        return -1;
    return sync.has_witnesses ? 0 : sync_fail(t, &sync, &r->error);
}
