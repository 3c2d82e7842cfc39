/* See timeline.h. The marks are a ring with at most one for each millisecond. */
#include "raftd/requests/timeline.h"

#include <stdlib.h>
#include <string.h>
#include "lib/proto/entry.h"
#include "lib/proto/stages.h"
#include "lib/util/containers/id_notes.h"
#include "lib/util/xmalloc.h"
#include "raftd/core/raft.h"
#include "raftd/links/gateways.h"

enum { MARK_NS = 1000000, MARKS_MAX = 10240 }; /* at least as long as the default request timeout */
enum cursor { APPENDED, DURABLE, COMMITTED, CURSOR_COUNT };

/* A note has the index minus the ID, which is the same throughout a batch. This keeps it from 0. */
static const uint64_t INDEX_BIAS = UINT64_C(1) << 63;

struct mark {
    uint64_t ns;
    uint64_t indexes[CURSOR_COUNT];
};

struct timeline {
    struct id_notes proposals;
    struct mark marks[MARKS_MAX];
    size_t newest;
};

struct timeline *timeline_new(void)
{
    return xcalloc(1, sizeof(struct timeline));
}

void timeline_free(struct timeline *t)
{
    free(t);
}

void timeline_note(struct timeline *t, const struct raft *raft, uint64_t now_ns)
{
    struct mark now = {.ns = now_ns};
    struct raft_status status;

    raft_get_status(raft, &status);
    now.indexes[APPENDED] = status.last_index;
    now.indexes[DURABLE] = status.stored_index;
    now.indexes[COMMITTED] = status.commit_index;
    if (memcmp(now.indexes, t->marks[t->newest].indexes, sizeof(now.indexes)) == 0)
        return;
    if (now_ns < t->marks[t->newest].ns + MARK_NS)
        now.ns = t->marks[t->newest].ns;
    else
        t->newest = (t->newest + 1) % MARKS_MAX;
    t->marks[t->newest] = now;
}

void timeline_add(struct timeline *t, const struct gateway_call *call, uint64_t taken_ns,
                  uint64_t index)
{
    uint64_t offset = index != 0 ? index - call->request_id + INDEX_BIAS : 0;

    id_notes_add(&t->proposals,
                 (struct id_note){call->generation, call->request_id, {taken_ns, offset}});
}

static const struct mark *mark_at(const struct timeline *t, size_t age)
{
    return &t->marks[(t->newest + MARKS_MAX - age) % MARKS_MAX];
}

/* The newest mark that ended before the time, or NULL if the ring does not reach back so far. */
static const struct mark *mark_before(const struct timeline *t, uint64_t ns)
{
    for (size_t age = 0; age < MARKS_MAX; age++)
        if (mark_at(t, age)->ns + MARK_NS <= ns)
            return mark_at(t, age);
    return NULL;
}

/* Since when the cursor has been at the index or beyond; 0 if it is not. */
static uint64_t reached_ns(const struct timeline *t, enum cursor cursor, uint64_t index)
{
    uint64_t ns = 0;

    for (size_t age = 0; age < MARKS_MAX && mark_at(t, age)->indexes[cursor] >= index; age++)
        ns = mark_at(t, age)->ns;
    return ns;
}

/* Returns 0 if the proposal is not among the entries above `after`. */
static uint64_t find_index(const struct raft *raft, uint64_t after, uint64_t member_id,
                           const struct gateway_call *call)
{
    const struct raft_entry *e;
    struct raft_status status;

    raft_get_status(raft, &status);
    for (uint64_t i = status.last_index; i > after && (e = raft_log_entry(raft, i)) != NULL; i--) {
        struct proto_payload p;

        if (proto_payload_decode(raft_entry_bytes(e), &p) == 0 && p.origin_member == member_id &&
            p.origin_generation == call->generation && p.request_id == call->request_id)
            return i;
    }
    return 0;
}

void timeline_explain(const struct timeline *t, const struct raft *raft, uint64_t member_id,
                      const struct gateway_call *call, struct buf *out)
{
    const uint64_t *note = id_notes_find(&t->proposals, call->generation, call->request_id);
    struct proto_stages stages = {.taken_ns = note != NULL ? note[0] : 0};
    const struct mark *before = mark_before(t, stages.taken_ns);
    uint64_t index = 0;

    if (note == NULL || (stages.taken_ns != 0 && before == NULL))
        return;
    if (stages.taken_ns != 0)
        index = note[1] != 0 ? note[1] - INDEX_BIAS + call->request_id
                             : find_index(raft, before->indexes[COMMITTED], member_id, call);
    if (index != 0) {
        stages.appended_ns = reached_ns(t, APPENDED, index);
        stages.durable_ns = reached_ns(t, DURABLE, index);
        stages.ready_ns = reached_ns(t, COMMITTED, index);
    }
    proto_stages_encode(out, &stages);
}
