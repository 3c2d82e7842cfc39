/*
 * See range_reader.h. Each page is a Range, whose limit follows the size of the page before. A page
 * that meets much larger values is dropped at its first bytes, and requested again with fewer keys.
 *
 * A Range counts all keys behind its page. Conclave is asked to skip that, and for etcd, which
 * ignores the request, pages are large. RangeStream would not let one reader wait for another.
 */
#include "ctl/requests/range_reader.h"

#include <inttypes.h>
#include <stdlib.h>
#include "ctl/requests/ctl_retry.h"
#include "lib/etcd/fields.h"
#include "lib/etcd/kv_check.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum {
    FIRST_PAGE_KEYS = 16,
    PAGE_KEYS_MAX = 20000,
    PAGE_BYTES = 2 << 20,
    PAGE_BYTES_MAX = 16 << 20, /* unless it has one key */
    STEP = 8,                  /* the most by which the limit changes at once */
};

struct range_reader {
    struct ctl *c;
    struct key_range range;
    const char *remedy;
    int64_t revision, limit;
    struct buf from; /* where the next page begins */
    struct buf page;
    struct pb_reader rest; /* of the page */
    bool more, is_done;
    struct grpc_error error;
};

static void on_message(void *user, struct bytes message)
{
    struct range_reader *r = user;

    buf_append_bytes(&r->page, message);
}

static void on_done(void *user, int code, const char *message)
{
    struct range_reader *r = user;

    r->error = (struct grpc_error){.code = code, .message = xstrdup(message)};
    r->is_done = true;
}

static int request_page(struct range_reader *r)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_message, .on_done = on_done};
    struct grpc_channel *client = ctl_connect(r->c);
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
    uint8_t yes = 1;
    ProtobufCMessageUnknownField skip_count = {KV_RANGE_FIELD_SKIP_COUNT,
                                               PROTOBUF_C_WIRE_TYPE_VARINT, 1, &yes};

    request.key = key_data(buf_bytes(&r->from));
    request.range_end = r->range.end;
    request.limit = r->limit;
    request.revision = r->revision;
    request.base.unknown_fields = &skip_count;
    request.base.n_unknown_fields = 1;
    buf_clear(&r->page);
    grpc_error_fini(&r->error);
    r->is_done = false;
    grpc_rpc_start(client,
                   &(struct grpc_rpc_args){.method = &etcd_method_range,
                                           .request = &request.base,
                                           .timeout_ns = r->c->command_ns,
                                           .answer_bytes_max = r->limit > 1 ? PAGE_BYTES_MAX : 0,
                                           .handler = &handler,
                                           .user = r});
    while (!r->is_done)
        loop_run_once(r->c->loop, 1000);
    return r->error.code;
}

NORETURN static void fail(const struct range_reader *r)
{
    int outcome = grpc_outcome_of_text(bytes_str(r->error.message));

    if (outcome == OUT_COMPACTED)
        ctl_die(CTL_EXIT_ERROR, "revision %" PRId64 " has been compacted; %s", r->revision,
                r->remedy);
    if (outcome == OUT_FUTURE_REVISION)
        ctl_die(CTL_EXIT_ERROR, "the cluster has not reached revision %" PRId64, r->revision);
    ctl_die(CTL_EXIT_ERROR, "%s", r->error.message);
}

/* The first page fails as fast as any command; later ones are worth waiting for. */
static void read_page(struct range_reader *r, bool is_first)
{
    uint64_t since_ns = loop_clock_ns();
    struct bytes page;
    int code;

    while ((code = request_page(r)) != 0) {
        bool is_too_large = code == GRPC_RESOURCE_EXHAUSTED && r->limit > 1;

        if (!is_too_large && (is_first || !ctl_retry(r->c, since_ns, &r->error)))
            fail(r);
        r->limit = MAX(r->limit / STEP, 1);
    }
    page = buf_bytes(&r->page);
    if (r->revision == 0)
        r->revision = (int64_t)pb_find_u64(pb_find_bytes(page, PB_RANGE_RESPONSE__HEADER),
                                           PB_RESPONSE_HEADER__REVISION);
    r->more = pb_find_u64(page, PB_RANGE_RESPONSE__MORE) != 0;
    if (r->revision <= 0 || (r->more && pb_find_bytes(page, PB_RANGE_RESPONSE__KVS).len == 0))
        ctl_die(CTL_EXIT_ERROR, "the server's response to a read is malformed");
    r->rest = pb_reader(page);
    r->limit = MIN(r->limit * PAGE_BYTES / (int64_t)(page.len + 1), r->limit * STEP);
    r->limit = MAX(MIN(r->limit, PAGE_KEYS_MAX), 1);
}

struct range_reader *range_reader_new(struct ctl *c, struct key_range range, int64_t revision,
                                      const char *remedy)
{
    struct range_reader *r = xmalloc(sizeof(*r));

    *r = (struct range_reader){
        .c = c, .range = range, .remedy = remedy, .revision = revision, .limit = FIRST_PAGE_KEYS};
    buf_append(&r->from, range.key.data, range.key.len);
    read_page(r, true);
    return r;
}

bool range_reader_next(struct range_reader *r, struct key_value *ret)
{
    struct pb_field f;

    for (;;) {
        if (pb_next(&r->rest, &f)) {
            if (f.number != PB_RANGE_RESPONSE__KVS || f.type != PB_LENGTH)
                continue;
            /* A merge of two readers relies on the order. */
            if (!key_value_decode(f.bytes, ret) || bytes_cmp(ret->key, buf_bytes(&r->from)) < 0)
                break;
            buf_clear(&r->from);
            buf_append_bytes(&r->from, ret->key);
            buf_append_u8(&r->from, 0);
            return true;
        }
        if (r->rest.bad)
            break;
        if (!r->more)
            return false;
        read_page(r, false);
    }
    ctl_die(CTL_EXIT_ERROR, "the server's response to a read is malformed");
}

int64_t range_reader_revision(const struct range_reader *r)
{
    return r->revision;
}

void range_reader_free(struct range_reader *r)
{
    if (r == NULL)
        return;
    buf_fini(&r->from);
    buf_fini(&r->page);
    grpc_error_fini(&r->error);
    free(r);
}

int range_reader_current_revision(struct ctl *c, struct key_range range, int64_t *ret,
                                  struct grpc_error *ret_error)
{
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
    const Etcdserverpb__ResponseHeader *header;
    ProtobufCMessage *response;

    request.key = range.key;
    request.count_only = true;
    if (ctl_try(c, &etcd_method_range, &request, &response, ret_error) != 0)
        return ret_error->code;
    header = ((Etcdserverpb__RangeResponse *)(void *)response)->header;
    if (header == NULL)
        ctl_die(CTL_EXIT_ERROR, "the server's response to a read is malformed");
    *ret = header->revision;
    ctl_answer_free(response);
    return 0;
}

bool range_reader_can_read(struct ctl *c, struct bytes key, int64_t revision)
{
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    ProtobufCMessage *response;

    request.key = key_data(key);
    request.revision = revision;
    request.count_only = true;
    if (ctl_try(c, &etcd_method_range, &request, &response, &error) != 0)
        return false;
    ctl_answer_free(response);
    return true;
}
