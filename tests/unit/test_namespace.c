/* What becomes of messages in a namespace: written by hand, and drawn by lot. */
#include <criterion/criterion.h>
#include <string.h>

#include "lib/api/methods.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "lib/wire/pb.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/forward/namespace.h"

struct shapes {
    const struct shape *request, *response;
};

static struct shapes shapes_of(const char *path)
{
    const struct etcd_method *m = etcd_method_find(bytes_str(path));

    cr_assert(m != NULL && (m->flags & METHOD_NAMESPACE) != 0, "%s", path);
    return (struct shapes){namespace_shape_of(m == &etcd_method_watch
                                                  ? &etcdserverpb__watch_create_request__descriptor
                                                  : etcd_method_types(m)->input),
                           namespace_shape_of(etcd_method_types(m)->output)};
}

static void put_interval(struct buf *b, struct bytes key, struct bytes end)
{
    pb_put_bytes(b, 1, key);
    pb_put_bytes(b, 2, end);
    pb_put_i64(b, 3, -1); /* of other fields */
}

Test(namespace, range_ends_are_those_of_etcds_clients)
{
    static const struct {
        struct bytes prefix, key, end, key_there, end_there;
    } rows[] = {
        {BYTES_LIT("pfx/"), BYTES_LIT("a"), BYTES_EMPTY, BYTES_LIT("pfx/a"), BYTES_EMPTY},
        {BYTES_LIT("pfx/"), BYTES_LIT("abc"), BYTES_LIT("def"), BYTES_LIT("pfx/abc"),
         BYTES_LIT("pfx/def")},
        {BYTES_LIT("pfx/"), BYTES_LIT("abc"), BYTES_LIT("\0"), BYTES_LIT("pfx/abc"),
         BYTES_LIT("pfx0")},
        {BYTES_LIT("a\xff\xff"), BYTES_LIT("\0"), BYTES_LIT("\0"), BYTES_LIT("a\xff\xff\0"),
         BYTES_LIT("b")},
        {BYTES_LIT("\xff\xff"), BYTES_LIT("abc"), BYTES_LIT("\0"),
         BYTES_LIT("\xff\xff"
                   "abc"),
         BYTES_LIT("\0")},
        {BYTES_LIT("p"), BYTES_LIT("a"), BYTES_LIT("\0\0"), BYTES_LIT("pa"), BYTES_LIT("p\0\0")},
        {BYTES_LIT("p"), BYTES_EMPTY, BYTES_LIT("b"), BYTES_EMPTY, BYTES_LIT("pb")},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(buf_fini) struct buf in = BUF_INIT;
        CLEANUP(buf_fini) struct buf out = BUF_INIT;
        CLEANUP(buf_fini) struct buf expected = BUF_INIT;

        put_interval(&in, rows[i].key, rows[i].end);
        put_interval(&expected, rows[i].key_there, rows[i].end_there);
        cr_assert(namespace_translate(shapes_of("/etcdserverpb.KV/Range").request, rows[i].prefix,
                                      buf_bytes(&in), &out));
        cr_assert(bytes_eq(buf_bytes(&out), buf_bytes(&expected)), "row %zu", i);
    }
}

Test(namespace, a_watch_or_an_election_without_a_name_is_in_it_too)
{
    static const struct {
        const char *path;
        struct bytes message;
    } rows[] = {{"/etcdserverpb.Watch/Watch", BYTES_LIT("\x0a\x03p/\0")},
                {"/v3electionpb.Election/Leader", BYTES_LIT("\x0a\x02p/")},
                {"/v3lockpb.Lock/Lock", BYTES_LIT("\x0a\x02p/")}};

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(buf_fini) struct buf out = BUF_INIT;

        cr_assert(namespace_translate(shapes_of(rows[i].path).request, BYTES_LIT("p/"), BYTES_EMPTY,
                                      &out));
        cr_expect(bytes_eq(buf_bytes(&out), rows[i].message));
    }
}

static bool has_keys(const ProtobufCMessageDescriptor *type, int depth)
{
    for (unsigned int i = 0; i < type->n_fields && depth < 6; i++) {
        const ProtobufCFieldDescriptor *f = &type->fields[i];

        if (f->type == PROTOBUF_C_TYPE_MESSAGE
                ? has_keys(f->descriptor, depth + 1)
                : f->type == PROTOBUF_C_TYPE_BYTES && strcmp(f->name, "value") != 0)
            return true;
    }
    return false;
}

