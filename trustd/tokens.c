/*
 * Join tokens: making, listing and revoking them, and whether one admits a host.
 *
 * A token lasts only as long as the CA that it names is trusted and known to members alone. A former
 * member may know any token of its time, and with the CA's key it could pose as the cluster to the
 * token's holder. So every such token is void, also one that this copy hears of only later.
 */
#include <stdio.h>
#include <time.h>
#include "lib/log/log.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

enum { TOKENS_MAX = 10000 };

/* A token that 0.3.0 or earlier has stored does not name it. The version of an authority is its creation
 * time. Of two that were made concurrently, the one with the higher ID signs. */
static const char *authority_of(const struct trustd *t, struct token_record token)
{
    const char *found = token.authority;
    int64_t generation = 0;

    if (*found != '\0')
        return found;
    FOR_EACH_CA(authority, t->registry) {
        int64_t own = authority.generation;

        if ((own > generation || (own == generation && strcmp(authority.id, found) > 0)) &&
            (own == 1 || authority.version <= token.created)) {
            found = authority.id;
            generation = own;
        }
    }
    return found;
}

/* Returns the reason, or NULL if the token is not void. */
static const char *why_void(const struct trustd *t, struct token_record token,
                            int64_t former_ca_hosts)
{
    const char *authority = authority_of(t, token);

    if (ca_is_exposed(registry_ca(t->registry, authority), former_ca_hosts) ||
        host_of(t, token.by).is_removed)
        return "a member has left or was removed since it was created";
    return registry_trusts(t->registry, authority) ? NULL : "the CA that it names was replaced";
}

static bool is_valid(const struct trustd *t, struct token_record token, int64_t former_ca_hosts)
{
    return !token.is_revoked && token.expires > time(NULL) &&
           why_void(t, token, former_ca_hosts) == NULL;
}

static void add_address(struct trust_token *token, const char *address)
{
    for (size_t i = 0; i < token->address_count; i++)
        if (strcmp(token->addresses[i], address) == 0)
            return;
    if (token->address_count < TRUST_TOKEN_ADDRESSES_MAX)
        snprintf(token->addresses[token->address_count++], TRUST_ADDRESS_BYTES, "%s", address);
}

/* Completes `token`, which has its role and port, and gives its record to a majority. */
static int record_token(struct trustd *t, struct request *r, struct trust_token *token, int64_t now)
{
    const struct token_create_request *in = &r->in.token_create;
    json_auto_t *addresses = NULL;
    char hash[PKI_ID_BYTES];
    const char *name;
    json_t *address;

    if (certificates_rotate_if_exposed(t, &r->error) < 0)
        return -1;
    do
        pki_random_hex(token->id, sizeof(token->id));
    while (registry_token(t->registry, token->id).exists);
    pki_random_hex(token->secret, sizeof(token->secret));
    pki_hash_hex(bytes_str(token->secret), hash);
    snprintf(token->authority, sizeof(token->authority), "%s", registry_signer(t->registry));
    addresses = cluster_addresses(t);
    token->address_count = 0;
    add_address(token, t->self.address);
    json_object_foreach(addresses, name, address)
        add_address(token, json_string_value(address));
    registry_add_token(t->registry, &(struct token_record){.id = token->id,
                                                           .authority = token->authority,
                                                           .by = r->caller,
                                                           .role = in->role,
                                                           .hash = hash,
                                                           .uses = in->uses,
                                                           .created = now,
                                                           .expires = now + in->ttl_s});
    return sync_after(t, r);
}

int op_token_create(struct trustd *t, struct request *r)
{
    const struct token_create_request *in = &r->in.token_create;
    struct trust_token token = {.role = in->role, .port = t->self.trust_port};
    int64_t now = time(NULL);
    CLEANUP(freep) char *text = NULL;

    if (!in->has_valid_role)
        return trust_fail(&r->error, TRUST_INVALID, "a token's role is member, standby or proxy");
    if (!in->has_valid_ttl)
        return trust_fail(&r->error, TRUST_INVALID, "a token lives for 1s to 3650d");
    if (!in->has_valid_uses)
        return trust_fail(&r->error, TRUST_INVALID, "a limited token has 1 to %d uses",
                          TOKEN_USES_MAX);
    if (registry_count(t->registry, TABLE_TOKENS) >= TOKENS_MAX)
        return trust_fail(&r->error, TRUST_INVALID,
                          "there are %d tokens, and each is kept for a week after it expires",
                          TOKENS_MAX);
    if (record_token(t, r, &token, now) < 0)
        return -1;
    /* Another member has rotated meanwhile, so the token's CA is about to be dropped. */
    while (strcmp(token.authority, registry_signer(t->registry)) != 0) {
        tokens_revoke(t, token.id);
        if (record_token(t, r, &token, now) < 0)
            return -1;
    }
    log_info("created the %s token %s", trust_role_name(token.role), token.id);
    text = trust_token_format(&token);
    respond_token_create(
        r->out, text,
        &(struct token_record){
            .id = token.id, .role = in->role, .expires = now + in->ttl_s, .uses = in->uses});
    return 0;
}

