/* Text files that users give to the tools: exports, etcd 0.4 snapshots, audit logs and configurations. */
#include <assert.h>
#include <stdlib.h>

#include "ctl/audit/entries.h"
#include "ctl/changes/export_file.h"
#include "ctl/v2/v2.h"
#include "admin/host/yaml_splice.h"
#include "lib/util/text/go_text.h"
#include "tests/fuzz/fuzz_exit.h"
#include "tests/fuzz/fuzz_wrap.h"

enum part { EXPORT, EXPORTED_KEY, AUDIT_LOG, YAML, V2_SNAPSHOT };

FUZZ_WRAP(v2_connect);

/* ---- exports ---- */

static void put_export(struct buf *out, const struct key_value *kv)
{
    export_put_head(out, 5, "k", (struct key_range){0});
    export_put_entry(out, kv, true);
    export_put_entry(out, kv, false);
    buf_append_bytes(out, BYTES_LIT(EXPORT_TAIL));
}

static void check_key(void *user, const struct key_value *kv, uint64_t line)
{
    const struct bytes *wanted = user;

    assert(kv->key.len > 0);
    assert(wanted->len == 0 || (bytes_eq(kv->key, *wanted) && bytes_eq(kv->value, *wanted)));
    fuzz_touch(kv->value);
}

static const char *export_path;

static void import(struct bytes wanted)
{
    export_read(export_path, "export", check_key, &wanted);
}

static void read_export(struct bytes input)
{
    export_path = fuzz_file("export", input);
    fuzz_survives(import, BYTES_EMPTY);
}

/* Any key must survive an export and an import. */
static void read_exported_key(struct bytes input)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT;
    bool is_accepted;

    put_export(&file, &(struct key_value){.key = input, .value = input});
    export_path = fuzz_file("export", buf_bytes(&file));
    is_accepted = fuzz_survives(import, input);
    assert(is_accepted == (input.len > 0));
}

/* ---- snapshots of etcd 0.4 ---- */

/* The import checks the whole file before it connects. Only the times are read later. */
struct v2_client *__wrap_v2_connect(struct ctl *c)
{
    ctl_exit(CTL_EXIT_SUCCESS);
}

static void import_v2(struct bytes input)
{
    char *words[] = {xstrdup("ctl"), xstrdup("import"), xstrdup("--hidden=/_h"),
                     xasprintf("--snap=%s", export_path), NULL};
    struct ctl_args args;

    v2_args_parse(&v2_help, ARRAY_LEN(words) - 1, words, &args);
    args.command->run(&(struct ctl){.args = &args}, &args);
}

static void read_v2_snapshot(struct bytes input)
{
    CLEANUP(freep) char *expiry = fuzz_text(fuzz_take_until(&input, "\n"));

    go_text_read_time(expiry);
    export_path = fuzz_file("export", input);
    fuzz_survives_quietly(import_v2, BYTES_EMPTY);
}

/* ---- others ---- */

static void read_audit_log(struct bytes input)
{
    const struct bytes ends[] = {BYTES_EMPTY, BYTES_LIT("/b"), BYTES_LIT("\0")};
    uint8_t choice = fuzz_take_byte(&input);
    CLEANUP(entries_fini) struct entries all = {
        .range = {key_data(BYTES_LIT("/a/k")), key_data(ends[choice % ARRAY_LEN(ends)])},
        .is_v2 = choice % 2 != 0,
        .keeps_json = true,
        .since.revision = 3,
        .until.revision = 7};

    while (input.len > 0)
        entries_take_line(&all, fuzz_take_until(&input, "\n"));
    entries_sort(&all);
}

