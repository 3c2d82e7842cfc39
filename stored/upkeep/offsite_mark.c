/* See offsite_mark.h. */
#include "stored/upkeep/offsite_mark.h"

#include <stdlib.h>

#include "lib/etcd/fields.h"
#include "lib/loop/loop.h"
#include "lib/offsite/status.h"
#include "lib/proto/messages.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/kv/apply/kv_offsite.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/stored_conf.h"

enum { PROPOSE_AGAIN_MS = 1000 }; /* The entry may have been lost. */

struct stored_offsite_mark {
    struct stored_offsite_mark_args args;
    uint64_t term, commit_index; /* of the role that called for the last repetition */
    struct loop_timer *timer;    /* runs until that is applied */
};

/* Returns false while it is too early: a service that starts with its member names no cluster yet. */
static bool choose_mark(const struct stored_offsite_mark *m, const struct kv *kv, uint64_t *ret)
{
    const char *path = m->args.conf->offsite_status;
    struct offsite_status status;

    *ret = kv_offsite_mark(kv);
    if (*ret != OFFSITE_MARK_NONE || path == NULL || offsite_status_load(path, &status) != 0)
        return true;
    if (status.cluster_id == stored_raftd_role(m->args.raftd)->cluster_id)
        *ret = OFFSITE_MARK_INFERRED;
    return status.cluster_id != 0;
}

static void on_timer(void *user)
{
    struct stored_offsite_mark *m = user;
    const struct kv *kv = stored_state_kv(m->args.state);
    CLEANUP(buf_fini) struct buf request = BUF_INIT;
    uint64_t mark;

    if (kv == NULL || !stored_raftd_has_leader(m->args.raftd) || !choose_mark(m, kv, &mark))
        return;
    if (mark == OFFSITE_MARK_NONE || kv_offsite_stated_index(kv) > m->commit_index) {
        loop_timer_stop(m->timer);
        return;
    }
    pb_put_u64(&request, PB_ALARM_REQUEST__ACTION, OFFSITE_MARK_ACTION);
    pb_put_u64(&request, PB_ALARM_REQUEST__MEMBER_ID, mark);
    pb_put_u64(&request, PB_ALARM_REQUEST__ALARM, OFFSITE_MARK_ROW);
    stored_raftd_propose_own(m->args.raftd, 0, PROTO_KIND_ALARM, buf_bytes(&request));
}

void stored_offsite_mark_on_role(struct stored_offsite_mark *m)
{
    const struct proto_raft_status *role = stored_raftd_role(m->args.raftd);

    if (role->term == m->term)
        return;
    m->term = role->term;
    m->commit_index = role->commit_index;
    loop_timer_start(m->timer, PROPOSE_AGAIN_MS, PROPOSE_AGAIN_MS);
}

struct stored_offsite_mark *stored_offsite_mark_new(const struct stored_offsite_mark_args *args)
{
    struct stored_offsite_mark *m = xcalloc(1, sizeof(*m));

    m->args = *args;
    m->timer = loop_timer_new(args->loop, "offsite mark", on_timer, m);
    return m;
}

void stored_offsite_mark_free(struct stored_offsite_mark *m)
{
    if (m == NULL)
        return;
    loop_timer_free(m->timer);
    free(m);
}
