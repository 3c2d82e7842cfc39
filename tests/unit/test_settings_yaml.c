/*
 * The configuration file: what it may say, where a mistake is found, and who wins over it.
 */
#include <criterion/criterion.h>

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "lib/settings/settings.h"

static int read_text(struct setting_layer *layer, const char *text, struct settings_error *e)
{
    setting_layer_init(layer);
    *e = (struct settings_error){0};
    return settings_read_yaml(layer, "f.yml", text, strlen(text), e);
}

Test(settings_yaml, values)
{
    static const struct {
        const char *text;
        const char *name, *value; /* NULL: stays at its default */
    } rows[] = {
        {"", "name", NULL},
        {"# only a remark\n", "name", NULL},
        {"---\n", "name", NULL},
        {"name: m1\n", "name", "m1"},
        {"NAME: m1\n", "name", "m1"},
        {"Data-Dir: /x\n", "data-dir", "/x"},
        {"name: 'a b'\n", "name", "a b"},
        {"name: 12\n", "name", "12"},
        {"data-dir:\n", "data-dir", NULL},
        {"data-dir: ~\n", "data-dir", NULL},
        {"data-dir: null\n", "data-dir", NULL},
        {"data-dir: ''\n", "data-dir", ""},
        {"snapshot-count: 5\n", "snapshot-count", "5"},
        {"quota-backend-bytes: -1\n", "quota-backend-bytes", "-1"},
        {"pre-vote: false\n", "pre-vote", "false"},
        {"pre-vote: no\n", "pre-vote", "false"},
        {"snapshot-count: \"5\"\n", "snapshot-count", "5"},
        {"snapshot-count: '0x10'\n", "snapshot-count", "16"},
        {"snapshot-count: 1e3\n", "snapshot-count", "1000"},
        {"snapshot-count: 5.0\n", "snapshot-count", "5"},
        {"snapshot-count: ''\n", "snapshot-count", NULL},
        {"quota-backend-bytes: '-1'\n", "quota-backend-bytes", "-1"},
        {"pre-vote: \"true\"\n", "pre-vote", "true"},
        {"pre-vote: 'No'\n", "pre-vote", "false"},
        {"grpc-keepalive-min-time: '5000000000'\n", "grpc-keepalive-min-time", "5000000000ns"},
        {"grpc-keepalive-min-time: -5\n", "grpc-keepalive-min-time", "0ns"},
        {"name: 'a\xc2\xa0z'\n", "name", "a\xc2\xa0z"},
        {"# \xc2\xa0\nname: m1\n", "name", "m1"},
        {"\xef\xbb\xbfname: m1\r\ndata-dir: /x\r\n", "data-dir", "/x"},
        {"proxy: off\n", "proxy", "off"},
        {"proxy: 'off'\n", "proxy", "off"},
        {"grpc-keepalive-min-time: 5000000000\n", "grpc-keepalive-min-time", "5000000000ns"},
        {"grpc-keepalive-min-time: 5s\n", "grpc-keepalive-min-time", "5000000000ns"},
        {"grpc-keepalive-min-time: \"1m\"\n", "grpc-keepalive-min-time", "60000000000ns"},
        {"grpc-keepalive-min-time: 0\n", "grpc-keepalive-min-time", "0ns"},
        {"auto-compaction-retention: \"1\"\n", "auto-compaction-retention", "1"},
        {"auto-compaction-retention: 1\n", "auto-compaction-retention", "1"},
        {"listen-client-urls: http://127.0.0.1:2,http://127.0.0.1:1\n", "listen-client-urls",
         "http://127.0.0.1:1,http://127.0.0.1:2"},
        {"listen-client-urls: [http://127.0.0.1:2, http://127.0.0.1:1]\n", "listen-client-urls",
         "http://127.0.0.1:1,http://127.0.0.1:2"},
        {"log-outputs: [stderr, /var/log/x]\n", "log-outputs", "stderr,/var/log/x"},
        {"log-outputs: stderr\n", "log-outputs", "stderr"},
        {"client-transport-security:\n  cert-file: a\n", "cert-file", "a"},
        {"client-transport-security:\n", "cert-file", NULL},
        {"client-transport-security:\n  cert-file: \n", "cert-file", NULL},
        {"Peer-Transport-Security: {Auto-TLS: false}\n", "peer-auto-tls", "false"},
        {"socket-options: {reuse-port: true}\n", "socket-reuse-port", "true"},
        {"discovery-config: {token: t, client: {secure: {cacert: c}, auth: {token: x}}}\n",
         "discovery-cacert", "c"},
        {"cert-file: a\n", "cert-file", "a"},
        {"name: &n m1\ndata-dir: *n\n", "data-dir", "m1"},
        {"{name: m1, \"data-dir\": /x}", "data-dir", "/x"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct setting_layer layer;
        struct settings_error e;
        const char *value;

        cr_assert_eq(read_text(&layer, rows[i].text, &e), 0, "%s: %s", rows[i].text, e.text);
        value = layer.values[settings_find(rows[i].name)].text;
        if (rows[i].value == NULL)
            cr_assert_null(value, "%s", rows[i].text);
        else
            cr_assert(value != NULL && strcmp(value, rows[i].value) == 0, "%s: %s", rows[i].text,
                      value);
        setting_layer_fini(&layer);
    }
}

Test(settings_yaml, mistakes_have_a_place)
{
    static const struct {
        const char *text;
        const char *error;
    } rows[] = {
        {"nmae: m1\n", "f.yml:1:1: unknown key \"nmae\"; did you mean \"name\"?"},
        {"name: a\n\nfoo: b\n", "f.yml:3:1: unknown key \"foo\""},
        {"client-transport-security:\n  cert: a\n",
         "f.yml:2:3: unknown key \"client-transport-security.cert\""},
        {"config-file: x\n", "f.yml:1:1: unknown key \"config-file\""},
        {"version: true\n", "f.yml:1:1: unknown key \"version\""},
        {"client-transport-security.cert-file: x\n",
         "f.yml:1:1: unknown key \"client-transport-security.cert-file\": write \"cert-file\" in a line below \"client-transport-security:\", indented"},
        {"name: a\nname: b\n", "f.yml:2:1: name: given twice, first in line 1"},
        {"name: a\nNAME: b\n", "f.yml:2:1: NAME: given twice, first in line 1"},
        {"cert-file: a\nclient-transport-security:\n  cert-file: b\n",
         "f.yml:3:3: client-transport-security.cert-file: given twice, first in line 1"},
        {"client-transport-security:\nclient-transport-security:\n",
         "f.yml:2:1: client-transport-security: given twice, first in line 1"},
        {"snapshot-count: -5\n",
         "f.yml:1:17: snapshot-count: expected a number of 0 or more, found the text \"-5\""},
        {"snapshot-count: many\n",
         "f.yml:1:17: snapshot-count: expected a number of 0 or more, found the text \"many\""},
        {"snapshot-count: [1]\n",
         "f.yml:1:17: snapshot-count: expected a number of 0 or more, found a list"},
        {"max-concurrent-streams: 4294967296\n",
         "f.yml:1:25: max-concurrent-streams: invalid value \"4294967296\": value out of range"},
        {"pre-vote: 1\n", "f.yml:1:11: pre-vote: expected true or false, found the number \"1\""},
        {"name: [a]\n", "f.yml:1:7: name: expected a text, found a list"},
        {"name:\n  x: y\n", "f.yml:2:3: name: expected a text, found a block"},
        {"log-outputs: [[a]]\n",
         "f.yml:1:15: log-outputs: expected a text in the list, found a list"},
        {"client-transport-security: x\n",
         "f.yml:1:28: client-transport-security: expected a block of settings, found the text "
         "\"x\""},
        {"grpc-keepalive-min-time: soon\n",
         "f.yml:1:26: grpc-keepalive-min-time: expected a duration (nanoseconds, or text such as "
         "500ms or 1h30m), found the text \"soon\""},
        {"grpc-keepalive-min-time: 18446744073709551615\n",
         "f.yml:1:26: grpc-keepalive-min-time: expected a duration (nanoseconds, or text such as "
         "500ms or 1h30m), found the number \"18446744073709551615\""},
        {"initial-cluster-state: foo\n",
         "f.yml:1:24: initial-cluster-state: unexpected clusterState \"foo\""},
        {"listen-client-urls: http://a\n",
         "f.yml:1:21: listen-client-urls: invalid value \"http://a\": URL address does not have "
         "the form \"host:port\": http://a"},
        {"just text\n", "f.yml:1:1: expected lines \"key: value\", found \"just text\""},
        {"ETCD_NAME=m1\nETCD_DATA_DIR=/x\n",
         "f.yml:1:1: expected lines \"key: value\", found \"ETCD_NAME=m1 ETCD_DA\""},
        /* where the fault is, not where the parser gives up */
        {"name: m1\n  data-dir: x\n",
         "f.yml:2:3: \"data-dir\" stands further right than the line above: remove the blanks "
         "before it"},
        {"name: m1\nwal-dir: \"/x\ndata-dir: /y\n",
         "f.yml:2:10: the quotation mark that begins here has no end"},
        {"log-outputs: [stderr\nname: m1\n",
         "f.yml:1:14: the list that begins here has no end, or a comma is missing in it"},
        {"name: 'a\xc2\xa0z'\nwal-dir: @m1\n",
         "f.yml:2:10: a value cannot begin with this character: put it in quotes"},
        {"name: @m1\n", "f.yml:1:7: a value cannot begin with this character: put it in quotes"},
        {"initial-cluster: a=http://x:1,\nb=http://y:1\n",
         "f.yml:2:1: expected \"key: value\"; a value that goes on in the next line is indented "
         "there"},
        {"- a\n- b\n", "f.yml:1:1: expected lines \"key: value\", found a list"},
        {"[a]: b\n", "f.yml:1:1: expected the name of a setting, found a list"},
        {"name: a\n---\nname: b\n", "f.yml:2:1: more than one document"},
        {"name: |\n  a\n  b\n",
         "f.yml:1:7: name: invalid value \"a\nb\n\": value must be one line"},
        /* what people do not see */
        {"data-dir: /x\nname:\xc2\xa0m1\nwal-dir: /y\n",
         "f.yml:2:6: there is a no-break space (U+00A0), which is neither a blank nor a quotation "
         "mark to YAML: type an ordinary one"},
        {"name: m1\xc2\xa0\n",
         "f.yml:1:7: \"m1\xc2\xa0\" contains a no-break space (U+00A0): type an ordinary blank or "
         "quotation mark, or put all of it in quotes if that is meant"},
        {"name: \xe2\x80\x9cm1\xe2\x80\x9d\n",
         "f.yml:1:7: \"\xe2\x80\x9cm1\xe2\x80\x9d\" contains a typographic quotation mark "
         "(U+201C): type an ordinary blank or quotation mark, or put all of it in quotes if that is "
         "meant"},
        {"name: m1\ndata-dir: /caf\xe9\n",
         "f.yml:2:1: the text is in UTF-16 or another encoding; save the file as UTF-8"},
        {"name:m1\ndata-dir: /x\n", "f.yml:1:6: there is no blank between \"name:\" and its value"},
        {"client-transport-security:\n\tcert-file: x\n",
         "f.yml:2:1: the line is indented by a tab: YAML wants blanks"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct setting_layer layer;
        struct settings_error e;

        cr_assert_eq(read_text(&layer, rows[i].text, &e), -EINVAL, "%s", rows[i].text);
        cr_assert_str_eq(e.text, rows[i].error);
        cr_assert_eq(e.exit_status, 1);
        cr_assert(e.located);
        settings_error_fini(&e);
        setting_layer_fini(&layer);
    }
}

/* Each would take a parser gigabytes, or minutes: a list of aliases to one long text, many anchors,
 * lists in lists, long lists. */
Test(settings_yaml, small_files_cost_little)
{
    static const struct {
        const char *start, *repeated, *error;
        size_t count;
    } rows[] = {
        {"log-outputs: [", "*a, ", "more than 100 anchors and aliases", 25000},
        {"log-outputs: [", "&a x, ", "more than 100 anchors and aliases", 170000},
        {"log-outputs: ", "[", "blocks or lists in one another, more than 16 deep", 900000},
        {"log-outputs: ", "{a: ", "blocks or lists in one another, more than 16 deep", 200000},
        {"log-outputs: [", "x, ", "more than 20000 keys and values", 300000},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(buf_fini) struct buf file = BUF_INIT;
        struct setting_layer layer;
        struct settings_error e = {0};

        buf_appendf(&file, "name: &a '");
        for (size_t k = 0; k < 60000; k++)
            buf_append_u8(&file, 'a');
        buf_appendf(&file, "'\n%s", rows[i].start);
        for (size_t k = 0; k < rows[i].count; k++)
            buf_append(&file, rows[i].repeated, strlen(rows[i].repeated));
        setting_layer_init(&layer);
        cr_assert_eq(settings_read_yaml(&layer, "f.yml", file.data, file.len, &e), -EINVAL);
        cr_assert_not_null(strstr(e.text, rows[i].error), "row %zu: %s", i, e.text);
        settings_error_fini(&e);
        setting_layer_fini(&layer);
    }
}

/* Fewer aliases than are refused, to a text that is long enough. */
Test(settings_yaml, a_list_is_as_long_as_a_value_may_be)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT;
    struct setting_layer layer;
    struct settings_error e = {0};

    buf_appendf(&file, "name: &a ");
    for (size_t k = 0; k < 60000; k++)
        buf_append_u8(&file, 'a');
    buf_appendf(&file, "\nlog-outputs: [*a, *a, *a, *a]\n");
    setting_layer_init(&layer);
    cr_assert_eq(settings_read_yaml(&layer, "f.yml", file.data, file.len, &e), -EINVAL);
    cr_assert_str_eq(e.text, "f.yml:2:14: log-outputs: the list is longer than 65536 bytes");
    settings_error_fini(&e);
    setting_layer_fini(&layer);
}

Test(settings_yaml, what_is_not_yaml_has_a_place)
{
    static const char *const rows[] = {
        /* clang-format off */
        "name: [a\n", "name: \"a\n", "\tname: a\n", "a: b: c\n", "name: *nobody\n",
        "name: \xff\xfe\n", "%YAML 9.9\n---\nname: a\n", "name: {a\n", "&\n", "? \n- :\n  -",
        "\x01",
        /* clang-format on */
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct setting_layer layer;
        struct settings_error e;

        cr_assert_eq(read_text(&layer, rows[i], &e), -EINVAL, "row %zu", i);
        cr_assert_eq(strncmp(e.text, "f.yml:", 6), 0, "%s", e.text);
        cr_assert(e.text[6] >= '1' && e.text[6] <= '9', "%s", e.text);
        settings_error_fini(&e);
        setting_layer_fini(&layer);
    }
}

/* Any damage to a good file gives settings or an error, never anything else. */
Test(settings_yaml, random_damage)
{
    static const char good[] =
        "name: m1\ndata-dir: /x\nclient-transport-security:\n  cert-file: a\n"
        "log-outputs: [stderr, x]\ngrpc-keepalive-timeout: 5s\n";
    struct prng p;

    prng_init(&p, 11);
    for (int round = 0; round < 20000; round++) {
        char text[sizeof(good)];
        size_t len = sizeof(good) - 1;
        struct setting_layer layer;
        struct settings_error e = {0};
        int r;

        memcpy(text, good, sizeof(good));
        for (uint64_t n = prng_below(&p, 4) + 1; n > 0; n--)
            text[prng_below(&p, len)] = "\n\t {}[]:-&*!|>'\"%@`#,?~x0\xc3\x00"[prng_below(&p, 28)];
        setting_layer_init(&layer);
        r = settings_read_yaml(&layer, "f.yml", text, prng_below(&p, len + 1), &e);
        cr_assert(r == 0 || (r == -EINVAL && e.text != NULL));
        settings_error_fini(&e);
        setting_layer_fini(&layer);
    }
}

/* ---- with a file on disk: precedence ---- */

static int load_file(struct settings *s, const char *text, const char *flag, const char *variable,
                     struct settings_error *e, char **ret_notices)
{
    char path[] = "/tmp/test_settings_yaml.XXXXXX";
    CLEANUP(closep) int fd = mkstemp(path);
    CLEANUP(freep) char *config = xasprintf("--config-file=%s", path);
    char *argv[] = {(char *)(uintptr_t) "conclave", config, (char *)(uintptr_t)flag, NULL};
    char *env[] = {(char *)(uintptr_t)variable, NULL};
    enum settings_action action;
    struct buf notices = BUF_INIT;
    int r;

    cr_assert(fd >= 0);
    cr_assert_eq(write(fd, text, strlen(text)), (ssize_t)strlen(text));
    *e = (struct settings_error){0};
    r = settings_load(s, flag != NULL ? 3 : 2, argv, env, &action, e);
    unlink(path);
    for (size_t i = 1; i < s->notice_count; i++) { /* the first says that the file is loaded */
        char *at = strstr(s->notices[i].text, path);

        if (at != NULL) /* the name differs from run to run */
            buf_appendf(&notices, "%.*sFILE%s\n", (int)(at - s->notices[i].text),
                        s->notices[i].text, at + strlen(path));
        else
            buf_appendf(&notices, "%s\n", s->notices[i].text);
    }
    buf_append_u8(&notices, '\0');
    *ret_notices = (char *)notices.data;
    return r;
}

/* With defaults a new member would start, somewhere else than the one that was meant. */
Test(settings_yaml, an_empty_file_starts_nothing)
{
    static const char *const rows[] = {"", "\n", " \r\n\t\n"};

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(freep) char *notices = NULL;
        struct settings_error e;
        struct settings s;

        cr_assert_eq(load_file(&s, rows[i], NULL, NULL, &e, &notices), -EINVAL, "row %zu", i);
        cr_assert_not_null(strstr(e.text, "the file is empty"), "%s", e.text);
        settings_error_fini(&e);
        settings_fini(&s);
    }
}

