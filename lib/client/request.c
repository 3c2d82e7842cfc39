/* See request.h. Each request has an event loop and a TLS context of its own. */
#include "lib/client/request.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/client/ctl_secure.h"
#include "lib/loop/loop.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum { NS_PER_MS = 1000000, BODY_BYTES_MAX = 32 << 20 };

static enum refusal refusal_of(struct tls_refusal r, struct tls_context *tls)
{
    switch (r.defect) {
    case TLS_DEFECT_NONE:
        return REFUSAL_PROTOCOL;
    case TLS_DEFECT_NOT_YET_VALID:
        return REFUSAL_CLOCK;
    case TLS_DEFECT_EXPIRED:
        if (!r.is_ours)
            return REFUSAL_EXPIRED;
        return (double)tls_context_expiry(tls) > clock_unix_s() ? REFUSAL_CLOCK
                                                                : REFUSAL_CERTIFICATE;
    case TLS_DEFECT_UNKNOWN_CA:
        return REFUSAL_OTHER_CLUSTER;
    case TLS_DEFECT_REVOKED:
        return r.is_ours ? REFUSAL_REMOVED : REFUSAL_CERTIFICATE;
    case TLS_DEFECT_OTHER:
        break;
    }
    return REFUSAL_CERTIFICATE;
}

/* Returns the reason of a failure (free()), or NULL. */
static char *exchange(struct v2_http *http, struct v2_peer *peer, const struct request_args *args,
                      struct reply *ret)
{
    const struct v2_call call = {.method = args->method != NULL ? args->method
                                           : args->body.len > 0 ? "POST"
                                                                : "GET",
                                 .target = bytes_str(args->path),
                                 .headers = args->headers,
                                 .header_count = args->header_count,
                                 .body = args->body,
                                 .secret = true};
    struct v2_answer answer = {0};
    struct v2_failure failure = {0};

    if (v2_http_do(http, peer, &call, &answer, &failure) != 0) {
        ret->contact.reach = failure.reach;
        ret->contact.is_unresolved = failure.lookup;
        ret->contact.is_unsent = failure.unsent;
        ret->connect_error = failure.error;
        ret->tls = failure.tls;
        if (failure.reach == REACH_REFUSES)
            ret->contact.refusal = refusal_of(failure.tls, http->tls);
        if (!failure.over)
            return failure.text;
        free(failure.text);
        return xstrdup(failure.reach == REACH_SILENT
                           ? "it accepts the connection, but sends no response in time"
                           : "no response in time");
    }
    ret->contact.reach = REACH_RESPONDS;
    ret->status = answer.status;
    ret->peer = answer.peer;
    buf_append_secret(&answer.body, "", 1);
    *(answer.status / 100 == 2 ? &ret->text : &ret->error_text) = (char *)answer.body.data;
    return ret->text != NULL ? NULL : xasprintf("HTTP status %d", answer.status);
}

static int make_tls(const struct request_args *args, struct tls_context **ret, char **ret_error)
{
    const struct ctl_secure secure = {.cert = args->tls.cert,
                                      .key = args->tls.key,
                                      .cacert = args->tls.ca,
                                      .wanted = true,
                                      .skip_verify = args->tls.skip_verify};
    const struct tls_args keyed = {
        .role = TLS_CLIENT, .keyed = args->keyed, .min_version = "TLS1.3"};

    return args->keyed != NULL ? tls_context_new(&keyed, ret, ret_error)
                               : ctl_secure_make(&secure, ret, ret_error);
}

bool request_send(const struct request_args *args, struct reply *ret)
{
    uint64_t connect_ms = args->connect_ms != 0 ? args->connect_ms : 2 * args->timeout_ms;
    struct v2_peer peer = {.url = args->url};
    struct v2_http http = {.loop = loop_new(),
                           .tls_name = args->tls_name,
                           .authorized = args->authorization,
                           .answer_bytes_max = BODY_BYTES_MAX,
                           .connect_ns = connect_ms * NS_PER_MS,
                           .shares_connect_ns = args->connect_ms != 0,
                           .deadline_ns = loop_clock_ns() + args->timeout_ms * NS_PER_MS};
    CLEANUP(freep) char *why = NULL;

    *ret = (struct reply){.asked_s = clock_unix_s()};
    if (http.loop == NULL) {
        why = xstrdup("this process has too many open files");
    } else if (http_endpoint_parse(&peer.at, args->url, &why) == 0) {
        peer.at.tls = peer.at.tls || (args->wants_tls && !peer.at.plain);
        if (!peer.at.tls || make_tls(args, &http.tls, &why) == 0)
            why = exchange(&http, &peer, args, ret);
        ret->resolved_ns = peer.resolved_ns;
        v2_peer_fini(&peer);
    }
    if (http.loop != NULL)
        loop_free(http.loop);
    tls_context_free(http.tls);
    snprintf(ret->contact.why, sizeof(ret->contact.why), "%s", why != NULL ? why : "");
    ret->answered_s = clock_unix_s();
    return ret->text != NULL;
}

void reply_fini(struct reply *r)
{
    if (r->text != NULL)
        explicit_bzero(r->text, strlen(r->text));
    free(TAKE(r->text));
    free(TAKE(r->error_text));
}
