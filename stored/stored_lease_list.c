/*
 * LeaseLeases: every id, in order of the leases' ends as far as this member knows them (etcd's
 * order). The table is read in slices (lease_view.h), a worker sorts and encodes, and the answer
 * leaves a part per turn. One list at a time; who asks meanwhile waits and gets the next one, made
 * for all of them. Each caller's right to it is looked at when the list is made, in slices as well: a
 * lease that it names and that is still there is one the caller may know of.
 */
#include "stored/stored_leases.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/etcd/fields.h"
#include "lib/ipc/ipc.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/kv/kv_auth.h"
#include "stored/lease/lease_view.h"

enum {
    SLICE_LEASES = 1024, /* with a look at each for its end: a tenth of a millisecond */
    SLICE_KEYS = 4096,   /* whose rights are looked at */
    WAITING_MAX = 1000,
};

struct item {
    uint64_t due_ms;
    int64_t id;
};

struct caller {
    struct list node;
    struct stored_gateway *gw;
    uint64_t id;
    size_t sent_bytes;
    uint64_t next_lease; /* to be checked for it */
    size_t stamp_len;
    uint8_t stamp[];
};

struct lease_list {
    struct stored *s; /* NULL: abandoned, the worker's end frees it */
    struct lease_view view;
    struct item *items;
    size_t count;
    struct buf message; /* begins with the header */
    bool running, made;
    struct list callers;
};

/* ---- making one; the second half on a worker ---- */

static void take_some(struct lease_list *list)
{
    struct lease_record records[SLICE_LEASES];
    size_t count = lease_view_read(&list->view, records, SLICE_LEASES);
    bool keeps = lease_keeper_is_active(&list->s->leases->keeper);

    for (size_t i = 0; i < count; i++) {
        struct lease *l = keeps ? lease_table_find(kv_leases(list->s->kv), records[i].id) : NULL;

        if (v2_lease_is(records[i].id))
            continue;
        list->items[list->count++] = (struct item){
            .due_ms = l != NULL ? lease_keeper_due_ms(&list->s->leases->keeper, l) : 0,
            .id = records[i].id,
        };
    }
}

static int cmp_items(const void *a, const void *b)
{
    const struct item *x = a, *y = b;

    if (x->due_ms != y->due_ms)
        return x->due_ms < y->due_ms ? -1 : 1;
    return x->id < y->id ? -1 : x->id > y->id;
}

static void sort_and_encode(void *arg)
{
    struct lease_list *list = arg;

    qsort(list->items, list->count, sizeof(list->items[0]), cmp_items);
    for (size_t i = 0; i < list->count; i++) {
        uint64_t id = (uint64_t)list->items[i].id;

        pb_put_tag(&list->message, PB_LEASE_LEASES_RESPONSE__LEASES, PB_LENGTH);
        pb_put_varint(&list->message, pb_size_u64(PB_LEASE_STATUS__ID, id));
        pb_put_u64(&list->message, PB_LEASE_STATUS__ID, id);
    }
}

static void list_free(struct lease_list *list)
{
    struct list *node;

    if (list == NULL)
        return;
    while ((node = list_pop_front(&list->callers)) != NULL)
        free(LIST_ENTRY(node, struct caller, node));
    lease_view_fini(&list->view);
    free(list->items);
    buf_fini(&list->message);
    free(list);
}

static void encoded(void *arg)
{
    struct lease_list *list = arg;

    list->running = false;
    if (list->s == NULL) {
        list_free(list);
        return;
    }
    list->made = true;
    loop_hook_arm(list->s->work_hook);
}

static void begin(struct stored *s)
{
    struct stored_leases *ls = s->leases;
    struct kv_header header = stored_header(s);
    struct lease_list *list = xcalloc(1, sizeof(*list));
    struct kv_state state;
    struct list *node;

    list->s = s;
    list_init(&list->callers);
    while ((node = list_pop_front(&ls->list_callers)) != NULL)
        list_push_back(&list->callers, node);
    ls->list_caller_count = 0;
    lease_view_init(&list->view, kv_leases(s->kv));
    list->items = xreallocarray(NULL, list->view.left + 1, sizeof(list->items[0]));
    kv_get_state(s->kv, &state);
    kv_put_header(&list->message, &header, state.revision);
    ls->list = list;
}

/* ---- answering ---- */

/* False: its link takes no more for now. */
static bool send_part(const struct lease_list *list, struct caller *c)
{
    size_t len = MIN(list->message.len - c->sent_bytes, (size_t)STORED_RESULT_PART_BYTES);
    struct buf *b;

    if (!ipc_link_writable(c->gw->link))
        return false;
    b = ipc_link_begin(c->gw->link, PROTO_RESULT, c->id);
    proto_result_encode(
        b, &(struct proto_result){.outcome = OUT_OK,
                                  .total_bytes = list->message.len,
                                  .part = bytes_of(list->message.data + c->sent_bytes, len)});
    ipc_link_end(c->gw->link);
    c->sent_bytes += len;
    if (c->sent_bytes == list->message.len) {
        list_remove(&c->node);
        free(c);
    }
    return true;
}

