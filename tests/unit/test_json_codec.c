/* JSON to wire and back, by the descriptors of etcd's messages. */
#include <criterion/criterion.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include "lib/etcd/rpc.pb-c.h"
#include "lib/json/json_codec.h"
#include "lib/json/json_scan.h"
#include "lib/json/json_string.h"
#include "lib/util/text/base64.h"

#define PUT &etcdserverpb__put_request__descriptor
#define USER &etcdserverpb__auth_user_add_request__descriptor
#define RANGE &etcdserverpb__range_request__descriptor
#define TXN &etcdserverpb__txn_request__descriptor
#define WATCH &etcdserverpb__watch_request__descriptor
#define STATUS &etcdserverpb__status_response__descriptor
#define MEMBER &etcdserverpb__member__descriptor

/* What is read comes out again in the form that is written. */
static const struct {
    const ProtobufCMessageDescriptor *type;
    const char *in, *out;
} good_rows[] = {
    {PUT, "{}", "{}"},
    {PUT, " {\"key\":\"Zm9v\",\"value\":\"YmFy\"}", "{\"key\":\"Zm9v\",\"value\":\"YmFy\"}"},
    {PUT, "{\"key\":\"Zg\"}", "{\"key\":\"Zg==\"}"},
    {PUT, "{\"key\":\"-_8=\"}", "{\"key\":\"+/8=\"}"},
    {PUT, "{\"key\":null,\"lease\":null}", "{}"},
    {PUT, "{\"nobody\":{\"knows\":[1]},\"key\":\"Zg==\"}", "{\"key\":\"Zg==\"}"},
    {PUT, "{\"lease\":12}", "{\"lease\":\"12\"}"},
    {PUT, "{\"lease\":\"-12\"}", "{\"lease\":\"-12\"}"},
    {PUT, "{\"lease\":1e3}", "{\"lease\":\"1000\"}"},
    {PUT, "{\"lease\":\"9223372036854775807\"}", "{\"lease\":\"9223372036854775807\"}"},
    {PUT, "{\"lease\":-9223372036854775808}", "{\"lease\":\"-9223372036854775808\"}"},
    {PUT, "{\"prevKv\":true,\"ignore_value\":false}", "{\"prev_kv\":true}"},
    {PUT, "{\"lease\":1.5e1}", "{\"lease\":\"15\"}"},
    {PUT, "{\"lease\":\"-1.0\"}", "{\"lease\":\"-1\"}"},
    {PUT, "{\"lease\":9007199254740993.0}", "{\"lease\":\"9007199254740993\"}"},
    {PUT, "{\"lease\":1200000000000000000000000E-22}", "{\"lease\":\"120\"}"},
    {PUT, "{\"lease\":0.000e999999999999}", "{}"},
    {PUT, "{\"key\":\"Zm9v\\nYmFy\\r\\n\"}", "{\"key\":\"Zm9vYmFy\"}"}, /* of base64(1) */
    {PUT, "{\"key\":\"\\/\\/8=\"}", "{\"key\":\"//8=\"}"},              /* of PHP */
    {PUT, "{\"ke\\u0079\":\"Zg==\"}", "{\"key\":\"Zg==\"}"},
    {PUT, "{\"x\":[-0.5e+3,true,\"]}\\\"\",{\"key\":[]}],\"key\" : \"Zg==\"\n}",
     "{\"key\":\"Zg==\"}"},
    {RANGE, "{\"rangeEnd\":null,\"range_end\":\"AQ==\"}", "{\"range_end\":\"AQ==\"}"},
    {RANGE, "{\"sort_order\":2.0,\"sort_target\":\"2\"}",
     "{\"sort_order\":\"DESCEND\",\"sort_target\":\"CREATE\"}"},
    {USER, "{\"name\":\"\\ud83d\\ude00\\b\\u00e4\"}",
     "{\"name\":\"\xf0\x9f\x98\x80\\u0008\xc3\xa4\"}"},
    {MEMBER, "{\"ID\":10276657743932975437}", "{\"ID\":\"10276657743932975437\"}"},
    {MEMBER, "{\"ID\":1.8446744073709551615e19}", "{\"ID\":\"18446744073709551615\"}"},
    {RANGE, "{\"sort_order\":\"DESCEND\",\"sortTarget\":2}",
     "{\"sort_order\":\"DESCEND\",\"sort_target\":\"CREATE\"}"},
    {RANGE, "{\"sort_order\":99}", "{\"sort_order\":99}"},
    {RANGE, "{\"sort_order\":0,\"limit\":\"0\"}", "{}"},
    {TXN, "{\"compare\":[{\"version\":\"0\",\"key\":\"Zg==\",\"target\":\"VERSION\"}]}",
     "{\"compare\":[{\"key\":\"Zg==\",\"version\":\"0\"}]}"},
    {TXN,
     "{\"success\":[{\"requestPut\":{\"key\":\"Zg==\"}},{\"request_range\":{}}],\"failure\":[]}",
     "{\"success\":[{\"request_put\":{\"key\":\"Zg==\"}},{\"request_range\":{}}]}"},
    {WATCH, "{\"create_request\":{\"key\":\"Zg==\",\"filters\":[\"NOPUT\",1]}}",
     "{\"create_request\":{\"key\":\"Zg==\",\"filters\":[\"NOPUT\",\"NODELETE\"]}}"},
    {WATCH, "{\"progress_request\":{}}", "{\"progress_request\":{}}"},
    {STATUS, "{\"version\":\"3\\u0022\\n\\u00e4\",\"isLearner\":true,\"errors\":[\"a\",\"\"]}",
     "{\"version\":\"3\\\"\\n\xc3\xa4\",\"errors\":[\"a\",\"\"],\"isLearner\":true}"},
    {MEMBER, "{\"ID\":\"18446744073709551615\",\"peerURLs\":[\"http://a:1\"]}",
     "{\"ID\":\"18446744073709551615\",\"peerURLs\":[\"http://a:1\"]}"},
};

