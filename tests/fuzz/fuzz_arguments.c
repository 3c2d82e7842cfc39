/* What users type: command lines, the lines of a txn, join tokens, moments, keys, S3 locations and values. */
#include <assert.h>
#include <stdlib.h>

#include "admin/cli/duration.h"
#include "archive/store/s3_target.h"
#include "ctl/cmd.h"
#include "ctl/ctl.h"
#include "ctl/v2/v2.h"
#include "lib/cli/ctl_text.h"
#include "lib/cli/moment.h"
#include "lib/conf/conf.h"
#include "lib/conf/size.h"
#include "lib/http/http_endpoint.h"
#include "lib/trust/token.h"
#include "lib/util/net/network.h"
#include "lib/util/text/text_file.h"
#include "raftd/members/boot_cluster.h"
#include "tests/fuzz/fuzz_exit.h"

enum part { COMMAND, TXN, TOKEN, MOMENT, LOCATION, NUMBER, ADDRESS, V2_COMMAND, TEXT_FILE };

/* The command is never run. */
static void read_command(struct bytes input)
{
    CLEANUP(freep) char *line = fuzz_text(input);
    CLEANUP(freep) char *why = NULL;
    struct ctl_args args = {0};
    char **words = NULL;
    size_t count = 0;

    if (ctl_split_words(line, &words, &count) == 0) {
        enum ctl_parse r = ctl_args_parse(&ctl_root, ctl_global_flags, (const char *const *)words,
                                          count, &args, &why);

        assert((r == CTL_PARSE_OK) == (why == NULL));
        ctl_args_fini(&args);
    }
    ctl_words_free(words, count);
}

static void parse_v2_command(struct bytes input)
{
    char **words = xcalloc(input.len + 1, sizeof(*words));
    struct ctl_args args;
    int count = 0;

    while (input.len > 0)
        words[count++] = fuzz_text(fuzz_take_until(&input, " "));
    v2_args_parse(&v2_help, count, words, &args);
    for (size_t i = 0; i < args.argc; i++)
        fuzz_touch(bytes_str(args.argv[i]));
}

static void read_v2_command(struct bytes input)
{
    fuzz_survives_quietly(parse_v2_command, input);
}

static void parse_txn_line(struct bytes input)
{
    CLEANUP(freep) char *line = fuzz_text(input);
    CLEANUP(freep) char *why = NULL;
    Etcdserverpb__Compare compare;
    Etcdserverpb__RequestOp op;

    if (cmd_txn_parse_compare(line, &compare, &why) == 0)
        assert(protobuf_c_message_check(&compare.base));
    free(TAKE(why));
    if (cmd_txn_parse_op(line, &op, &why) == 0)
        assert(protobuf_c_message_check(&op.base));
}

static void read_txn(struct bytes input)
{
    fuzz_survives(parse_txn_line, input);
}

static char *normalize_token(const char *text)
{
    struct trust_token token;
    struct trust_error e;

    return trust_token_parse(text, &token, &e) == 0 ? trust_token_format(&token) : NULL;
}

static void read_token(struct bytes input)
{
    CLEANUP(freep) char *text = fuzz_text(input);
    CLEANUP(freep) char *once = normalize_token(text);
    CLEANUP(freep) char *twice = once != NULL ? normalize_token(once) : NULL;

    assert(once == NULL || (twice != NULL && strcmp(once, twice) == 0));
}

static void read_moment(struct bytes input)
{
    const int64_t now_ms = 1800000000000;
    CLEANUP(freep) char *text = fuzz_text(input);
    CLEANUP(freep) char *why = NULL;
    struct moment m, again;
    int r = moment_parse(text, now_ms, &m, &why);

    assert((r == 0) == (why == NULL));
    if (r != 0 || m.revision != 0)
        return;
    r = moment_parse(moment_format(m.time_ms).text, now_ms, &again, &why);
    assert(r == 0 && again.time_ms == m.time_ms && m.time_ms <= now_ms);
}

static void read_text_file(struct bytes input)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    buf_append_bytes(&text, input);
    if (text_file_decode(&text) == 0)
        assert(text.len <= input.len && strlen((char *)text.data) == text.len);
}

/* Nothing that is accepted may add a line to a request. */
static void read_location(struct bytes input)
{
    CLEANUP(freep) char *bucket = fuzz_text(fuzz_take_until(&input, "|"));
    CLEANUP(freep) char *endpoint = fuzz_text(fuzz_take_until(&input, "|"));
    CLEANUP(freep) char *region = fuzz_text(fuzz_take_until(&input, "|"));
    CLEANUP(freep) char *style = fuzz_text(input);
    CLEANUP(freep) char *location = xasprintf("s3://%s", bucket);
    CLEANUP(freep) char *path = NULL;
    const struct store_options options = {.endpoint = endpoint,
                                          .region = region,
                                          .addressing = style,
                                          .access_key_id = "a",
                                          .secret_access_key = "s"};
    CLEANUP(s3_target_fini) struct s3_target t = {0};
    struct io_error e;

    if (s3_target_init(&t, location, &options, &e) != 0)
        return;
    path = s3_target_path(&t, t.prefix);
    assert(strpbrk(path, " \r\n") == NULL && strpbrk(t.host, " \r\n") == NULL);
}

