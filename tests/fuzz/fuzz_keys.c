/*
 * The keys in the messages of any v3 method, which the first byte chooses. No key of a request may
 * leave a proxy's namespace, and a response must be translated alike in pieces of the second byte's size.
 */
#include <assert.h>

#include "lib/api/methods.h"
#include "lib/api/request_keys.h"
#include "lib/wire/pb.h"
#include "proxyd/forward/namespace.h"
#include "tests/fuzz/fuzz_input.h"

#define PREFIX BYTES_LIT("n/")

enum { SEED_DEPTH = 4 };

static bool touch_key(void *user, const struct request_key *k)
{
    fuzz_touch(k->key);
    fuzz_touch(k->range_end);
    return true;
}

/* Members refuse an empty key. */
static bool check_confined(void *user, const struct request_key *k)
{
    assert(k->key.len == 0 || bytes_has_prefix(k->key, PREFIX));
    assert(k->key.len == 0 || k->range_end.len == 0 || bytes_has_prefix(k->range_end, PREFIX) ||
           bytes_eq(k->range_end, BYTES_LIT("n0")));
    return true;
}

static void read_request(const struct etcd_method *m, struct bytes message)
{
    const struct shape *shape = namespace_shape_of(etcd_method_types(m)->input);
    CLEANUP(buf_fini) struct buf out = BUF_INIT;

    request_keys_walk(m, message, &(struct request_key_visitor){.visit = touch_key});
    fuzz_touch(request_keys_main(m, message).key);
    etcd_request_reads(m, message);
    if (shape != NULL && namespace_translate(shape, PREFIX, message, &out))
        request_keys_walk(m, buf_bytes(&out),
                          &(struct request_key_visitor){.visit = check_confined});
}

struct translation {
    const struct shape *shape;
    struct namespace_stream stream;
    struct buf *out;
    bool has_failed;
};

static bool take_piece(void *user, struct bytes piece)
{
    struct translation *t = user;

    t->has_failed = !namespace_feed(&t->stream, t->shape, PREFIX, piece, t->out);
    return !t->has_failed;
}

static bool translate_pieces(const struct shape *shape, struct bytes message, size_t step,
                             struct buf *out)
{
    struct translation t = {.shape = shape, .out = out};
    bool is_whole;

    fuzz_feed(message, step, take_piece, &t);
    is_whole = !t.has_failed && namespace_stream_is_whole(&t.stream, message.len);
    namespace_stream_fini(&t.stream);
    return is_whole;
}

static void read_response(const struct shape *shape, struct bytes message, size_t step)
{
    CLEANUP(buf_fini) struct buf plain = BUF_INIT, whole = BUF_INIT, split = BUF_INIT;
    bool takes_whole = translate_pieces(shape, message, SIZE_MAX, &whole);
    bool takes_split = translate_pieces(shape, message, step, &split);

    namespace_translate(shape, PREFIX, message, &plain);
    assert(takes_whole == takes_split);
    assert(!takes_whole || bytes_eq(buf_bytes(&whole), buf_bytes(&split)));
}

static void run(struct bytes input)
{
    const struct etcd_method *m = etcd_methods[fuzz_take_byte(&input) % ETCD_METHOD_COUNT];
    const struct shape *response = namespace_shape_of(etcd_method_types(m)->output);
    size_t step = fuzz_take_byte(&input) + 1U;

    read_request(m, input);
    if (response != NULL)
        read_response(response, input, step);
}

/* ---- seeds ---- */

static void put_every_field(struct buf *out, const ProtobufCMessageDescriptor *type, int depth)
{
    for (unsigned int i = 0; i < type->n_fields && depth > 0; i++) {
        const ProtobufCFieldDescriptor *f = &type->fields[i];
        CLEANUP(buf_fini) struct buf inner = BUF_INIT;

        if (f->type == PROTOBUF_C_TYPE_MESSAGE) {
            put_every_field(&inner, f->descriptor, depth - 1);
            pb_put_message(out, f->id, buf_bytes(&inner));
        } else if (f->type == PROTOBUF_C_TYPE_BYTES || f->type == PROTOBUF_C_TYPE_STRING) {
            pb_put_bytes(out, f->id, BYTES_LIT("n/a"));
        } else {
            pb_put_u64(out, f->id, 1);
        }
    }
}

static void add_message(struct fuzz_corpus *c, uint8_t method,
                        const ProtobufCMessageDescriptor *type)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    buf_append_u8(&b, 6);
    put_every_field(&b, type, SEED_DEPTH);
    if (namespace_shape_of(type) != NULL)
        fuzz_add_kind(c, method, buf_bytes(&b));
}

static void seed(struct fuzz_corpus *c)
{
    for (uint8_t i = 0; i < ETCD_METHOD_COUNT; i++) {
        add_message(c, i, etcd_method_types(etcd_methods[i])->input);
        add_message(c, i, etcd_method_types(etcd_methods[i])->output);
    }
}

const struct fuzz_target fuzz_keys = {
    .name = "keys", .runs = 10000, .long_runs = 100000, .seed = seed, .run = run};