Test(json_codec, there_and_back)
{
    for (size_t i = 0; i < ARRAY_LEN(good_rows); i++) {
        CLEANUP(buf_fini) struct buf wire = BUF_INIT, out = BUF_INIT;
        struct bytes in = bytes_str(good_rows[i].in);
        char *error = NULL;
        size_t used;

        cr_assert_eq(json_to_pb(in, good_rows[i].type, &wire, &used, &error), 0, "%s: %s",
                     good_rows[i].in, error);
        cr_assert_eq(used, in.len, "%s", good_rows[i].in);
        cr_assert_eq(json_from_pb(buf_bytes(&wire), good_rows[i].type, &out), 0);
        buf_append_u8(&out, 0);
        cr_assert_str_eq((char *)out.data, good_rows[i].out);
    }
}

static const struct {
    const ProtobufCMessageDescriptor *type;
    const char *in;
    int error;
    const char *text; /* a part of it */
} bad_rows[] = {
    {PUT, "", -ENODATA, NULL},
    {PUT, " \n\t", -ENODATA, NULL},
    {PUT, "{", -EAGAIN, NULL},
    {PUT, "{\"key\":\"Zm9", -EAGAIN, NULL},
    {PUT, "{\"key\":\"Zm9v\"", -EAGAIN, NULL},
    {PUT, "{\"key\":}", -EINVAL, "syntax error (line 1:"},
    {PUT, "}", -EINVAL, "syntax error"},
    {PUT, "[]", -EINVAL, "must be a JSON object"},
    {PUT, "7", -EINVAL, "must be a JSON object"},
    {PUT, "{\"key\":1}", -EINVAL, "bytes field key"},
    {PUT, "{\"key\":\"!!\"}", -EINVAL, "bytes field key"},
    {PUT, "{\"key\":\"Zm9v=\"}", -EINVAL, "bytes field key"},
    {PUT, "{\"key\":\"Zm9vZ\"}", -EINVAL, "bytes field key"},
    {PUT, "{\"key\":\"Z===\"}", -EINVAL, "bytes field key"},
    {PUT, "{\"lease\":1.5}", -EINVAL, "int64 field lease"},
    {PUT, "{\"lease\":\"1x\"}", -EINVAL, "int64 field lease"},
    {PUT, "{\"lease\":\"\"}", -EINVAL, "int64 field lease"},
    {PUT, "{\"lease\":\" 1\"}", -EINVAL, "int64 field lease"},
    {PUT, "{\"lease\":\"9223372036854775808\"}", -EINVAL, "int64 field lease"},
    {PUT, "{\"lease\":1e19}", -EINVAL, "int64 field lease"},
    {PUT, "{\"lease\":true}", -EINVAL, "int64 field lease"},
    {PUT, "{\"lease\":1e-1}", -EINVAL, "int64 field lease"},
    {PUT, "{\"lease\":\"1.\"}", -EINVAL, "int64 field lease"},
    {PUT, "{\"lease\":\"1e\"}", -EINVAL, "int64 field lease"},
    {PUT, "{\"lease\":1e999999999999}", -EINVAL, "int64 field lease"},
    {PUT, "{\"prev_kv\":\"true\"}", -EINVAL, "bool field prev_kv"},
    {PUT, "{\"key\":\"Zg==\",\n \"key\":\"Zg==\"}", -EINVAL, "(line 2:2): duplicate field key"},
    {PUT, "{\"key\":\"Zg==\",}", -EINVAL, "(line 1:15): unexpected '}'"},
    {PUT, "{\"lease\":01}", -EINVAL, "unexpected '1'"},
    {PUT, "{\"lease\":-}", -EINVAL, "unexpected '}'"},
    {PUT, "{\"lease\":1.}", -EINVAL, "unexpected '}'"},
    {PUT, "{\"lease\":nul}", -EINVAL, "unexpected '}'"},
    {PUT, "{\"x\":[1}", -EINVAL, "unexpected '}'"},
    {PUT, "{\"x\":\"\\x\"}", -EINVAL, "unexpected 'x'"},
    {PUT, "{\"x\":\"\n\"}", -EINVAL, "unexpected byte 0x0a"},
    {USER, "{\"name\":\"\xff\"}", -EINVAL, "string field name"},
    {USER, "{\"name\":\"a\\ud800b\"}", -EINVAL, "string field name"},
    {RANGE, "{\"rangeEnd\":\"AA==\",\"range_end\":\"AQ==\"}", -EINVAL, "duplicate field range_end"},
    {TXN, "{\"success\":[{\"request_put\":{},\"request_range\":{}}]}", -EINVAL,
     "request_put and request_range exclude each other"},
    {TXN, "{\"compare\":[{\"version\":0,\"value\":\"\"}]}", -EINVAL,
     "version and value exclude each other"},
    {TXN, "{\"success\":[null]}", -EINVAL, "message field success"},
    {MEMBER, "{\"ID\":-1}", -EINVAL, "uint64 field ID"},
    {MEMBER, "{\"ID\":\"-1\"}", -EINVAL, "uint64 field ID"},
    {MEMBER, "{\"peerURLs\":\"http://a\"}", -EINVAL, "repeated field peerURLs"},
    {MEMBER, "{\"name\":[]}", -EINVAL, "string field name"},
    {RANGE, "{\"sort_order\":\"SIDEWAYS\"}", -EINVAL, "enum field sort_order"},
    {TXN, "{\"compare\":{}}", -EINVAL, "repeated field compare"},
    {TXN, "{\"success\":[{\"request_put\":[]}]}", -EINVAL, "message field request_put"},
};