Test(settings_yaml, precedence)
{
    static const struct {
        const char *text, *flag, *variable;
        const char *value; /* of name */
        const char *notices;
    } rows[] = {
        {"name: f\n", NULL, NULL, "f", ""},
        {"name: f\n", "--name=g", NULL, "g", "--name=g overrides name in FILE:1\n"},
        {"name: f\n", "--name=f", NULL, "f", ""},
        {"name:\n", "--name=g", NULL, "g", ""},
        {"name: f\n", NULL, "ETCD_NAME=e", "f",
         "ignored because a configuration file is used, as in etcd: ETCD_NAME\n"},
        {"data-dir: /x\n", NULL, "ETCD_NAME=e", "default",
         "ignored because a configuration file is used, as in etcd: ETCD_NAME\n"},
        {"name: f\n", "--name=g", "ETCD_NAME=e", "g",
         "ignored because a configuration file is used, as in etcd: ETCD_NAME\n"
         "--name=g overrides name in FILE:1\n"},
        {"name: f\n", NULL, "CONCLAVE_NAME=c", "c",
         "CONCLAVE_NAME=c overrides name in FILE:1\n"
         "recognized and used environment variable CONCLAVE_NAME=c\n"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct settings s;
        struct settings_error e;
        CLEANUP(freep) char *notices = NULL;

        cr_assert_eq(load_file(&s, rows[i].text, rows[i].flag, rows[i].variable, &e, &notices), 0,
                     "row %zu: %s", i, e.text);
        cr_assert_str_eq(settings_text(&s, "name"), rows[i].value, "row %zu", i);
        cr_assert_str_eq(notices, rows[i].notices, "row %zu", i);
        settings_fini(&s);
    }
}

Test(settings_yaml, rules_name_the_line)
{
    static const struct {
        const char *text, *error; /* after the path */
    } rows[] = {
        {"name: a\nelection-timeout: 400\n",
         ":2:1: election-timeout: --election-timeout[400ms] should be at least as 5 times as "
         "--heartbeat-interval[100ms]"},
        {"log-level: loud\n", ":1:1: log-level: unrecognized level: \"loud\""},
        {"\n\nlisten-client-urls: http://h:1\n",
         ":3:1: listen-client-urls: expected IP in URL for binding (http://h:1)"},
        {"auto-compaction-mode: ''\n",
         ":1:1: auto-compaction-mode: undefined auto-compaction-mode"},
        {"peer-transport-security:\n  cert-file: x\n",
         ":2:3: peer-cert-file: KeyFile and CertFile must both be present[key: , cert: x]"},
        {"addr: x\n", ":1:1: addr: not available in this version"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct settings s;
        struct settings_error e;
        CLEANUP(freep) char *notices = NULL;

        cr_assert_eq(load_file(&s, rows[i].text, NULL, NULL, &e, &notices), -EINVAL, "row %zu", i);
        cr_assert(e.located);
        cr_assert_not_null(strstr(e.text, rows[i].error), "row %zu: %s", i, e.text);
        settings_error_fini(&e);
        settings_fini(&s);
    }
}

/* The keys of the sample etcd ships, with values as in there. */
/* clang-format off */
static const char sample_of_etcd[] =
    "# remarks\n"
    "name: 'default'\n"
    "data-dir:\n"
    "wal-dir:\n"
    "snapshot-count: 10000\n"
    "heartbeat-interval: 100\n"
    "election-timeout: 1000\n"
    "quota-backend-bytes: 0\n"
    "listen-peer-urls: http://localhost:2380\n"
    "listen-client-urls: http://localhost:2379\n"
    "max-snapshots: 5\n"
    "max-wals: 5\n"
    "cors:\n"
    "initial-advertise-peer-urls: http://localhost:2380\n"
    "advertise-client-urls: http://localhost:2379\n"
    "discovery:\n"
    "discovery-fallback: 'proxy'\n"
    "discovery-proxy:\n"
    "discovery-srv:\n"
    "initial-cluster:\n"
    "initial-cluster-token: 'etcd-cluster'\n"
    "initial-cluster-state: 'new'\n"
    "strict-reconfig-check: false\n"
    "enable-v2: true\n"
    "enable-pprof: true\n"
    "proxy: 'off'\n"
    "proxy-failure-wait: 5000\n"
    "proxy-refresh-interval: 30000\n"
    "proxy-dial-timeout: 1000\n"
    "proxy-write-timeout: 5000\n"
    "proxy-read-timeout: 0\n"
    "client-transport-security:\n"
    "  cert-file:\n"
    "  key-file:\n"
    "  client-cert-auth: false\n"
    "  trusted-ca-file:\n"
    "  auto-tls: false\n"
    "peer-transport-security:\n"
    "  cert-file:\n"
    "  key-file:\n"
    "  client-cert-auth: false\n"
    "  trusted-ca-file:\n"
    "  auto-tls: false\n"
    "self-signed-cert-validity: 1\n"
    "log-level: debug\n"
    "logger: zap\n"
    "log-outputs: [stderr]\n"
    "force-new-cluster: false\n"
    "auto-compaction-mode: periodic\n"
    "auto-compaction-retention: \"1\"\n"
    "cipher-suites: [\n"
    "]\n"
    "tls-min-version: 'TLS1.2'\n"
    "tls-max-version: 'TLS1.3'\n"
    "debug: false\n";
/* clang-format on */

Test(settings_yaml, the_sample_of_etcd_loads)
{
    struct settings s;
    struct settings_error e;
    CLEANUP(freep) char *notices = NULL;

    cr_assert_eq(load_file(&s, sample_of_etcd, NULL, NULL, &e, &notices), 0, "%s", e.text);
    cr_assert_eq(settings_check_birth(&s, &e), 0, "%s", e.text);
    cr_assert_str_eq(settings_log_format(&s), "json");
    cr_assert(!settings_bool(&s, "strict-reconfig-check"));
    cr_assert_str_eq(settings_text(&s, "initial-cluster"), "default=http://localhost:2380");
    settings_fini(&s);
}

/* Our own samples in conf/. */
Test(settings_yaml, our_samples_load)
{
    static const char *const names[] = {"conclave.conf.yml", "cluster/node1.yml",
                                        "cluster/node2.yml", "cluster/node3.yml"};
    const char *srcdir = SRCDIR;

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        CLEANUP(freep) char *config = xasprintf("--config-file=%s/conf/%s", srcdir, names[i]);
        char *argv[] = {(char *)(uintptr_t) "conclave", config, NULL};
        char *env[] = {NULL};
        enum settings_action action;
        struct settings s;
        struct settings_error e = {0};

        cr_assert_eq(settings_load(&s, 2, argv, env, &action, &e), 0, "%s", e.text);
        cr_assert_eq(settings_check_birth(&s, &e), 0, "%s: %s", names[i], e.text);
        for (size_t k = 0; k < s.notice_count; k++)
            cr_assert(!s.notices[k].warning, "%s: %s", names[i], s.notices[k].text);
        settings_fini(&s);
    }
}

/* Loads a file as a start does. Returns the warnings, or the error. */
static char *load_text(struct settings *s, const char *text)
{
    char path[] = "/tmp/test-settings-XXXXXX", program[] = "conclave", flag[] = "--config-file";
    CLEANUP(settings_error_fini) struct settings_error e = {0};
    CLEANUP(closep) int fd = mkstemp(path);
    enum settings_action action = SETTINGS_START;
    struct buf said = BUF_INIT;

    cr_assert_eq(write(fd, text, strlen(text)), (ssize_t)strlen(text));
    if (settings_load(s, 3, (char *[]){program, flag, path, NULL}, (char *[]){NULL}, &action, &e) <
        0)
        buf_appendf(&said, "error: %s", e.text);
    unlink(path);
    for (size_t i = 0; i < s->notice_count; i++)
        if (s->notices[i].warning)
            buf_appendf(&said, "%s\n", s->notices[i].text);
    buf_append_u8(&said, '\0');
    return (char *)said.data;
}

#define PEER "name: a\npeer-transport-security:\n"
#define CLIENT "name: a\nclient-transport-security:\n"

#define PEER_TLS "listen-peer-urls: https://127.0.0.1:2380\n" PEER "  cert-file: c\n  key-file: k\n"
#define CLIENT_TLS                                                                                       \
    "listen-client-urls: https://127.0.0.1:2379\nadvertise-client-urls: https://127.0.0.1:2379\n" CLIENT \
    "  cert-file: c\n  key-file: k\n"
#define CA "  trusted-ca-file: ca\n"

Test(settings_yaml, tls_ports_admit_no_more_than_the_file_says)
{
    static const struct {
        const char *text;
        const char *refusal; /* NULL: it starts */
    } rows[] = {
        {CLIENT_TLS "  client-cert-auth: true\n", "name it in trusted-ca-file"},
        {PEER_TLS "  client-cert-auth: true\n", "name it in peer-trusted-ca-file"},
        {PEER_TLS "  client-cert-auth: true\n" CA, NULL},
        {PEER_TLS "  client-cert-auth: true\n  allowed-cn: a\n", NULL},
        {CLIENT_TLS "  client-cert-auth: true\n  allowed-hostname: a\n", NULL},
        {CLIENT "  client-cert-auth: true\n", NULL},
        {PEER_TLS "  client-cert-auth: true\nproxy: on\n", NULL},
        {PEER_TLS "  peer-client-cert-auth: true\n", "write \"client-cert-auth\" in peer-"},
        {PEER_TLS "  peer-client-cert-auth: true\n" CA, NULL},
        {PEER_TLS "  peer-client-cert-auth: false\n", NULL},
        {PEER_TLS "  peer-trusted-ca-file: ca\n", "write \"trusted-ca-file\" in peer-"},
        {PEER_TLS "  peer-ca-file: ca\n", "the peer port would admit more"},
        {PEER_TLS "  peer-trusted-ca-file: ca\n" CA, NULL},
        {PEER_TLS "  peer-cert-allowed-cn: [a]\n" CA, "write \"allowed-cn\" in peer-"},
        {PEER_TLS "  peer-cert-allowed-cn: a\n  allowed-cn: a\n" CA, NULL},
        {CLIENT_TLS "  crl-file: x\n" CA, "write \"client-crl-file\" at the top level"},
        {CLIENT_TLS "  crl-file: x\n" CA "client-crl-file: x\n", NULL},
        {CLIENT_TLS "  crl-file: x\n", NULL},
        {CLIENT_TLS "  tls-min-version: TLS1.3\n", "the client port would admit more"},
        {CLIENT_TLS "  tls-min-version: TLS1.2\n", NULL},
        {CLIENT_TLS "  cipher-suites: [x]\n", "write \"cipher-suites\" at the top level"},
        {CLIENT_TLS
         "peer-transport-security:\n  cipher-suites: [x]\n  peer-client-cert-auth: true\n",
         NULL},
        {CLIENT_TLS CA "  metrics-client-san-verification: true\n", NULL},
        {CLIENT_TLS CA
         "  metrics-client-san-verification: true\nlisten-metrics-urls: https://127.0.0.1:2381\n",
         "the client port would admit more"},
        {PEER_TLS "  peer-key-file: k\n", NULL},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct settings s;
        CLEANUP(freep) char *said = load_text(&s, rows[i].text);

        cr_expect_eq(strncmp(said, "error: ", 7) == 0, rows[i].refusal != NULL, "%s%s",
                     rows[i].text, said);
        cr_expect(rows[i].refusal == NULL || strstr(said, rows[i].refusal) != NULL, "%s", said);
        settings_fini(&s);
    }
}

Test(settings_yaml, files_written_for_etcd)
{
    static const struct {
        const char *text;
        const char *name, *value; /* NULL: the file is refused */
        const char *said;         /* NULL: no warning */
    } rows[] = {
        {PEER "  peer-client-cert-auth: false\n  ca-file:\n  peer-cert-file:\n",
         "peer-client-cert-auth", "false", NULL},
        {PEER "  peer-client-cert-auth: true\n", "peer-client-cert-auth", "false",
         ":3:3: peer-transport-security.peer-client-cert-auth is ignored, as in etcd; to use it, write \"client-cert-auth\" in peer-transport-security"},
        {CLIENT "  client-crl-file: x\n", "client-crl-file", "",
         "write \"client-crl-file\" at the top level"},
        {PEER "  crl-file: x\n", "peer-crl-file", "", "write \"peer-crl-file\" at the top level"},
        {PEER "  cert-flie: x\n", NULL, NULL, "unknown key"},
        {PEER "  ca-file: old\n  trusted-ca-file: new\n", "peer-trusted-ca-file", "new",
         "ca-file is ignored"},
        {CLIENT "  trusted-ca-file: ''\n  ca-file: old\n", "trusted-ca-file", "old",
         "certificates are required"},
        {PEER "  ca-file: old\n  trusted-ca-file:\n", "peer-trusted-ca-file", "old",
         "certificates are required"},
        {"name: a\nserver-feature-gates: X=false\n", "feature-gates", "",
         "write \"feature-gates\""},
        {"experimental-snapshot-catch-up-entries: 7\n", "snapshot-catchup-entries", "7",
         "deprecated"},
        {"log-output: stderr\nlog-outputs: [stderr]\n", "log-outputs", "stderr", "deprecated"},
        {"log-output: stdout\nlog-outputs: [stderr]\n", NULL, NULL,
         "both log-output and log-outputs"},
        {"name: a\ndata-dir: x\nname: 'a'\n", "name", "a", NULL},
        {"name: a\n---\n", "name", "a", NULL},
        {"name: a\n---\n---\nname: b\n", NULL, NULL, "more than one document"},
        {"name: >\n  a\n", "name", "a", NULL},
        {"snapshot-count: |\n  5\n", "snapshot-count", "5", NULL},
        {"initial-cluster: >\n  a=http://a:1,\n  b=http://b:1\n", "initial-cluster",
         "a=http://a:1,b=http://b:1", NULL},
        {"initial-cluster: |+\n  a=http://a:1,\n  b=http://b:1\n\n", "initial-cluster",
         "a=http://a:1,b=http://b:1", NULL},
        {"initial-cluster: |\n  a=http://a:1\n  b=http://b:1\n", NULL, NULL, "must be one line"},
        {"host-whitelist: a,\n  b\n", "host-whitelist", "a,b", NULL},
        {"initial-cluster-token: >-\n  a,\n  b\n", "initial-cluster-token", "a, b", NULL},
        {"log-rotation-config-json: |\n  {\n  \"maxsize\": 1\n  }\n", "log-rotation-config-json",
         "{ \"maxsize\": 1 }", NULL},
        {"grpc-keepalive-timeout: 20\n", "grpc-keepalive-timeout", "20ns",
         ":1:25: grpc-keepalive-timeout: 20 without a unit means nanoseconds; write 20s"},
        {"grpc-keepalive-interval: '7200000'\n", "grpc-keepalive-interval", "7200000ns",
         "means nanoseconds"},
        {"grpc-keepalive-timeout: 2e+10\n", "grpc-keepalive-timeout", "20000000000ns", NULL},
        {"grpc-keepalive-timeout: 20ns\n", "grpc-keepalive-timeout", "20ns", NULL},
        {"busy-poll: 50000\n", "busy-poll", "50000ns", NULL},
        {"corrupt-check-time: 0\n", "corrupt-check-time", "0ns", NULL},
        {"corrupt-check-time: 600\n", "corrupt-check-time", "60000000000ns", "1m is used"},
        {"experimental-corrupt-check-time: 600\n", "corrupt-check-time", "60000000000ns",
         "1m is used"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(settings_fini) struct settings s = {0};
        CLEANUP(freep) char *said = load_text(&s, rows[i].text);
        bool refused = strncmp(said, "error: ", 7) == 0;

        cr_expect_eq(refused, rows[i].name == NULL, "%s: %s", rows[i].text, said);
        cr_expect(rows[i].said != NULL ? strstr(said, rows[i].said) != NULL : *said == '\0',
                  "%s: %s", rows[i].text, said);
        if (!refused && rows[i].name != NULL)
            cr_expect_str_eq(settings_text(&s, rows[i].name), rows[i].value, "%s", rows[i].text);
    }
}

Test(settings_yaml, folded_data_dir_that_etcd_created_with_its_newline)
{
    char parent[] = "/tmp/test-settings-XXXXXX";
    CLEANUP(freep) char *dir = xasprintf("%s/d\n", mkdtemp(parent));
    CLEANUP(freep) char *text = xasprintf("data-dir: >\n  %s", dir);

    for (int exists = 0; exists <= 1; exists++) {
        CLEANUP(settings_fini) struct settings s = {0};
        CLEANUP(freep) char *said = NULL;

        if (exists)
            cr_assert_eq(mkdir(dir, 0700), 0);
        said = load_text(&s, text);
        cr_expect(exists ? strstr(said, "must be one line") != NULL : *said == '\0', "%s", said);
    }
    rmdir(dir);
    rmdir(parent);
}
