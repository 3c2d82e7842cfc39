/*
 * Answers LeaseLeases: all ids, ordered as in etcd by their deadlines, as far as this member knows
 * them.
 *
 * The table is read in slices (lease_view.h), a worker sorts and encodes, and one part of the
 * answer leaves per turn. One list is made at a time; callers that arrive meanwhile share the next.
 *
 * A caller other than root must be permitted to read all keys that the listed leases had. Those are
 * checked in slices once the list is made, and any that leaves its lease earlier is checked then.
 * After a change of users or roles, such a caller waits for the next list.
 */
#include "stored/lease/lease_service_internal.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/etcd/fields.h"
#include "lib/ipc/ipc.h"
#include "lib/loop/loop.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/server/limits.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/lease/lease_keeper.h"
#include "stored/lease_table/lease_table.h"
#include "stored/lease_table/lease_view.h"
#include "stored/links/gateways.h"
#include "stored/links/raftd_link.h"
#include "stored/turn/turn.h"
#include "stored/lease_table/v2_lease.h"

enum {
    SLICE_LEASES = 1024, /* about a tenth of a millisecond, with their deadlines */
    SLICE_KEYS = 4096,   /* checked against a caller's rights per turn */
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
    bool needs_check;    /* of its permissions for the keys */
    int refusal;         /* for a key that has left its lease */
    uint64_t next_lease; /* where the check goes on */
    size_t stamp_len;
    uint8_t stamp[];
};

struct lease_list {
    struct stored_leases *leases; /* NULL: abandoned; encoded() frees the list */
    struct lease_view view;
    uint64_t auth_generation;
    struct item *items;
    size_t count;
    struct buf message; /* begins with the header */
    bool running, made;
    struct list callers;
};

/* ---- permissions ---- */

static struct bytes stamp_of(const struct caller *c)
{
    return bytes_of(c->stamp, c->stamp_len);
}

static void on_detach(struct lease_view *view, const struct lease *l, struct bytes key)
{
    struct lease_list *list = CONTAINER_OF(view, struct lease_list, view);
    CLEANUP(buf_fini) struct buf all_keys = BUF_INIT;
    struct kv *kv = kv_of(list->leases);

    if (v2_lease_is(l->id))
        return;
    if (key.len == 0) {
        pb_put_i64(&all_keys, PB_LEASE_TIME_TO_LIVE_REQUEST__ID, l->client_id);
        pb_put_bool(&all_keys, PB_LEASE_TIME_TO_LIVE_REQUEST__KEYS, true);
    }
    LIST_FOREACH(it, &list->callers) {
        struct caller *c = LIST_ENTRY(it, struct caller, node);

        if (!c->needs_check || c->refusal != OUT_OK || (uint64_t)l->id < c->next_lease)
            continue;
        c->refusal =
            key.len == 0
                ? kv_auth_admit_read(kv, PROTO_READ_LEASE_TTL, stamp_of(c), buf_bytes(&all_keys))
                : kv_auth_check(kv, stamp_of(c), &(struct auth_op){AUTH_OP_READ, key, BYTES_EMPTY});
    }
}

/* While a large deletion runs in steps, its keys are gone although they have not left their leases. */
static bool can_check(const struct stored_leases *leases)
{
    return !kv_is_ending(kv_of(leases));
}

static void request_turn(const struct stored_leases *leases)
{
    if (can_check(leases) || !kv_ending_waits(kv_of(leases))) /* The disk requests one too. */
        stored_turn_request(leases->args.turn);
}

/* Returns an outcome, or -EAGAIN if the check needs another turn. */
static int check_some(const struct lease_list *list, struct caller *c)
{
    if (c->refusal != OUT_OK)
        return c->refusal;
    if (!can_check(list->leases))
        return -EAGAIN;
    return kv_auth_check_all_leases(kv_of(list->leases), stamp_of(c), SLICE_KEYS, &c->next_lease);
}

/* ---- making a list ---- */