/* A new {TOKEN ID: [NAME, ...]} of the live hosts. */
static json_t *group_hosts_by_token(const struct trustd *t)
{
    json_t *groups = json_object();

    FOR_EACH_HOST(host, t->registry) {
        if (!host.is_live)
            continue;
        if (json_object_get(groups, host.token) == NULL)
            json_object_set_new(groups, host.token, json_array());
        json_array_append_new(json_object_get(groups, host.token), json_string(host.name));
    }
    return groups;
}

/* Returns a new reference. */
static json_t *hosts_admitted_by(const json_t *groups, const char *token)
{
    json_t *names = json_object_get(groups, token);

    return names != NULL ? json_incref(names) : json_array();
}

/* Each host may have a token of its own, so hosts and claims are read once, and not for each token. */
int op_token_list(struct trustd *t, struct request *r)
{
    int64_t former_ca_hosts = registry_count_former_ca_hosts(t->registry);
    json_auto_t *hosts = group_hosts_by_token(t), *users = token_uses_group_keys(t);
    json_t *tokens = json_array();

    FOR_EACH_TOKEN(token, t->registry) {
        struct host_record maker = host_of(t, token.by);

        if (is_valid(t, token, former_ca_hosts))
            json_array_append_new(
                tokens, describe_token(token, maker.name, hosts_admitted_by(hosts, token.id),
                                       json_object_size(json_object_get(users, token.id))));
    }
    respond_token_list(r->out, tokens, sync_is_fresh(t));
    return 0;
}

int op_token_revoke(struct trustd *t, struct request *r)
{
    const char *id = r->in.token_revoke.id;
    struct token_record token = registry_token(t->registry, id);
    json_auto_t *hosts = NULL;

    if (!token.exists)
        return trust_fail(&r->error, TRUST_NOT_FOUND, "there is no token with this ID");
    token_mark_revoked(token);
    log_info("revoked the token %s", id);
    if (sync_after(t, r) < 0)
        return -1;
    hosts = group_hosts_by_token(t);
    respond_token_revoke(r->out, hosts_admitted_by(hosts, id));
    return 0;
}

bool tokens_revoke(struct trustd *t, const char *id)
{
    struct token_record token = registry_token(t->registry, id);
    int64_t uses = token.uses;

    if (!is_valid(t, token, registry_count_former_ca_hosts(t->registry)) ||
        (uses != 0 && (int64_t)token_uses_count(t, id) >= uses))
        return false;
    token_mark_revoked(token);
    log_info("revoked the token %s", id);
    return true;
}

void tokens_note_replacer(struct trustd *t, const struct request *r)
{
    registry_put_replacer(t->registry, r->caller, r->in.join.token, time(NULL));
}

void tokens_end_for(struct trustd *t, const char *id)
{
    const char *token = host_of(t, id).token;

    if (*registry_replacer(t->registry, id).token != '\0')
        registry_put_replacer(t->registry, id, NULL, time(NULL));
    /* A host that is replacing this one may use the same token. */
    FOR_EACH_REPLACER(replacer, t->registry) {
        if (strcmp(replacer.token, token) == 0 && !host_of(t, replacer.id).exists)
            return;
    }
    tokens_revoke(t, token);
}

void tokens_vouch(const struct trustd *t, const struct request *r, struct ca_response *response)
{
    const char *id = r->in.ca.token, *authority = r->in.ca.authority;
    struct host_record host = host_of(t, r->caller);
    /* A caller that replaces nobody reads as having the empty token. */
    bool is_replacer =
        *id != '\0' && strcmp(registry_replacer(t->registry, r->caller).token, id) == 0;

    response->knows_token = registry_token(t->registry, id).exists;
    response->has_majority = sync_is_fresh(t);
    if (!registry_is_exposed(t->registry, authority))
        return;
    response->is_void = registry_is_exposed_by_removal(t->registry, authority);
    response->is_rescued = !response->is_void;
    /* These may finish their join, but not at the former member. */
    if ((host.is_live && host.role != TRUST_CLIENT) || (!host.exists && is_replacer))
        response->members = cluster_addresses(t);
}

int tokens_check(const struct trustd *t, struct request *r)
{
    struct token_record token = registry_token(t->registry, r->in.join.token);
    const char *reason;

    /* A member that has just heard a majority has every token that was handed out. */
    if (!token.exists && !sync_is_fresh(t))
        return trust_fail(&r->error, TRUST_BUSY,
                          "%s does not know the token, and cannot reach a majority of the members",
                          t->self.name);
    if (!pki_hash_matches(r->in.join.secret, token.hash))
        return trust_fail(&r->error, TRUST_DENIED, "the cluster does not know this token");
    if (token.is_revoked)
        return trust_fail(&r->error, TRUST_DENIED, "the token %s was revoked", r->in.join.token);
    if (token.expires <= time(NULL))
        return trust_fail(&r->error, TRUST_DENIED, "the token %s has expired", r->in.join.token);
    reason = why_void(t, token, registry_count_former_ca_hosts(t->registry));
    if (reason != NULL &&
        strcmp(registry_replacer(t->registry, r->caller).token, r->in.join.token) != 0)
        return trust_fail(&r->error, TRUST_DENIED,
                          "the token %s is void, because %s; create a new one on a member",
                          r->in.join.token, reason);
    if (token.role != r->in.join.role)
        return trust_fail(&r->error, TRUST_DENIED, "the token %s can only make a %s",
                          r->in.join.token, token.role_name);
    return token_uses_check(t, r);
}
