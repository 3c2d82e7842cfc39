/* See call.h. */
#include "lib/trust/call.h"

#include <stdlib.h>
#include <string.h>
#include "lib/api/grpc_code.h"
#include "lib/util/text/json_fields.h"
#include "lib/trust/files.h"
#include "lib/trust/pki.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { CONNECT_MS = 2000 };

static int fail(const struct reply *r, const char *where, struct trust_error *e)
{
    enum tls_defect its = r->tls.is_ours ? TLS_DEFECT_NONE : r->tls.defect;

    if (its == TLS_DEFECT_REVOKED)
        return trust_fail(e, TRUST_UNREACHABLE, "%s was removed from the cluster", where);
    return trust_fail(e, its != TLS_DEFECT_NONE ? TRUST_UNVERIFIED : TRUST_UNREACHABLE, "%s: %s",
                      where, r->connect_error != 0 ? strerror(r->connect_error) : r->contact.why);
}

/* Returns the HTTP status. *ret is set only if the body is a JSON object. */
static int exchange(struct request_args args, const char *where, const json_t *request,
                    json_t **ret, struct trust_error *e)
{
    const struct http_header type = HTTP_HEADER("content-type", "application/json");
    CLEANUP(freep) char *text = request != NULL ? json_dumps(request, JSON_COMPACT) : NULL;
    CLEANUP(reply_fini) struct reply r = {0};
    json_auto_t *response = NULL;

    args.headers = &type;
    args.header_count = 1;
    args.body = bytes_str(text != NULL ? text : "");
    args.connect_ms = MIN(args.timeout_ms, MAX(args.timeout_ms / 4, (uint64_t)CONNECT_MS));
    (void)request_send(&args, &r);
    if (r.contact.reach != REACH_RESPONDS)
        return fail(&r, where, e);
    response = json_loads(r.text != NULL ? r.text : r.error_text, 0, NULL);
    if (json_is_object(response))
        *ret = TAKE(response);
    return r.status;
}

static enum trust_code code_from_grpc(int64_t code)
{
    switch (code) {
    case GRPC_NOT_FOUND:
        return TRUST_NOT_FOUND;
    case GRPC_INVALID_ARGUMENT:
        return TRUST_INVALID;
    case GRPC_PERMISSION_DENIED:
    case GRPC_UNAUTHENTICATED:
        return TRUST_DENIED;
    default:
        return TRUST_BUSY;
    }
}

int trust_call_member(const char *socket, const char *path, const json_t *request, long timeout_ms,
                      json_t **ret, struct trust_error *e)
{
    CLEANUP(freep) char *url = xasprintf("unix://%s", socket);
    const struct request_args args = {.url = url, .path = path, .timeout_ms = (uint64_t)timeout_ms};
    json_auto_t *response = NULL;
    int status = exchange(args, socket, request, &response, e);

    if (status < 0)
        return -1;
    if (status != 200 && *field_text(response, "message") != '\0')
        return trust_fail(e, code_from_grpc(field_number(response, "code")), "%s",
                          field_text(response, "message"));
    if (status != 200 || response == NULL)
        return trust_fail(e, status >= 500 ? TRUST_BUSY : TRUST_FAILED,
                          "%s: %s has the HTTP status %d", socket, path, status);
    if (ret != NULL)
        *ret = TAKE(response);
    return 0;
}

bool trust_get(const char *dir, const char *url, const char *path, uint64_t timeout_ms,
               struct reply *ret)
{
    CLEANUP(freep) char *cert = xasprintf("%s/" TRUST_CERT_FILE, dir);
    CLEANUP(freep) char *key = xasprintf("%s/" TRUST_KEY_FILE, dir);
    CLEANUP(freep) char *ca = xasprintf("%s/" TRUST_CA_FILE, dir);
    const struct request_args args = {
        .url = url, .tls = {cert, key, ca, false}, .timeout_ms = timeout_ms, .path = path};

    return request_send(&args, ret);
}

