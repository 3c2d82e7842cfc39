/* See ctl_grant.h. */
#include "ctl/session/ctl_grant.h"

#include <stdio.h>
#include "ctl/session/ctl_keepalive.h"
#include "lib/api/errors.h"
#include "lib/loop/loop.h"

#define RETRY_NS UINT64_C(500000000) /* Each attempt is an entry in the cluster's log. */

int ctl_grant(struct ctl *c, int64_t ttl_s, uint64_t timeout_ns, struct ctl_grant *ret,
              struct grpc_error *ret_error)
{
    Etcdserverpb__LeaseGrantRequest request = ETCDSERVERPB__LEASE_GRANT_REQUEST__INIT;
    uint64_t deadline_ns = timeout_ns != 0 ? loop_clock_ns() + timeout_ns : UINT64_MAX;

    request.ttl = ttl_s;
    for (bool is_first = true;; is_first = false) {
        ProtobufCMessage *answer = NULL;
        uint64_t now_ns, retry_ns;
        int code;

        ret->requested_ns = ctl_lease_clock_ns();
        code = grpc_channel_unary(c->client, &etcd_method_lease_grant, &request.base, timeout_ns,
                                  &answer, ret_error);
        ret->response = (void *)answer;
        if (code == 0 || grpc_outcome_of_text(bytes_str(ret_error->message)) != OUT_UNHEALTHY)
            return code;
        if (is_first)
            fputs(CTL_GRANTS_PAUSED "; retrying\n", stderr);
        retry_ns = MIN(loop_clock_ns() + RETRY_NS, deadline_ns);
        while ((now_ns = loop_clock_ns()) < retry_ns)
            loop_run_once(c->loop, loop_ms_from_ns(retry_ns - now_ns));
        if (now_ns >= deadline_ns)
            return code;
        if (timeout_ns != 0)
            timeout_ns = deadline_ns - now_ns;
        grpc_error_fini(ret_error);
    }
}
