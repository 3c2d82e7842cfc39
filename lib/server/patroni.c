#include "lib/server/patroni.h"

#include <stdio.h>

#include "lib/api/errors.h"
#include "lib/server/call_private.h"

/* The releases that do not log in again when the token of a keep-alive is refused. */
static bool is_older_patroni(struct bytes agent)
{
    char text[32];
    unsigned int major, minor, patch;

    if (!bytes_has_prefix(agent, BYTES_LIT("Patroni/")))
        return false;
    snprintf(text, sizeof(text), "%.*s", (int)MIN(agent.len, sizeof(text)),
             (const char *)agent.data);
    if (sscanf(text, "Patroni/%3u.%3u.%3u", &major, &minor, &patch) != 3)
        return false;
    if (major == 4)
        return (minor == 0 && patch < 8) || (minor == 1 && patch < 1);
    return major < 3 || (major == 3 && (minor < 3 || (minor == 3 && patch < 9)));
}

bool patroni_needs_error_in_stream(const struct server_call *call, const char *text)
{
    int outcome;

    if (call->method != &etcd_method_lease_keep_alive ||
        !is_older_patroni(http_req_header(call->request->http, "user-agent")))
        return false;
    outcome = grpc_outcome_of_text(bytes_str(text));
    return outcome == OUT_INVALID_AUTH_TOKEN || outcome == OUT_USER_EMPTY ||
           outcome == OUT_AUTH_OLD_REVISION;
}
