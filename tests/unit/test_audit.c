/* The audit log's line encoder, its reader of responses, and its outputs. */
#include <criterion/criterion.h>
#include <jansson.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>
#include "lib/audit/effects.h"
#include "lib/audit/queue.h"
#include "lib/audit/record.h"
#include "lib/log/log_output.h"
#include "lib/util/prng.h"
#include "lib/util/fs/small_file.h"
#include "lib/wire/pb.h"

static const char *line_of(struct buf *out, const struct audit_record *record)
{
    struct audit_stamp stamp = {.server = "n1"};

    buf_clear(out);
    audit_put_line(out, &stamp, (struct timespec){86400, 42000}, record);
    *buf_reserve(out, 1) = '\0';
    return (const char *)out->data;
}

Test(audit, line_has_the_documented_form)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    struct audit_key keys[] = {
        {.named = {REQUEST_KEY_PUT, .key = BYTES_LIT("a\"\\\n\xff\xc3\xa9\xc2\x9b"), .lease = -1}},
        {.named = {REQUEST_KEY_DELETE, .key = BYTES_LIT("b"), .range_end = BYTES_LIT("\0")},
         .has_deleted = true},
    };
    const struct audit_record record = {.kind = AUDIT_WRITE,
                                        .client = BYTES_LIT("::1"),
                                        .protocol = "grpc",
                                        .method = "Txn",
                                        .keys = keys,
                                        .key_count = 2,
                                        .revision = 7};

    cr_assert_str_eq(
        line_of(&out, &record),
        "{\"time\":\"1970-01-02T00:00:00.000042Z\",\"server\":\"n1\",\"kind\":\"write\","
        "\"user\":\"\",\"client\":\"::1\",\"protocol\":\"grpc\",\"method\":\"Txn\",\"keys\":["
        "{\"op\":\"put\",\"key\":\"a\\\"\\\\\\\\\\\\x0a\\\\xff\xc3\xa9\\\\xc2\\\\x9b\","
        "\"lease\":\"ffffffffffffffff\"},"
        "{\"op\":\"delete\",\"key\":\"b\",\"range_end\":\"\\\\x00\",\"deleted\":0}],"
        "\"revision\":7,\"result\":\"ok\"}\n");
}

Test(audit, cached_time_follows_the_clock)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    struct audit_stamp stamp = {.server = ""};

    audit_put_mark(&out, &stamp, (struct timespec){0, 999999999}, "dropped", "lines", 1);
    audit_put_mark(&out, &stamp, (struct timespec){61, 0}, "dropped", "lines", 2);
    buf_append_u8(&out, '\0');
    cr_assert_str_eq(
        (const char *)out.data,
        "{\"time\":\"1970-01-01T00:00:00.999999Z\",\"server\":\"\",\"kind\":\"dropped\",\"lines\":1}\n"
        "{\"time\":\"1970-01-01T00:01:01.000000Z\",\"server\":\"\",\"kind\":\"dropped\",\"lines\":2}\n");
}

static void expect_text(const json_t *object, const char *name, const char *length_name,
                        struct bytes want)
{
    CLEANUP(buf_fini) struct buf got = BUF_INIT;
    size_t shown = MIN(want.len, (size_t)AUDIT_TEXT_BYTES_MAX);

    for (const char *p = json_string_value(json_object_get(object, name)); *p != '\0'; p++) {
        uint8_t c = (uint8_t)*p;

        if (c < ' ' || c == 0x7f || (c == 0xc2 && (uint8_t)p[1] < 0xa0))
            cr_assert_fail("a control character in %s", name);
        if (c == '\\' && *++p == 'x') {
            c = (uint8_t)strtoul((char[]){p[1], p[2], '\0'}, NULL, 16);
            p += 2;
        }
        buf_append_u8(&got, c);
    }
    if (!bytes_eq(buf_bytes(&got), bytes_of(want.data, shown)) ||
        json_integer_value(json_object_get(object, length_name)) !=
            (json_int_t)(shown < want.len ? want.len : 0))
        cr_assert_fail("%s differs", name);
}

Test(audit, any_keys_give_one_bounded_line_that_decodes_to_them)
{
    static const char common[] = "\\\"x41/\n\x1b\xc2\xe2\x80\xa8\xf0\x9f\xed\xa0";
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    struct audit_key keys[AUDIT_KEYS_MAX];
    uint8_t pool[4000];
    struct prng prng;

    prng_init(&prng, 1);
    for (int round = 0; round < 200; round++) {
        struct audit_record record = {.keys = keys, .key_count = prng_below(&prng, 200)};
        size_t len_max = round % 2 != 0 ? 12 : 2000, i;
        json_t *line, *list, *key;

        for (i = 0; i < sizeof(pool); i++)
            pool[i] = prng_below(&prng, 3) == 0
                          ? (uint8_t)prng_below(&prng, 256)
                          : (uint8_t)common[prng_below(&prng, sizeof(common))];
        for (i = 0; i < AUDIT_KEYS_MAX; i++)
            keys[i] = (struct audit_key){
                .named.key = bytes_of(pool + prng_below(&prng, 2000), prng_below(&prng, len_max))};
        record.user = keys[1].named.key;
        line = json_loads(line_of(&out, &record), JSON_REJECT_DUPLICATES, NULL);
        cr_assert_not_null(line, "round %d", round);
        cr_assert_eq(memchr(out.data, '\n', out.len), out.data + out.len - 1);
        cr_assert_lt(out.len, 48 * 1024);
        expect_text(line, "user", "user_bytes", record.user);
        list = json_object_get(line, "keys");
        json_array_foreach(list, i, key)
            expect_text(key, "key", "key_bytes", keys[i].named.key);
        cr_assert_eq(json_array_size(list) +
                         (size_t)json_integer_value(json_object_get(line, "keys_omitted")),
                     record.key_count);
        json_decref(line);
    }
}

