/*
 * JSON of clients, and the way back: what was read comes out in a form that reads as the same. The first
 * byte chooses the type of the message; with FROM_WIRE the rest is its protobuf form.
 *
 * The text also goes through json_scan in two pieces, which must come to the same as in one.
 */
#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/etcd/rpc.pb-c.h"
#include "lib/json/json_codec.h"
#include "lib/json/json_scan.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "tests/fuzz/fuzz.h"

enum { FROM_WIRE = 0x80 };

static const struct {
    const ProtobufCMessageDescriptor *type;
    const char *text;
} messages[] = {
    {&etcdserverpb__txn_request__descriptor,
     "{\"compare\":[{\"version\":\"0\",\"key\":\"Zg==\",\"target\":\"VERSION\"}],"
     "\"success\":[{\"requestPut\":{\"key\":\"Zg==\",\"lease\":5}},"
     "{\"request_txn\":{\"failure\":[{\"request_delete_range\":{\"key\":\"YQ==\"}}]}}]}"},
    {&etcdserverpb__put_request__descriptor,
     "{\"key\":\"Zm9v\",\"value\":\"YmFy\",\"lease\":\"-12\",\"prevKv\":true}"},
    {&etcdserverpb__range_request__descriptor,
     "{\"key\":\"Zm9v\",\"sort_order\":\"DESCEND\",\"sortTarget\":2,\"limit\":1e3,\"revision\":7}"},
    {&etcdserverpb__watch_request__descriptor,
     "{\"create_request\":{\"key\":\"Zg==\",\"filters\":[\"NOPUT\",1],\"start_revision\":\"5\"}}"},
    {&etcdserverpb__status_response__descriptor,
     "{\"version\":\"3\\u0022\\n\\u00e4\",\"isLearner\":true,\"errors\":[\"a\",\"\"],\"dbSize\":\"5\"}"},
    {&etcdserverpb__txn_response__descriptor,
     "{\"header\":{\"revision\":5},\"succeeded\":true,\"responses\":[{\"response_range\":"
     "{\"kvs\":[{\"key\":\"YQ==\",\"version\":1}],\"count\":1}}]}"},
    {&etcdserverpb__auth_user_add_request__descriptor,
     "{\"name\":\"u\",\"password\":\"p\",\"options\":{\"no_password\":true}}"},
    {&etcdserverpb__member__descriptor,
     "{\"ID\":\"18446744073709551615\",\"peerURLs\":[\"http://a:1\"]}"},
    {&etcdserverpb__watch_response__descriptor,
     "{\"events\":[{\"type\":\"DELETE\",\"kv\":{\"key\":\"YQ==\"}}],\"canceled\":true}"},
};

static void there_and_back(struct bytes wire, const ProtobufCMessageDescriptor *type)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(buf_fini) struct buf again = BUF_INIT;
    CLEANUP(buf_fini) struct buf text_again = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    size_t used;
    int r;

    if (json_from_pb(wire, type, &text) != 0)
        return;
    r = json_to_pb(buf_bytes(&text), type, &again, &used, &error);
    assert(r == 0 && used == text.len);
    r = json_from_pb(buf_bytes(&again), type, &text_again);
    assert(r == 0);
    assert(bytes_eq(buf_bytes(&text), buf_bytes(&text_again)));
}

static void scan_in_pieces(struct bytes text)
{
    CLEANUP(freep) char *error = NULL;
    CLEANUP(freep) char *error_in_pieces = NULL;
    struct json_scan whole = {0}, pieces = {0};
    int r = json_scan(&whole, text, &error);
    int s = json_scan(&pieces, bytes_of(text.data, text.len / 2), &error_in_pieces);

    if (s == -EAGAIN || s == -ENODATA)
        s = json_scan(&pieces, text, &error_in_pieces);
    assert(r == s);
    assert((r == -EINVAL) == (error != NULL));
    assert(r != 0 || (whole.start == pieces.start && whole.at == pieces.at));
}

static void run(struct bytes input)
{
    CLEANUP(buf_fini) struct buf wire = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    const ProtobufCMessageDescriptor *type;
    struct bytes rest;
    size_t used = 0;
    int r;

    if (input.len == 0)
        return;
    rest = bytes_of(input.data + 1, input.len - 1);
    type = messages[(input.data[0] & ~FROM_WIRE) % ARRAY_LEN(messages)].type;
    if ((input.data[0] & FROM_WIRE) != 0) {
        there_and_back(rest, type);
        return;
    }
    scan_in_pieces(rest);
    r = json_to_pb(rest, type, &wire, &used, &error);
    assert((r == -EINVAL) == (error != NULL));
    if (r != 0)
        return;
    assert(used <= rest.len);
    there_and_back(buf_bytes(&wire), type);
}

static void seed(struct fuzz_corpus *c)
{
    for (size_t i = 0; i < ARRAY_LEN(messages); i++) {
        CLEANUP(buf_fini) struct buf wire = BUF_INIT;
        CLEANUP(freep) char *error = NULL;
        struct bytes text = bytes_str(messages[i].text);
        size_t used;
        int r = json_to_pb(text, messages[i].type, &wire, &used, &error);

        assert(r == 0);
        fuzz_add_kind(c, (uint8_t)i, text);
        fuzz_add_kind(c, (uint8_t)(FROM_WIRE | i), buf_bytes(&wire));
    }
}

const struct fuzz_target fuzz_json = {
    .name = "json", .runs = 10000, .long_runs = 50000, .seed = seed, .run = run};