/* A role's keys have the prefix, and the watch service translates each create request itself. */
Test(namespace, no_allowed_method_has_keys_without_a_shape)
{
    for (size_t i = 0; i < ETCD_METHOD_COUNT; i++) {
        const struct etcd_method *m = etcd_methods[i];
        struct shapes shapes;

        if ((m->flags & METHOD_NAMESPACE) == 0 || m->service == etcd_method_role_get.service)
            continue;
        shapes = shapes_of(m->path);
        cr_expect(has_keys(etcd_method_types(m)->input, 0) == (shapes.request != NULL), "%s",
                  m->path);
        cr_expect(has_keys(etcd_method_types(m)->output, 0) == (shapes.response != NULL), "%s",
                  m->path);
    }
}

Test(namespace, keys_of_others_are_not_told)
{
    CLEANUP(buf_fini) struct buf kv = BUF_INIT;
    CLEANUP(buf_fini) struct buf range = BUF_INIT;
    CLEANUP(buf_fini) struct buf lease = BUF_INIT;
    CLEANUP(buf_fini) struct buf out = BUF_INIT;

    pb_put_bytes(&kv, 1, BYTES_LIT("other"));
    pb_put_message(&range, 2, buf_bytes(&kv));
    cr_expect_not(namespace_translate(shapes_of("/etcdserverpb.KV/Range").response, BYTES_LIT("p/"),
                                      buf_bytes(&range), &out));
    buf_clear(&out);
    pb_put_bytes(&lease, 5, BYTES_LIT("other"));
    pb_put_bytes(&lease, 5, BYTES_LIT("p/a"));
    pb_put_bytes(&lease, 5, BYTES_LIT("p"));
    cr_expect(namespace_translate(shapes_of("/etcdserverpb.Lease/LeaseTimeToLive").response,
                                  BYTES_LIT("p/"), buf_bytes(&lease), &out));
    cr_expect(bytes_eq(buf_bytes(&out), BYTES_LIT("\x2a\x01"
                                                  "a")));
}

/* ---- drawn: the same message with and without the prefix ---- */

struct drawn {
    struct prng prng;
    struct buf here, there; /* as the client has it, and the members */
};

static size_t draw(struct drawn *d, size_t below)
{
    return (size_t)prng_below(&d->prng, below);
}

static void put_key(struct drawn *d, uint32_t number, const char *prefix)
{
    char key[300];
    CLEANUP(buf_fini) struct buf there = BUF_INIT;
    size_t len =
        1 + draw(d, draw(d, 4) == 0 ? sizeof(key) - 1 : 9); /* lengths of one byte and two */

    for (size_t i = 0; i < len; i++)
        key[i] = (char)(1 + draw(d, 255));
    buf_append_bytes(&there, bytes_str(prefix));
    buf_append(&there, key, len);
    pb_put_bytes(&d->here, number, bytes_of(key, len));
    pb_put_bytes(&d->there, number, buf_bytes(&there));
}

static void put_number(struct drawn *d, uint32_t number)
{
    int64_t value = (int64_t)draw(d, 1 << 20) - 1000;

    pb_put_i64(&d->here, number, value);
    pb_put_i64(&d->there, number, value);
}

/* What was written to `inner` becomes a field. */
static void put_inner(struct drawn *d, uint32_t number, struct drawn *inner)
{
    pb_put_message(&d->here, number, buf_bytes(&inner->here));
    pb_put_message(&d->there, number, buf_bytes(&inner->there));
    buf_fini(&inner->here);
    buf_fini(&inner->there);
    d->prng = inner->prng;
}

static struct drawn begin(const struct drawn *d)
{
    return (struct drawn){.prng = d->prng};
}

static void put_txn(struct drawn *d, const char *prefix, unsigned int depth)
{
    for (size_t i = draw(d, 3); i > 0; i--) {
        struct drawn compare = begin(d);

        put_number(&compare, 4);
        put_key(&compare, 3, prefix);
        put_key(&compare, 64, prefix);
        put_inner(d, 1, &compare);
    }
    for (size_t i = draw(d, 4); i > 0; i--) {
        uint32_t which = (uint32_t)draw(d, 4) + 1;
        struct drawn op = begin(d), inner = begin(d);

        if (which == 4 && depth < 6) {
            put_txn(&inner, prefix, depth + 1);
        } else {
            which = which % 3 + 1;
            put_key(&inner, 1, prefix);
            put_number(&inner, 5);
            if (which != 2)
                put_key(&inner, 2, prefix);
        }
        op.prng = inner.prng;
        put_inner(&op, which, &inner);
        put_inner(d, 2 + (uint32_t)draw(&op, 2), &op);
    }
}