Test(json_codec, refused)
{
    for (size_t i = 0; i < ARRAY_LEN(bad_rows); i++) {
        CLEANUP(buf_fini) struct buf wire = BUF_INIT;
        char *error = NULL;
        size_t used;

        cr_assert_eq(json_to_pb(bytes_str(bad_rows[i].in), bad_rows[i].type, &wire, &used, &error),
                     bad_rows[i].error, "%s", bad_rows[i].in);
        if (bad_rows[i].text != NULL)
            cr_assert_not_null(strstr(error, bad_rows[i].text), "%s: %s", bad_rows[i].in, error);
        free(error);
    }
}

Test(json_codec, objects_follow_each_other)
{
    struct bytes text = bytes_str("{\"key\":\"YQ==\"}\n{\"key\":\"Yg==\"} {\"ke");
    static const char *const keys[] = {"a", "b"};
    char *error = NULL;
    size_t used;

    for (size_t i = 0; i < ARRAY_LEN(keys); i++) {
        CLEANUP(buf_fini) struct buf wire = BUF_INIT;
        Etcdserverpb__PutRequest *m;

        cr_assert_eq(json_to_pb(text, PUT, &wire, &used, &error), 0);
        m = etcdserverpb__put_request__unpack(NULL, wire.len, wire.data);
        cr_assert_eq(m->key.len, 1);
        cr_assert_eq(m->key.data[0], keys[i][0]);
        etcdserverpb__put_request__free_unpacked(m, NULL);
        text = bytes_of(text.data + used, text.len - used);
    }
    CLEANUP(buf_fini) struct buf wire = BUF_INIT;
    cr_assert_eq(json_to_pb(text, PUT, &wire, &used, &error), -EAGAIN);
}