/* The server must satisfy both `authorities` and `key_id`, unless they are NULL. */
static int call_once(const struct trust_peer *peer, const char *authorities, const char *key_id,
                     const char *operation, const json_t *request, long timeout_ms, json_t **ret,
                     struct trust_error *e)
{
    CLEANUP(freep) char *url = trust_url(peer->address, peer->port);
    CLEANUP(freep) char *path = xasprintf("/v1/%s", operation);
    CLEANUP(freep) char *certificate = pki_self_signed(peer->own_key);
    const struct tls_keyed keyed = {.cert = certificate,
                                    .key = peer->own_key,
                                    .ca = authorities,
                                    .key_id = key_id,
                                    .revoked = peer->revoked};
    const struct request_args args = {
        .url = url, .keyed = &keyed, .path = path, .timeout_ms = (uint64_t)timeout_ms};
    const char *where = url + strlen("https://");
    json_auto_t *empty = json_object();
    int status;

    *ret = NULL;
    if (certificate == NULL)
        return trust_fail(e, TRUST_FAILED, "this host's key or authorities cannot be used for TLS");
    status = exchange(args, where, request != NULL ? request : empty, ret, e);
    if (status < 0)
        return -1;
    if (status == 200 && *ret != NULL)
        return 0;
    if (*field_text(*ret, "message") == '\0')
        return trust_fail(e, TRUST_UNREACHABLE, "%s: unexpected response with the HTTP status %d",
                          where, status);
    return trust_fail(e, trust_code_parse(field_text(*ret, "code")), "%s",
                      field_text(*ret, "message"));
}

static bool was_not_verified(json_t *const *response, const struct trust_error *e)
{
    return *response == NULL && e->code == TRUST_UNVERIFIED;
}

/* Members certify themselves with the newest CA, so the first attempt nearly always decides. The
 * listed keys matter if that CA was lost with its maker. A failed handshake has sent nothing. */
static int call_admitted(const struct trust_peer *peer, const char *operation,
                         const json_t *request, long timeout_ms, json_t **ret,
                         struct trust_error *e)
{
    CLEANUP(freep) char *lines = xstrdup(peer->admitted);
    int r = call_once(peer, peer->admitted, NULL, operation, request, timeout_ms, ret, e);

    for (char *rest = lines, *line;
         r < 0 && was_not_verified(ret, e) && (line = strsep(&rest, "\n")) != NULL;) {
        const char *id = strsep(&line, " "), *role = strsep(&line, " ");

        if (line != NULL && (strcmp(role, "member") == 0 || strcmp(role, "standby") == 0))
            r = call_once(peer, peer->authorities, id, operation, request, timeout_ms, ret, e);
    }
    return r;
}

int trust_call(const struct trust_peer *peer, const char *operation, const json_t *request,
               long timeout_ms, json_t **ret, struct trust_error *e)
{
    if (peer->key_id != NULL)
        return call_once(peer, NULL, peer->key_id, operation, request, timeout_ms, ret, e);
    if (peer->admitted != NULL && *peer->admitted != '\0')
        return call_admitted(peer, operation, request, timeout_ms, ret, e);
    return call_once(peer, peer->authorities, NULL, operation, request, timeout_ms, ret, e);
}

bool trust_confirms_membership(const struct trust_peer *peer, long timeout_ms)
{
    json_auto_t *request = json_pack("{sb}", "confirm", true);
    json_auto_t *response = NULL;
    struct trust_error ignored;

    return trust_call(peer, "members", request, timeout_ms, &response, &ignored) == 0 &&
           field_flag(response, "confirmed");
}

struct trust_peer trust_peer_read(const char *dir, struct trust_error *e)
{
    struct trust_peer peer = {0};

    peer.revoked = peer.owned[2] = trust_read_revoked(dir, e);
    if (peer.revoked == NULL)
        return peer;
    peer.own_key = peer.owned[0] = trust_file_read(dir, TRUST_KEY_FILE, e);
    peer.authorities = peer.owned[1] = trust_file_read(dir, TRUST_CA_FILE, e);
    peer.admitted = peer.owned[3] = trust_read_admitted(dir);
    return peer;
}

void trust_peer_fini(struct trust_peer *peer)
{
    for (size_t i = 0; i < ARRAY_LEN(peer->owned); i++)
        free(peer->owned[i]);
}