/* Appends a random TxnResponse to `out`, and the numbers that it holds to `counts`. */
static void make_response(struct prng *prng, int depth, struct buf *out, struct buf *counts)
{
    uint64_t succeeded = prng_below(prng, 2);

    buf_append(counts, &succeeded, sizeof(succeeded));
    pb_put_message(out, 1, depth == 0 ? BYTES_LIT("\x18\xac\x02") : BYTES_LIT("\x18\x01"));
    pb_put_u64(out, 2, succeeded);
    for (uint64_t n = prng_below(prng, 4); n > 0; n--) {
        CLEANUP(buf_fini) struct buf inner = BUF_INIT;
        CLEANUP(buf_fini) struct buf op = BUF_INIT;
        uint32_t type = 1 + (uint32_t)prng_below(prng, depth < 4 ? 4 : 3);
        uint64_t number = prng_below(prng, 2) * 1000;

        if (type == 4)
            make_response(prng, depth + 1, &inner, counts);
        else
            pb_put_u64(&inner, 2, number);
        if (type == 3)
            buf_append(counts, &number, sizeof(number));
        pb_put_message(&op, type, buf_bytes(&inner));
        pb_put_message(out, 3, buf_bytes(&op));
    }
}

Test(audit, effects_do_not_depend_on_where_a_response_is_cut)
{
    CLEANUP(audit_effects_fini) struct audit_effects effects = {0};
    struct prng prng;

    prng_init(&prng, 1);
    for (int round = 0; round < 500; round++) {
        CLEANUP(buf_fini) struct buf response = BUF_INIT;
        CLEANUP(buf_fini) struct buf want = BUF_INIT;
        CLEANUP(buf_fini) struct buf got = BUF_INIT;
        uint64_t number;

        buf_append(&response, "frame", 5);
        make_response(&prng, 0, &response, &want);
        audit_effects_begin(&effects, &etcd_method_txn, 5);
        for (size_t at = 0, len; at < response.len; at += len) {
            len = 1 + prng_below(&prng, MIN(response.len - at, (size_t)9));
            audit_effects_feed(&effects, bytes_of(response.data + at, len));
        }
        while (audit_effects_next(&effects, &number))
            buf_append(&got, &number, sizeof(number));
        cr_assert(bytes_eq(buf_bytes(&got), buf_bytes(&want)), "round %d", round);
        cr_assert_eq(effects.revision, 300);
    }
}

/* More entries than a datagram socket queues, so the writer has to wait for the reader. */
Test(audit, journal_gets_one_entry_per_line, .timeout = 120)
{
    static const char entry[] = "SYSLOG_IDENTIFIER=conclave-audit\nPRIORITY=6\nMESSAGE=%d\n";
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    char dir[] = "/tmp/test_audit.XXXXXX", got[100], want[100];
    CLEANUP(buf_fini) struct buf lines = BUF_INIT;
    int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    struct audit_queue *q;

    cr_assert_not_null(mkdtemp(dir));
    snprintf(address.sun_path, sizeof(address.sun_path), "%s/journal", dir);
    cr_assert_eq(bind(fd, (struct sockaddr *)&address, sizeof(address)), 0);
    log_journal_path = address.sun_path;
    for (int i = 0; i < 600; i++)
        buf_appendf(&lines, "%d\n", i);
    cr_assert_eq(audit_queue_new(NULL, NULL, &q), 0);
    audit_queue_add(q, buf_bytes(&lines));
    for (int i = 0; i < 600; i++) {
        int len = snprintf(want, sizeof(want), entry, i);

        cr_assert_eq(recv(fd, got, sizeof(got), 0), len);
        cr_assert_arr_eq(got, want, (size_t)len);
    }
    cr_assert_eq(audit_queue_free(q), 0);
    close(fd);
    unlink(address.sun_path);
    rmdir(dir);
}

Test(audit, line_after_a_crash_starts_on_its_own_line)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    char path[] = "/tmp/test_audit.XXXXXX";
    int fd = mkstemp(path);
    struct audit_queue *q;

    cr_assert_eq(write(fd, "{}\n{\"ti", 7), 7);
    close(fd);
    cr_assert_eq(audit_queue_new(path, NULL, &q), 0);
    audit_queue_add(q, BYTES_LIT("{}\n"));
    cr_assert_eq(audit_queue_free(q), 0);
    cr_assert_eq(small_file_read(path, &text), 0);
    cr_assert(bytes_eq(buf_bytes(&text), BYTES_LIT("{}\n{\"ti\n{}\n")));
    unlink(path);
}