/* What an edit has made must be a file that can be edited again. */
static void read_yaml(struct bytes input)
{
    static const char *const keys[] = {"name", "cluster.members", "cluster", "new.key"};
    static const char *const values[] = {"x", NULL, "\n  a: b"};
    uint8_t choice = fuzz_take_byte(&input);
    CLEANUP(freep) char *text = fuzz_text(input);
    CLEANUP(freep) char *why = NULL;
    int r;

    free(yaml_quote(text));
    r = yaml_splice(&text, keys[choice % ARRAY_LEN(keys)], values[choice % ARRAY_LEN(values)],
                    &why);
    assert((r == 0) == (why == NULL));
    if (r == 0 && yaml_splice(&text, "absent", NULL, &why) != 0)
        PANIC("the edit has broken the file: %s\n%s", why, text);
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {[EXPORT] = read_export,
                                       [EXPORTED_KEY] = read_exported_key,
                                       [AUDIT_LOG] = read_audit_log,
                                       [YAML] = read_yaml,
                                       [V2_SNAPSHOT] = read_v2_snapshot};

    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

/* ---- seeds ---- */

static void add_exports(struct fuzz_corpus *c)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT;

    put_export(&file, &(struct key_value){
                          .key = BYTES_LIT("k\""), .value = BYTES_LIT("\xff"), .lease = 1});
    fuzz_add_kind(c, EXPORT, buf_bytes(&file));
    fuzz_add_kind(
        c, EXPORT,
        BYTES_LIT("\xef\xbb\xbf{\"header\":{},\"kvs\":[{\"key\":\"YQ==\",\"value\":\"Yg==\","
                  "\"lease\":7}],\"more\":true,\"count\":2}"));
    fuzz_add_kind(c, EXPORTED_KEY, BYTES_LIT("k\"\\\xe2\x82\xac"));
}

static void add_audit_logs(struct fuzz_corpus *c)
{
    static const char *const lines[] = {
        "\"write\",\"result\":\"ok\",\"revision\":5,\"keys\":[{\"op\":\"put\",\"key\":\"/a/\\\\x6b\","
        "\"lease\":\"7\"}]",
        "\"write\",\"result\":\"unknown\",\"keys\":[{\"op\":\"delete\",\"key\":\"/a\",\"key_bytes\":9,"
        "\"range_end\":\"/c\"}],\"keys_omitted\":2,\"omitted_from\":\"/\",\"omitted_to\":\"0\"",
        "\"expiry\",\"result\":\"ok\",\"revision\":9223372036854775807,\"lease\":\"7\",\"deleted\":1",
        "\"write\",\"result\":\"ok\",\"revision\":4,\"protocol\":\"v2\",\"keys\":[{\"op\":\"delete\","
        "\"key\":\"/a/\",\"recursive\":true}]",
        "\"dropped\",\"lines\":3",
    };

    for (uint8_t first = 0; first < ARRAY_LEN(lines); first++) {
        CLEANUP(buf_fini) struct buf log = BUF_INIT;

        buf_append_u8(&log, first);
        for (size_t i = first; i < first + 3U; i++)
            buf_appendf(&log,
                        "{\"time\":\"2026-01-02T03:04:05.000006Z\",\"server\":\"a\",\"kind\":%s}\n",
                        lines[i % ARRAY_LEN(lines)]);
        fuzz_add_kind(c, AUDIT_LOG, buf_bytes(&log));
    }
}

static void seed(struct fuzz_corpus *c)
{
    add_exports(c);
    add_audit_logs(c);
    fuzz_add_kind(
        c, V2_SNAPSHOT,
        BYTES_LIT("2262-04-11T23:47:16.9+01:00\n{\"Root\":{\"Children\":{\"a\":{\"Value\":\"\"},"
                  "\"_h\":{\"Children\":{\"b\":{\"Value\":\"c\"}}}}}}"));
    fuzz_add_kind(c, YAML, BYTES_LIT("\11a: &a\n  members: b\n  members: b\ncluster: *a\n"));
    fuzz_add_kind(
        c, YAML,
        BYTES_LIT("\0# \xc3\xa4\nname: 'a' # b\ncluster:\n  members:\n    a: b\n  x: |\n    y\n"));
    fuzz_add_kind(c, YAML,
                  BYTES_LIT("\1---\r\ncluster: {members: [a], x: &n y}\r\nname: *n\r\n...\r\n"));
    fuzz_add_kind(c, YAML, BYTES_LIT("\3{\"name\": \"a\", \"cluster\": {}}"));
}

const struct fuzz_target fuzz_documents = {
    .name = "documents", .runs = 4000, .long_runs = 40000, .seed = seed, .run = run};
