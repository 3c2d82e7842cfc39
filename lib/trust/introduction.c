/*
 * See introduction.h. A removed member has the key of the CA that an earlier token names, so its
 * certificate proves nothing to a new host. But its removal has made that token void, which the other
 * members in the token can say. A valid token names only members, so none of them objects.
 */
#include "lib/trust/introduction.h"

#include <stdlib.h>
#include <string.h>
#include "lib/trust/files.h"
#include "lib/trust/host.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

enum { CA_MS = 5000 };

static int fail_void(const struct trust_token *token, enum trust_code code, struct trust_error *e)
{
    return trust_fail(e, code,
                      "the token %s is void, because a member has left or was removed since it "
                      "was created; create a new one on a member",
                      token->id);
}

int trust_fetch_claims(const struct trust_peer *peer, const struct trust_token *token, json_t **ret,
                       struct trust_error *e)
{
    json_auto_t *request = json_pack("{ss}", "authority", token->authority);

    if (trust_call(peer, "ca", request, CA_MS, ret, e) == 0 || e->code == TRUST_NOT_FOUND)
        return 0;
    /* Whatever else it says is no reason to act. */
    e->code = TRUST_UNREACHABLE;
    return -1;
}

/* The connection is not verified, so only a certificate with the token's key ID is believed. */
char *trust_claimed_authority(const json_t *claims, const char *address,
                              const struct trust_token *token, struct trust_error *e)
{
    CLEANUP(freep) char *certificate = pki_first_certificate(field_text(claims, "certificate"));
    struct pki_facts facts;

    if (certificate == NULL || !pki_read(certificate, &facts) ||
        strcmp(facts.key_id, token->authority) != 0) {
        trust_fail(
            e, TRUST_UNVERIFIED,
            "%s does not have the CA that the token names: the token is of another cluster, or "
            "was altered. Its secret was not sent",
            address);
        return NULL;
    }
    return TAKE(certificate);
}

/* A host that knows of a removal verifies the server by its own files. It still asks, because a join
 * that has replaced that member may have to be resumed. */
int trust_call_by_token(const char *dir, struct trust_peer peer, const struct trust_token *token,
                        const char *operation, const json_t *request, long timeout_ms, json_t **ret,
                        struct trust_error *e)
{
    json_auto_t *host = trust_file_read_json(dir, TRUST_HOST_FILE, NULL);
    CLEANUP(freep) char *authorities = NULL, *revoked = NULL, *admitted = NULL;

    if (field_flag(json_object_get(host, "exposed"), token->authority)) {
        peer.authorities = authorities = trust_file_read(dir, TRUST_CA_FILE, NULL);
        if (authorities == NULL)
            return fail_void(token, TRUST_INVALID, e);
        peer.revoked = revoked = trust_read_revoked(dir, e);
        if (revoked == NULL)
            return -1;
        peer.admitted = admitted = trust_read_admitted(dir);
    }
    if (trust_call(&peer, operation, request, timeout_ms, ret, e) == 0)
        return 0;
    if (e->code == TRUST_UNVERIFIED)
        trust_fail(
            e, e->code,
            "%s. The token's secret was not sent. If this host's clock is right, that server "
            "is not a member of the token's cluster",
            e->text);
    return -1;
}

/* *authority is fetched if it is NULL. */
static int ask_at(const char *dir, const char *key, const struct trust_token *token, size_t address,
                  char **authority, const char *operation, const json_t *request, json_t **ret,
                  struct trust_error *e)
{
    struct trust_peer peer = {
        .address = token->addresses[address], .port = token->port, .own_key = key};
    json_auto_t *claims = NULL;

    if (*authority == NULL &&
        (trust_fetch_claims(&peer, token, &claims, e) < 0 ||
         (*authority = trust_claimed_authority(claims, peer.address, token, e)) == NULL))
        return -1;
    peer.authorities = *authority;
    return trust_call_by_token(dir, peer, token, operation, request, CA_MS, ret, e);
}

int trust_request_by_token(const char *dir, const struct trust_token *token, size_t address,
                           const char *operation, json_t **ret, struct trust_error *e)
{
    CLEANUP(freep) char *key = trust_file_read(dir, TRUST_KEY_FILE, e);
    CLEANUP(freep) char *authority = NULL;

    *ret = NULL;
    return key != NULL ? ask_at(dir, key, token, address, &authority, operation, NULL, ret, e) : -1;
}

/* A member that lets this host finish a join with a void token says who the members are. */
static bool is_ruled_out(const json_t *objections, const char *address)
{
    for (size_t i = 0; i < json_array_size(objections); i++)
        if (!trust_lists_address(json_object_get(json_array_get(objections, i), "members"),
                                 address))
            return true;
    return false;
}

struct answers {
    json_t *confirmations; /* address: true */
    json_t *objections, *responses;
    bool lacks_majority, was_rescued;
    struct trust_error failure;
};

static void ask_all(const char *dir, const char *key, const struct trust_token *token,
                    struct answers *a)
{
    json_auto_t *request = json_pack("{ss ss}", "authority", token->authority, "id", token->id);
    CLEANUP(freep) char *authority = NULL;

    for (size_t i = 0; i < token->address_count; i++) {
        json_auto_t *response = NULL;
        struct trust_error e;

        if (ask_at(dir, key, token, i, &authority, "ca", request, &response, &e) < 0) {
            (void)trust_keep_asking(&a->failure, &e);
            continue;
        }
        json_object_set(a->responses, token->addresses[i], response);
        a->lacks_majority |= json_is_false(json_object_get(response, "has_majority"));
        if (field_flag(response, "void"))
            json_array_append(a->objections, response);
        /* A rescue may be a mistake, beside a cluster that still takes the token. */
        if (field_flag(response, "rescued"))
            a->was_rescued = true;
        else
            json_object_set(a->confirmations, token->addresses[i], json_true());
    }
}

int trust_confirm_token(const char *dir, const char *key, bool needs_half,
                        struct trust_token *token, json_t *responses, struct trust_error *e)
{
    json_auto_t *confirmations = json_object(), *objections = json_array();
    struct answers a = {
        .confirmations = confirmations, .objections = objections, .responses = responses};
    size_t count = token->address_count, kept = 0;

    if (count == 1)
        return 0;
    ask_all(dir, key, token, &a);
    for (size_t i = 0; i < count; i++)
        if ((!needs_half || field_flag(confirmations, token->addresses[i])) &&
            !is_ruled_out(objections, token->addresses[i]))
            memmove(token->addresses[kept++], token->addresses[i], TRUST_ADDRESS_BYTES);
    token->address_count = kept;
    if (needs_half ? 2 * kept >= count : kept > 0)
        return 0;
    if (json_array_size(objections) > 0 || a.was_rescued)
        return fail_void(token, TRUST_DENIED, e);
    if (kept == 0) {
        *e = a.failure;
        return -1;
    }
    return trust_fail(
        e, a.lacks_majority ? TRUST_BUSY : TRUST_UNREACHABLE,
        "half of the %zu members in the token have to confirm that it is still valid, but only %zu %s: %s",
        count, kept, kept == 1 ? "does" : "do", a.failure.text);
}
