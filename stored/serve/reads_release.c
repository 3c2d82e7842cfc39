/* Releases the memory of a read, and wipes it if the request held a password or a token. */
#include "stored/serve/reads_internal.h"

#include <stdlib.h>
#include <string.h>

#include "lib/proto/gatewayd_stored.h"
#include "lib/util/buf.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"
#include "stored/kv/kv.h"
#include "stored/kv/read/kv_response.h"
#include "stored/transfer/transfer.h"
#include "stored/serve/v2_service.h"

/* A password must not stay in memory that is reused. */
static bool is_secret(enum proto_read_kind kind)
{
    return kind == PROTO_READ_AUTH_LOGIN || kind == PROTO_READ_AUTH_HASH ||
           kind == PROTO_READ_V2_HASH || kind == PROTO_READ_AUTH_IDENTITY;
}

void stored_read_forget_secret(const struct proto_read *m)
{
    if (is_secret(m->kind))
        explicit_bzero((void *)(uintptr_t)m->body.data, m->body.len);
}

static void leave_client(struct stored_read *read)
{
    rr_remove(&read->client->reads, &read->in_client);
    list_remove(&read->age);
    if (rr_queue_is_empty(&read->client->reads))
        free(hmap_remove(&read->lane->clients, read->client->id));
}

void stored_read_free(struct stored_read *read)
{
    struct reads_lane *lane = read->lane;

    list_remove(&read->node);
    if (read->client != NULL)
        leave_client(read);
    lane->reads->hashing_count -= read->is_hashing;
    if (hmap_get(&lane->by_id, read->id) == read)
        hmap_remove(&lane->by_id, read->id);
    lane->waiting_bytes -= read->stamp_len + read->body_len;
    if (read->is_of_write)
        lane->write_bytes -= kv_response_bytes(read->response);
    kv_range_free(read->range);
    kv_response_free(read->response);
    kv_hash_free(read->hash);
    stored_export_free(read->export);
    stored_v2_list_free(read->list);
    buf_fini(&read->hash_message);
    if (is_secret(read->kind))
        explicit_bzero(read->bytes, read->stamp_len + read->body_len);
    free(read);
}