static void take_some(struct lease_list *list)
{
    struct lease_record records[SLICE_LEASES];
    size_t count = lease_view_read(&list->view, records, SLICE_LEASES);
    bool keeps = lease_keeper_is_active(&list->leases->keeper);

    for (size_t i = 0; i < count; i++) {
        struct lease *l =
            keeps ? lease_table_find(kv_leases(kv_of(list->leases)), records[i].id) : NULL;

        if (v2_lease_is(records[i].id))
            continue;
        list->items[list->count++] = (struct item){
            .due_ms = l != NULL ? lease_keeper_due_ms(&list->leases->keeper, l) : 0,
            .id = records[i].client_id,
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
    if (list->leases == NULL) {
        list_free(list);
        return;
    }
    list->made = true;
    stored_turn_request(list->leases->args.turn);
}

static void begin(struct stored_leases *leases)
{
    struct kv_header header = stored_raftd_header(leases->args.raftd);
    struct lease_list *list = xcalloc(1, sizeof(*list));
    struct kv_state state;

    list->leases = leases;
    list_init(&list->callers);
    LIST_FOREACH_SAFE(it, next, &leases->list_callers) {
        struct caller *c = LIST_ENTRY(it, struct caller, node);

        c->needs_check = kv_auth_check(kv_of(leases), stamp_of(c),
                                       &(struct auth_op){.type = AUTH_OP_ROOT}) != OUT_OK;
        if (c->needs_check && !can_check(leases))
            continue;
        c->refusal = OUT_OK;
        c->next_lease = 0;
        list_remove(&c->node);
        list_push_back(&list->callers, &c->node);
        leases->list_caller_count--;
    }
    if (list_empty(&list->callers)) {
        free(list);
        request_turn(leases);
        return;
    }
    lease_view_init(&list->view, kv_leases(kv_of(leases)));
    list->view.on_detach = on_detach;
    list->auth_generation = kv_auth_generation(kv_of(leases));
    list->items = xreallocarray(NULL, list->view.left + 1, sizeof(list->items[0]));
    kv_get_state(kv_of(leases), &state);
    kv_put_header(&list->message, &header, state.revision);
    leases->list = list;
}

/* ---- answering ---- */

/* Returns false if the caller's link is full. */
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

static void wait_for_next_list(struct stored_leases *leases, struct caller *c)
{
    list_remove(&c->node);
    list_push_back(&leases->list_callers, &c->node);
    leases->list_caller_count++;
}

/* Returns false if the caller has to wait for the next turn or for its link. */
static bool answer(const struct lease_list *list, struct caller *c)
{
    int r;

    if (c->needs_check && list->auth_generation != kv_auth_generation(kv_of(list->leases))) {
        wait_for_next_list(list->leases, c);
        return true;
    }
    r = c->needs_check ? check_some(list, c) : OUT_OK;
    if (r == OUT_OK) {
        c->needs_check = false;
        return send_part(list, c);
    }
    if (r == -EAGAIN) {
        request_turn(list->leases);
        return false;
    }
    stored_gateway_send_result(c->gw, c->id, r, BYTES_EMPTY);
    list_remove(&c->node);
    free(c);
    return true;
}

void lease_list_work(struct stored_leases *leases)
{
    struct lease_list *list = leases->list;

    if (list == NULL && !list_empty(&leases->list_callers)) {
        begin(leases);
        list = leases->list;
    }
    if (list == NULL || list->running)
        return;
    if (list->view.left > 0) {
        take_some(list);
        stored_turn_request(leases->args.turn);
        if (list->view.left > 0)
            return;
    }
    if (!list->made && list->count > SLICE_LEASES) {
        list->running = true;
        loop_submit(leases->args.loop,
                    &(struct loop_job){.run = sort_and_encode, .done = encoded, .arg = list});
        return;
    }
    if (!list->made) {
        sort_and_encode(list);
        list->made = true;
    }
    if (!list_empty(&list->callers) &&
        !answer(list, LIST_ENTRY(list->callers.next, struct caller, node)))
        return; /* A turn follows when the link has room. */
    if (list_empty(&list->callers))
        list_free(TAKE(leases->list));
    if (leases->list != NULL || !list_empty(&leases->list_callers))
        stored_turn_request(leases->args.turn);
}

/* Callers that have received no part yet get a list of the next state. */
void lease_list_state_gone(struct stored_leases *leases)
{
    struct lease_list *list = TAKE(leases->list);
    struct list *node;

    if (list == NULL)
        return;
    while ((node = list_pop_front(&list->callers)) != NULL) {
        struct caller *c = LIST_ENTRY(node, struct caller, node);

        if (c->sent_bytes == 0) {
            wait_for_next_list(leases, c);
            continue;
        }
        stored_gateway_send_result(c->gw, c->id, OUT_TIMEOUT_CONN_LOST, BYTES_EMPTY);
        free(c);
    }
    lease_view_fini(&list->view);
    list->leases = NULL;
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

void stored_leases_gateway_down(struct stored_leases *leases, struct stored_gateway *gw)
{

    leases->list_caller_count -= drop_callers(&leases->list_callers, gw);
    if (leases->list != NULL && drop_callers(&leases->list->callers, gw) > 0)
        stored_turn_request(leases->args.turn); /* Other callers may have waited behind these. */
}

void lease_list_fini(struct stored_leases *leases)
{
    struct list *node;

    lease_list_state_gone(leases);
    while ((node = list_pop_front(&leases->list_callers)) != NULL)
        free(LIST_ENTRY(node, struct caller, node));
}

int stored_leases_list(struct stored_leases *leases, struct stored_gateway *gw, uint64_t id,
                       struct bytes stamp)
{
    struct caller *c;

    if (leases->list_caller_count >= WAITING_MAX) {
        limit_hit(LIMIT_LEASE_LISTINGS, WAITING_MAX, NULL);
        return OUT_TOO_MANY_REQUESTS;
    }
    c = xcalloc(1, sizeof(*c) + stamp.len);
    c->gw = gw;
    c->id = id;
    c->stamp_len = stamp.len;
    if (stamp.len > 0)
        memcpy(c->stamp, stamp.data, stamp.len);
    list_push_back(&leases->list_callers, &c->node);
    leases->list_caller_count++;
    stored_turn_request(leases->args.turn);
    return -EINPROGRESS;
}
