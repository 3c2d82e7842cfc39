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

enum {
    TOKEN_TTL_S_MAX = 3650 * 86400,
    TOKENS_MAX = 10000,
    TOKEN_USES_MAX = TRUSTD_RECORDS_MAX,
};

/* Release 0.3.0 and earlier ones do not record it. The version of an authority is its creation time.
 * Of two that were made concurrently, the one with the higher ID signs. */
static const char *authority_of(const struct trustd *t, const json_t *token)
{
    const char *id, *found = field_text(token, "authority");
    int64_t generation = 0;
    json_t *authority;

    if (*found != '\0')
        return found;
    json_object_foreach(registry_table(t->registry, "authorities"), id, authority) {
        int64_t own = field_number(authority, "generation");

        if ((own > generation || (own == generation && strcmp(id, found) > 0)) &&
            (own == 1 || field_number(authority, "version") <= field_number(token, "created"))) {
            found = id;
            generation = own;
        }
    }
    return found;
}

/* Returns the reason, or NULL if the token is not void. */
static const char *why_void(const struct trustd *t, const json_t *token)
{
    const char *authority = authority_of(t, token);

    if (registry_is_exposed(t->registry, authority) ||
        field_flag(registry_get(t->registry, "hosts", field_text(token, "by")), "removed"))
        return "a member has left or was removed since it was created";
    return registry_trusts(t->registry, authority) ? NULL : "the CA that it names was replaced";
}

static bool is_valid(const struct trustd *t, const json_t *token)
{
    return !field_flag(token, "revoked") && field_number(token, "expires") > time(NULL) &&
           why_void(t, token) == NULL;
}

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

/* Completes `token`, which has its role and port, and gives its record to a majority. */
static int record_token(struct trustd *t, struct request *r, struct trust_token *token, int64_t now)
{
    int64_t ttl_s = field_number(r->in, "ttl_s"), uses = field_number(r->in, "uses");
    json_auto_t *addresses = NULL;
    char hash[PKI_ID_BYTES];
    const char *name;
    json_t *address;

    if (certificates_rotate_if_exposed(t, &r->error) < 0)
        return -1;
    do
        pki_random_hex(token->id, sizeof(token->id));
    while (registry_get(t->registry, "tokens", token->id) != NULL);
    pki_random_hex(token->secret, sizeof(token->secret));
    pki_hash_hex(bytes_str(token->secret), hash);
    snprintf(token->authority, sizeof(token->authority), "%s", registry_signer(t->registry));
    addresses = cluster_addresses(t);
    token->address_count = 0;
    add_address(token, t->self.address);
    json_object_foreach(addresses, name, address)
        add_address(token, json_string_value(address));
    registry_put(t->registry, "tokens", token->id,
                 json_pack("{ss ss ss ss sI sI sI}", "authority", token->authority, "by", r->caller,
                           "role", trust_role_name(token->role), hash_field(uses), hash, "uses",
                           (json_int_t)uses, "created", (json_int_t)now, "expires",
                           (json_int_t)(now + ttl_s)),
                 now);
    return sync_after(t, r);
}

int op_token_create(struct trustd *t, struct request *r)
{
    struct trust_token token = {.port = t->self.trust_port};
    int64_t now = time(NULL), ttl_s = field_number(r->in, "ttl_s");
    int64_t uses = field_number(r->in, "uses");
    CLEANUP(freep) char *text = NULL;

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
        const json_t *maker = registry_get(t->registry, "hosts", field_text(token, "by"));

        if (is_valid(t, token))
            json_array_append_new(
                tokens,
                json_pack("{ss ss ss sI sI so sI sI}", "id", id, "created_by",
                          field_text(maker, "name"), "role", field_text(token, "role"), "created",
                          (json_int_t)field_number(token, "created"), "expires",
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

bool tokens_revoke(struct trustd *t, const char *id)
{
    json_t *token = registry_get(t->registry, "tokens", id);
    int64_t uses = field_number(token, "uses");

    if (!is_valid(t, token) || (uses != 0 && (int64_t)token_uses_count(t, id) >= uses))
        return false;
    registry_mark(token, "revoked");
    log_info("revoked the token %s", id);
    return true;
}

void tokens_note_replacer(struct trustd *t, const struct request *r)
{
    registry_put(t->registry, "replacers", r->caller,
                 json_pack("{ss}", "token", field_text(r->in, "id")), time(NULL));
}

void tokens_end_for(struct trustd *t, const char *id)
{
    const char *token = field_text(registry_get(t->registry, "hosts", id), "token"), *key;
    json_t *replacer;

    if (!field_is(registry_get(t->registry, "replacers", id), "token", ""))
        registry_put(t->registry, "replacers", id, json_object(), time(NULL));
    /* A host that is replacing this one may use the same token. */
    json_object_foreach(registry_table(t->registry, "replacers"), key, replacer) {
        if (field_is(replacer, "token", token) && registry_get(t->registry, "hosts", key) == NULL)
            return;
    }
    tokens_revoke(t, token);
}

void tokens_vouch(const struct trustd *t, struct request *r)
{
    const char *id = field_text(r->in, "id"), *authority = field_text(r->in, "authority");
    const json_t *host = registry_get(t->registry, "hosts", r->caller);

    if (registry_get(t->registry, "tokens", id) != NULL)
        json_object_set_new(r->out, "has_majority", json_boolean(sync_is_fresh(t)));
    if (!registry_is_exposed(t->registry, authority))
        return;
    json_object_set(r->out,
                    registry_is_exposed_by_removal(t->registry, authority) ? "void" : "rescued",
                    json_true());
    /* These may finish their join, but not at the former member. */
    if ((registry_is_live(host) && !field_is(host, "role", "client")) ||
        (host == NULL && field_is(registry_get(t->registry, "replacers", r->caller), "token", id)))
        json_object_set_new(r->out, "members", cluster_addresses(t));
}

int tokens_check(const struct trustd *t, struct request *r)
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
    if (why_void(t, token) != NULL && !field_is(registry_get(t->registry, "replacers", r->caller),
                                                "token", field_text(r->in, "id")))
        return trust_fail(&r->error, TRUST_DENIED,
                          "the token %s is void, because %s; create a new one on a member",
                          field_text(r->in, "id"), why_void(t, token));
    if (!field_is(token, "role", field_text(r->in, "role")))
        return trust_fail(&r->error, TRUST_DENIED, "the token %s can only make a %s",
                          field_text(r->in, "id"), field_text(token, "role"));
    return token_uses_check(t, r);
}
