/* See usage.h. */
#include "stored/serve/usage.h"

#include <errno.h>
#include <stdlib.h>
#include <time.h>

#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/buf.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/read/kv_usage.h"
#include "stored/links/gateways.h"
#include "stored/state/state.h"
#include "stored/turn/turn.h"

enum {
    CALLERS_MAX = 256,
    ITEMS_PER_STEP = 512,
    CACHE_FACTOR = 100, /* times the scan's CPU time, so that viewers cost 1 % of a core */
};
#define CACHE_NS_MAX UINT64_C(60000000000)

struct caller {
    uint64_t gateway_generation, id;
};

struct stored_usage {
    struct stored_usage_args args;
    struct caller callers[CALLERS_MAX];
    size_t caller_count;
    struct kv_usage *scan; /* NULL: none is running */
    uint64_t work_ns;      /* the CPU time of that scan */
    struct buf result;
    uint64_t expires_ns; /* of the result */
};

int stored_usage_request(struct stored_usage *usage, struct stored_gateway *gw, uint64_t id,
                         struct buf *out)
{
    if (loop_clock_ns() < usage->expires_ns) {
        buf_append_bytes(out, buf_bytes(&usage->result));
        return OUT_OK;
    }
    if (usage->caller_count == CALLERS_MAX)
        return OUT_TOO_MANY_REQUESTS;
    usage->callers[usage->caller_count++] = (struct caller){gw->generation, id};
    stored_turn_request(usage->args.turn);
    return -EINPROGRESS;
}

static void finish(struct stored_usage *usage)
{
    buf_clear(&usage->result);
    kv_usage_put_json(usage->scan, &usage->result);
    kv_usage_free(TAKE(usage->scan));
    usage->expires_ns = loop_clock_ns() + MIN(usage->work_ns * CACHE_FACTOR, CACHE_NS_MAX);
    for (size_t i = 0; i < usage->caller_count; i++) {
        struct stored_gateway *gw =
            stored_gateways_find(usage->args.gateways, usage->callers[i].gateway_generation);

        if (gw != NULL)
            stored_gateway_send_result(gw, usage->callers[i].id, OUT_OK, buf_bytes(&usage->result));
    }
    usage->caller_count = 0;
}

/* With elapsed time, one preemption on a busy host would keep a small result for many seconds. */
static uint64_t cpu_time_ns(void)
{
    return (uint64_t)clock_ns(CLOCK_THREAD_CPUTIME_ID);
}

void stored_usage_work(struct stored_usage *usage)
{
    uint64_t deadline_ns, began_ns;
    bool has_more;

    if (usage->caller_count == 0)
        return;
    deadline_ns = stored_turn_take_slice(usage->args.turn);
    if (deadline_ns == 0)
        return;
    began_ns = cpu_time_ns();
    if (usage->scan == NULL) {
        usage->scan = kv_usage_new(stored_state_kv(usage->args.state));
        usage->work_ns = 0;
    }
    do {
        has_more = kv_usage_step(usage->scan, ITEMS_PER_STEP);
    } while (has_more && loop_clock_ns() < deadline_ns);
    usage->work_ns += cpu_time_ns() - began_ns;
    if (!has_more)
        finish(usage);
}

void stored_usage_abandon(struct stored_usage *usage)
{
    kv_usage_free(TAKE(usage->scan));
    usage->expires_ns = 0;
}

struct stored_usage *stored_usage_new(const struct stored_usage_args *args)
{
    struct stored_usage *usage = xcalloc(1, sizeof(*usage));

    usage->args = *args;
    return usage;
}

void stored_usage_free(struct stored_usage *usage)
{
    if (usage == NULL)
        return;
    buf_fini(&usage->result);
    free(usage);
}