Test(json_codec, nesting_is_bounded)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT, wire = BUF_INIT;
    char *error = NULL;
    size_t used;

    for (int i = 0; i < 200; i++)
        buf_appendf(&text, "{\"success\":[{\"request_txn\":");
    buf_appendf(&text, "{}");
    for (int i = 0; i < 200; i++)
        buf_appendf(&text, "}]}");
    cr_assert_eq(json_to_pb(buf_bytes(&text), TXN, &wire, &used, &error), -EINVAL);
    cr_assert_str_eq(error, "proto: exceeded max recursion depth");
    free(error);
}

/* Lengths of one, two, three and more bytes within each other. */
Test(json_codec, long_lengths)
{
    enum { LEVELS = 40, PADDING = 1000 };
    CLEANUP(buf_fini) struct buf text = BUF_INIT, wire = BUF_INIT, out = BUF_INIT;
    char *error = NULL;
    size_t used;

    for (int i = 0; i < LEVELS; i++) {
        buf_appendf(&text, "{\"success\":[{\"request_put\":{\"key\":\"");
        for (int k = 0; k < i * PADDING; k++)
            buf_append(&text, "Zm9v", 4);
        buf_appendf(&text, "\"}},{\"request_txn\":");
    }
    buf_appendf(&text, "{}");
    for (int i = 0; i < LEVELS; i++)
        buf_appendf(&text, "}]}");
    buf_append(&wire, "before", 6);
    cr_assert_eq(json_to_pb(buf_bytes(&text), TXN, &wire, &used, &error), 0, "%s", error);
    cr_assert_eq(memcmp(wire.data, "before", 6), 0);
    cr_assert_eq(json_from_pb(bytes_of(wire.data + 6, wire.len - 6), TXN, &out), 0);
    for (char *empty; (empty = memmem(text.data, text.len, "\"key\":\"\"", 8)) != NULL;) {
        memmove(empty, empty + 8, text.len - (size_t)((uint8_t *)empty - text.data) - 8);
        text.len -= 8; /* left out when it is written */
    }
    cr_assert(bytes_eq(buf_bytes(&out), buf_bytes(&text)));
}

/* A message that comes in pieces is looked at once, and ends where it ends. */
Test(json_codec, in_pieces)
{
    static const char text[] = " \n{\"a\\u00e4\\\"\":[{},-1.5e+7,true,null],\"b\":\"}\"} {\"c\":0}";
    size_t end = strlen(text) - strlen(" {\"c\":0}");
    struct json_scan scan = {0};
    char *error = NULL;

    for (size_t len = 0; len < end; len++) {
        cr_assert_eq(json_scan(&scan, bytes_of(text, len), &error), len < 3 ? -ENODATA : -EAGAIN);
        cr_assert_eq(scan.at, len);
    }
    cr_assert_eq(json_scan(&scan, bytes_str(text), &error), 0);
    cr_assert_eq(scan.start, 2);
    cr_assert_eq(scan.at, end);
}