Test(namespace, drawn_transactions_are_as_if_written_with_the_prefix)
{
    const struct shape *txn = shapes_of("/etcdserverpb.KV/Txn").request;
    struct drawn d = {0};

    prng_init(&d.prng, 20261223);
    for (unsigned int i = 0; i < 3000; i++) {
        CLEANUP(buf_fini) struct buf out = BUF_INIT;
        CLEANUP(buf_fini) struct buf cut = BUF_INIT;

        put_txn(&d, "some/prefix/", 0);
        cr_assert(namespace_translate(txn, BYTES_LIT("some/prefix/"), buf_bytes(&d.here), &out));
        cr_assert(bytes_eq(buf_bytes(&out), buf_bytes(&d.there)), "message %u", i);
        if (d.here.len > 0) { /* and damaged ones do no harm */
            d.here.data[draw(&d, d.here.len)] ^= (uint8_t)(1 << draw(&d, 8));
            (void)namespace_translate(txn, BYTES_LIT("p"),
                                      bytes_of(d.here.data, draw(&d, d.here.len + 1)), &cut);
        }
        buf_fini(&d.here);
        buf_fini(&d.there);
        d.here = d.there = BUF_INIT;
    }
}

static void put_txn_response(struct drawn *d, unsigned int depth)
{
    for (size_t i = draw(d, 4); i > 0; i--) {
        uint32_t which = (uint32_t)draw(d, depth < 4 ? 4 : 3) + 1;
        struct drawn op = begin(d), inner = begin(d);

        if (which == 4)
            put_txn_response(&inner, depth + 1);
        for (size_t k = which == 4 ? 0 : draw(&inner, 4); k > 0; k--) {
            struct drawn kv = begin(&inner);

            put_key(&kv, 1, "some/prefix/");
            put_number(&kv, 2);
            put_key(&kv, 5, "");
            put_inner(&inner, which == 3 ? 3 : 2, &kv);
        }
        put_inner(&op, which, &inner);
        put_inner(d, 3, &op);
    }
}

/* Returns whether the pieces made a whole response. */
static bool feed_in_pieces(struct drawn *d, const struct shape *shape, struct buf *out)
{
    CLEANUP(namespace_stream_fini) struct namespace_stream s = {0};
    size_t max = 1 + draw(d, 300);

    buf_clear(out);
    for (size_t at = 0, len; at < d->there.len; at += len) {
        len = 1 + draw(d, MIN(max, d->there.len - at));
        if (!namespace_feed(&s, shape, BYTES_LIT("some/prefix/"), bytes_of(d->there.data + at, len),
                            out))
            return false;
    }
    return namespace_stream_is_whole(&s, d->there.len);
}

Test(namespace, a_response_may_be_cut_anywhere)
{
    const struct shape *txn = shapes_of("/etcdserverpb.KV/Txn").response;
    struct drawn d = {0};

    prng_init(&d.prng, 20261230);
    for (unsigned int i = 0; i < 3000; i++) {
        CLEANUP(buf_fini) struct buf out = BUF_INIT;
        CLEANUP(buf_fini) struct buf want = BUF_INIT;
        bool is_valid;

        put_txn_response(&d, 0);
        cr_assert(feed_in_pieces(&d, txn, &out), "message %u", i);
        cr_assert(bytes_eq(buf_bytes(&out), buf_bytes(&d.here)), "message %u", i);
        if (d.there.len > 0)
            d.there.data[draw(&d, d.there.len)] ^= (uint8_t)(1 << draw(&d, 8));
        is_valid = namespace_translate(txn, BYTES_LIT("some/prefix/"), buf_bytes(&d.there), &want);
        cr_assert_eq(feed_in_pieces(&d, txn, &out), is_valid, "message %u", i);
        cr_assert(!is_valid || bytes_eq(buf_bytes(&out), buf_bytes(&want)), "message %u", i);
        buf_fini(&d.here);
        buf_fini(&d.there);
    }
}

Test(namespace, nesting_has_an_end)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;
    CLEANUP(buf_fini) struct buf out = BUF_INIT;

    for (unsigned int i = 0; i < 300; i++) {
        CLEANUP(buf_fini) struct buf op = BUF_INIT;

        pb_put_message(&op, 4, buf_bytes(&message));
        buf_clear(&message);
        pb_put_message(&message, 2, buf_bytes(&op));
    }
    cr_expect_not(namespace_translate(shapes_of("/etcdserverpb.KV/Txn").request, BYTES_LIT("p"),
                                      buf_bytes(&message), &out));
}