/* False: it has to wait for the next turn, or for its link. */
static bool answer(const struct lease_list *list, struct caller *c)
{
    int r = c->sent_bytes > 0
                ? OUT_OK
                : kv_auth_check_all_leases(list->s->kv, bytes_of(c->stamp, c->stamp_len),
                                           SLICE_KEYS, &c->next_lease);

    if (r == OUT_OK)
        return send_part(list, c);
    if (r == -EAGAIN) {
        loop_hook_arm(list->s->work_hook);
        return false;
    }
    stored_send_result(c->gw, c->id, r, BYTES_EMPTY);
    list_remove(&c->node);
    free(c);
    return true;
}

void lease_list_work(struct stored *s)
{
    struct stored_leases *ls = s->leases;
    struct lease_list *list = ls->list;

    if (list == NULL && !list_empty(&ls->list_callers)) {
        begin(s);
        list = ls->list;
    }
    if (list == NULL || list->running)
        return;
    if (list->view.left > 0) {
        take_some(list);
        loop_hook_arm(s->work_hook);
        if (list->view.left > 0)
            return;
        lease_view_fini(&list->view);
    }
    if (!list->made && list->count > SLICE_LEASES) {
        list->running = true;
        loop_submit(s->loop,
                    &(struct loop_job){.run = sort_and_encode, .done = encoded, .arg = list});
        return;
    }
    if (!list->made) {
        sort_and_encode(list);
        list->made = true;
    }
    if (!list_empty(&list->callers) &&
        !answer(list, LIST_ENTRY(list->callers.next, struct caller, node)))
        return; /* on_writable arms the hook */
    if (list_empty(&list->callers))
        list_free(TAKE(ls->list));
    if (ls->list != NULL || !list_empty(&ls->list_callers))
        loop_hook_arm(s->work_hook);
}

/* Who has heard nothing yet gets a list of the next state. */
void lease_list_state_gone(struct stored *s)
{
    struct stored_leases *ls = s->leases;
    struct lease_list *list = TAKE(ls->list);
    struct list *node;

    if (list == NULL)
        return;
    while ((node = list_pop_front(&list->callers)) != NULL) {
        struct caller *c = LIST_ENTRY(node, struct caller, node);

        if (c->sent_bytes == 0) {
            c->next_lease = 0;
            list_push_back(&ls->list_callers, &c->node);
            ls->list_caller_count++;
            continue;
        }
        stored_send_result(c->gw, c->id, OUT_TIMEOUT_CONN_LOST, BYTES_EMPTY);
        free(c);
    }
    lease_view_fini(&list->view);
    list->s = NULL;
    if (!list->running)
        list_free(list);
}

static size_t drop_callers(struct list *callers, const struct stored_gateway *gw)
{
    size_t count = 0;

    LIST_FOREACH_SAFE(it, next, callers) {
        struct caller *c = LIST_ENTRY(it, struct caller, node);

        if (c->gw != gw)
            continue;
        list_remove(&c->node);
        free(c);
        count++;
    }
    return count;
}

void stored_leases_gateway_down(struct stored_gateway *gw)
{
    struct stored_leases *ls = gw->s->leases;

    if (ls == NULL)
        return;
    ls->list_caller_count -= drop_callers(&ls->list_callers, gw);
    if (ls->list != NULL && drop_callers(&ls->list->callers, gw) > 0)
        loop_hook_arm(gw->s->work_hook); /* others may have waited for it */
}

void lease_list_fini(struct stored *s)
{
    struct list *node;

    lease_list_state_gone(s);
    while ((node = list_pop_front(&s->leases->list_callers)) != NULL)
        free(LIST_ENTRY(node, struct caller, node));
}

int stored_leases_list(struct stored_gateway *gw, uint64_t id, struct bytes stamp)
{
    struct stored_leases *ls = gw->s->leases;
    struct caller *c;

    if (ls->list_caller_count >= WAITING_MAX)
        return OUT_TOO_MANY_REQUESTS;
    c = xcalloc(1, sizeof(*c) + stamp.len);
    c->gw = gw;
    c->id = id;
    c->stamp_len = stamp.len;
    if (stamp.len > 0)
        memcpy(c->stamp, stamp.data, stamp.len);
    list_push_back(&ls->list_callers, &c->node);
    ls->list_caller_count++;
    loop_hook_arm(gw->s->work_hook);
    return -EINPROGRESS;
}
