/* See auth_header.h. */
#include "gatewayd/backend/auth_header.h"

#include <string.h>
#include <strings.h>
#include "gatewayd/backend/auth_cache.h"
#include "lib/proto/outcome.h"
#include "lib/server/passive.h"
#include "lib/util/text/base64.h"

bool auth_read_basic(struct bytes header, struct buf *ret)
{
    static const char scheme[] = "Basic ";
    size_t len = strlen(scheme);

    return header.len > len && strncasecmp((const char *)header.data, scheme, len) == 0 &&
           base64_decode(ret, bytes_of(header.data + len, header.len - len)) == 0 && ret->len > 0 &&
           memchr(ret->data, ':', ret->len) != NULL;
}

struct proto_auth_claim auth_token_claim(const struct server_request *r, struct bytes token)
{
    return (struct proto_auth_claim){server_request_is_passive(r) ? PROTO_AUTH_CLAIM_PASSIVE_TOKEN
                                                                  : PROTO_AUTH_CLAIM_TOKEN,
                                     token};
}

static bool identify(struct auth_cache *cache, const struct server_request *r,
                     struct auth_waiter *w, bool is_v2)
{
    CLEANUP(buf_fini) struct buf basic = BUF_INIT;
    struct bytes header = http_req_header(r->http, "authorization");
    const char *name = server_request_connection_user(r);
    struct proto_auth_claim claim;
    struct auth_stamp *stamp;

    if (auth_read_basic(header, &basic))
        claim = (struct proto_auth_claim){
            is_v2 ? PROTO_AUTH_CLAIM_V2_PASSWORD : PROTO_AUTH_CLAIM_PASSWORD, buf_bytes(&basic)};
    else if (header.len > 0 && !is_v2)
        claim = auth_token_claim(r, server_bearer_token(header));
    else if (name != NULL)
        claim = (struct proto_auth_claim){is_v2 ? PROTO_AUTH_CLAIM_V2_COMMON_NAME
                                                : PROTO_AUTH_CLAIM_COMMON_NAME,
                                          bytes_str(name)};
    else
        return false;
    stamp = auth_cache_find(cache, &claim, r, w);
    buf_wipe(&basic);
    if (stamp != NULL)
        w->done(w, OUT_OK, stamp);
    return true;
}

bool auth_identify_http(struct auth_cache *cache, const struct server_request *r,
                        struct auth_waiter *w)
{
    return identify(cache, r, w, false);
}

bool auth_identify_http_v2(struct auth_cache *cache, const struct server_request *r,
                           struct auth_waiter *w)
{
    return identify(cache, r, w, true);
}

bool auth_outcome_is_denial(int outcome)
{
    return outcome == OUT_USER_EMPTY || outcome == OUT_PERMISSION_DENIED ||
           outcome == OUT_AUTH_FAILED || outcome == OUT_INVALID_AUTH_TOKEN;
}