static void read_number(struct bytes input)
{
    CLEANUP(freep) char *text = fuzz_text(input);
    CLEANUP(freep) char *why = NULL;
    int64_t number;

    size_parse(text, &number);
    admin_parse_seconds(text, &number);
    conf_parse_retention(text, false, &number);
    ctl_parse_int(text, 0, &number, &why);
    free(TAKE(why));
    if (ctl_parse_duration(text, &number, &why) == 0)
        free(ctl_text_duration(number));
}

/* No name is resolved. */
static void read_address(struct bytes input)
{
    CLEANUP(http_endpoint_fini) struct http_endpoint endpoint = {0};
    CLEANUP(freep) char *text = fuzz_text(input);
    CLEANUP(freep) char *why = NULL;
    struct boot_cluster cluster;
    struct network network;

    network_parse(input, &network);
    http_endpoint_parse(&endpoint, text, &why);
    free(TAKE(why));
    if (boot_cluster_parse(text, &cluster, &why) == 0)
        boot_cluster_fini(&cluster);
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {[COMMAND] = read_command,    [TXN] = read_txn,
                                       [TOKEN] = read_token,        [MOMENT] = read_moment,
                                       [LOCATION] = read_location,  [NUMBER] = read_number,
                                       [ADDRESS] = read_address,    [V2_COMMAND] = read_v2_command,
                                       [TEXT_FILE] = read_text_file};

    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

static void seed(struct fuzz_corpus *c)
{
    static const struct {
        enum part part;
        const char *text;
    } seeds[] = {
        {COMMAND, "--endpoints=a:1,b:2 get -wjson --limit 0x1_0 --prefix=true -- \"k\\n\" 'z'"},
        {COMMAND, "mem add a --peer-urls http://a:1 --dial-timeout=1m2.5s -h"},
        {V2_COMMAND, "ctl -o json --timeout=1s set k --ttl 5 -- -v"},
        {V2_COMMAND, "ctl exec-watch -r k --after-index=3 -- sh -c x"},
        {V2_COMMAND, "ctl role grant r --path /a -rw"},
        {V2_COMMAND, "ctl member help add"},
        {TXN, "mod(\"k\\x41\\u20ac\\101\") > \"5\""},
        {TXN, "value(`k`) != \"v\""},
        {TXN, "lease(\"k\") = \"1f\""},
        {TXN, "put k \"v\" --lease=1f"},
        {TXN, "get k --prefix --order=DESCEND --sort-by=KEY"},
        {TXN, "del a b --prev-kv"},
        {MOMENT, "4711"},
        {MOMENT, "03:55:07 UTC"},
        {MOMENT, "2026-10-25 02:30 Europe/Berlin"},
        {MOMENT, "2026-03-02T13:55:07.123+01:00"},
        {MOMENT, "2d1h30m ago"},
        {MOMENT, "Mon Mar  2 01:55:07 PM UTC 2026"},
        {MOMENT, "Mon 2026-03-02 13:55:07 UTC; 1 week 2 days ago"},
        {MOMENT, "@1772459707.5"},
        {TEXT_FILE, "\ufeff# caf\u00e9\r\na\r\n"},
        {LOCATION, "bucket/a/b|http://[::1]:9000/p/|r|path"},
        {LOCATION, "bucket||cn-north-1|"},
        {NUMBER, "1.5GiB"},
        {NUMBER, "2562047h47m16.8s"},
        {NUMBER, "-9223372036854775808"},
        {NUMBER, "30d"},
        {ADDRESS, "a=http://a:1,b=https://[::1]:2"},
        {ADDRESS, "unixs://a:1"},
        {ADDRESS, "10.0.0.0/24"},
    };
    CLEANUP(freep) char *token =
        xasprintf("conclave1_member_10.0.0.1,a.test_2381_%0*d_%0*d_%0*d\n", PKI_ID_BYTES - 1, 1,
                  TRUST_TOKEN_ID_DIGITS, 2, TRUST_TOKEN_SECRET_DIGITS, 3);

    for (size_t i = 0; i < ARRAY_LEN(seeds); i++)
        fuzz_add_kind(c, seeds[i].part, bytes_str(seeds[i].text));
    fuzz_add_kind(c, TOKEN, bytes_str(token));
}

const struct fuzz_target fuzz_arguments = {
    .name = "arguments", .runs = 10000, .long_runs = 100000, .seed = seed, .run = run};