static long peak_bytes(void)
{
    struct rusage usage;

    getrusage(RUSAGE_SELF, &usage);
    return usage.ru_maxrss * 1024;
}

/* Lists of nothing are what a tree of objects would be largest for. */
Test(json_codec, memory_grows_with_the_text)
{
    enum { BYTES = 8 << 20, TIMES = 5 };
    CLEANUP(buf_fini) struct buf text = BUF_INIT, wire = BUF_INIT;
    char *error = NULL;
    long before;
    size_t used;

    buf_appendf(&text, "{\"x\":[{}");
    while (text.len < BYTES / 2)
        buf_append(&text, ",{}", 3);
    buf_appendf(&text, "],\"success\":[{}");
    while (text.len < BYTES)
        buf_append(&text, ",{}", 3);
    buf_appendf(&text, "]}");
    before = peak_bytes();
    cr_assert_eq(json_to_pb(buf_bytes(&text), TXN, &wire, &used, &error), 0);
    cr_assert_lt(peak_bytes() - before, (long)BYTES * TIMES);
}

Test(json_codec, depth_of_what_is_unknown_is_bounded)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT, wire = BUF_INIT;
    char *error = NULL;
    size_t used;

    buf_appendf(&text, "{\"x\":");
    for (int i = 0; i < JSON_NESTING_MAX; i++)
        buf_append_u8(&text, '[');
    cr_assert_eq(json_to_pb(buf_bytes(&text), TXN, &wire, &used, &error), -EINVAL);
    cr_assert_not_null(strstr(error, "more than 2048 levels"));
    free(error);
}

/* Members of a oneof of which the last counts, fields in any order, a list in two places. */
Test(json_codec, unusual_wire)
{
    static const struct {
        const ProtobufCMessageDescriptor *type;
        struct bytes wire;
        const char *out;
    } rows[] = {
        {WATCH, BYTES_LIT("\x0a\x00\x12\x00"), "{\"cancel_request\":{}}"},
        {WATCH, BYTES_LIT("\x12\x00\x0a\x00"), "{\"create_request\":{}}"},
        {PUT, BYTES_LIT("\x12\x01v\x0a\x01k"), "{\"key\":\"aw==\",\"value\":\"dg==\"}"},
        {PUT, BYTES_LIT("\x0a\x01k\x0a\x01l\xf8\x01\x05"), "{\"key\":\"bA==\"}"},
        {MEMBER, BYTES_LIT("\x1a\x01p\x08\x07\x1a\x00"),
         "{\"ID\":\"7\",\"peerURLs\":[\"p\",\"\"]}"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(buf_fini) struct buf out = BUF_INIT;

        cr_assert_eq(json_from_pb(rows[i].wire, rows[i].type, &out), 0);
        buf_append_u8(&out, 0);
        cr_assert_str_eq((char *)out.data, rows[i].out);
    }
}

Test(json_codec, not_a_message)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;

    cr_assert_eq(json_from_pb(BYTES_LIT("\x0a\xff"), PUT, &out), -EBADMSG);
    cr_assert_eq(json_from_pb(BYTES_LIT("\x08\x01"), PUT, &out), -EBADMSG);
}

Test(json_codec, text_that_is_not_utf8)
{
    static const struct {
        const char *in, *out;
    } rows[] = {
        {"a\xff"
         "b",
         "\"a\xef\xbf\xbd"
         "b\""},
        {"\xc3", "\"\xef\xbf\xbd\""},
        {"\xed\xa0\x80", "\"\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd\""},
        {"\xf0\x9f\x98\x80", "\"\xf0\x9f\x98\x80\""},
        {"\xc0\x80", "\"\xef\xbf\xbd\xef\xbf\xbd\""},
        {"\\\t\x7f", "\"\\\\\\u0009\\u007f\""},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(buf_fini) struct buf out = BUF_INIT;

        json_put_string(&out, bytes_str(rows[i].in));
        buf_append_u8(&out, 0);
        cr_assert_str_eq((char *)out.data, rows[i].out);
    }
}
