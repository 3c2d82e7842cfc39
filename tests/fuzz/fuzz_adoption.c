/* What `conclave adopt` reads: systemd's description of a stopped unit, etcd's flags and variables, and its
 * own record. The input stands in for the output of programs, so none is run. */
#include <assert.h>
#include <stdlib.h>

#include "admin/adopt/data.h"
#include "admin/adopt/plan.h"
#include "admin/adopt/record.h"
#include "admin/adopt/unit.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/settings/settings.h"
#include "lib/util/fs/small_file.h"
#include "tests/fuzz/fuzz_input.h"
#include "tests/fuzz/fuzz_wrap.h"

enum part { UNIT, RECORD, PLAN };

FUZZ_WRAP(admin_fail);
FUZZ_WRAP(admin_run);
FUZZ_WRAP(admin_unit_property);
FUZZ_WRAP(admin_warn);
FUZZ_WRAP(adopt_data_check);

/* A stopped unit, whose variable has every kind of escape. */
#define STOPPED_UNIT                                                                               \
    "loaded\netcd.service\netcd\nas 1 \"A=b \\\"\\\\\\'\\n\\303\\2441\"" FUZZ_NEXT                 \
    "a(sb) 2 \"/e\" true \"/f\" false" FUZZ_NEXT                                                   \
    "3 \"etcd\" \"\" \"$A\" false 0 0 0 0 0 0 -1" FUZZ_NEXT                                        \
    "-/d\netcd\0--config-file=a\0-config-file\0b\0" FUZZ_NEXT "A=b\0ETCD_CONFIG_FILE=c\0"
#define FILTER "a(iayu) 2 2 4 10 0 0 0 8 10 16 32 1 13 184 0 0 0 0 0 0 0 0 0 0 0 0 32"

static struct bytes outputs;              /* between FUZZ_NEXT */
static const char *const *expected_words; /* the end of the next systemd-run */

int __wrap_admin_fail(const char *fmt, ...)
{
    return -1;
}

void __wrap_admin_warn(const char *fmt, ...)
{
}

int __wrap_adopt_data_check(struct adoption *a, bool is_dir_chosen)
{
    return 0;
}

static int print_config(const struct admin_run *run)
{
    CLEANUP(settings_error_fini) struct settings_error e = {0};
    CLEANUP(settings_fini) struct settings s = {0};
    CLEANUP(freep) char *text = NULL;
    enum settings_action action;
    int argc = 0;
    size_t len;
    FILE *out;

    while (run->argv[argc] != NULL)
        argc++;
    if (settings_load(&s, argc, (char *const *)run->argv, (char *const *)run->env, &action, &e) <
            0 ||
        action != SETTINGS_PRINT) {
        buf_append_u8(run->err, '\0');
        return 1;
    }
    out = open_memstream(&text, &len);
    settings_print_json(&s, out);
    fclose(out);
    buf_append(run->out, text, len + 1);
    return 0;
}

static void expect_words(const char *const *argv)
{
    while (*argv != NULL && strcmp(*argv, *expected_words) != 0)
        argv++;
    for (; *expected_words != NULL; expected_words++, argv++)
        assert(*argv != NULL && strcmp(*argv, *expected_words) == 0);
    assert(*argv == NULL);
    expected_words = NULL;
}

/* The unit's program is opened, so the input does not choose it. */
int __wrap_admin_run(const struct admin_run *run)
{
    struct bytes output;

    if (strcmp(run->argv[0], admin_program("conclave")) == 0)
        return strcmp(run->argv[1], "--print-config") == 0 ? print_config(run) : 0;
    output = fuzz_take_until(&outputs, FUZZ_NEXT);
    if (strcmp(run->argv[0], "busctl") == 0 && strcmp(run->argv[5], "ExecStart") == 0)
        buf_appendf(run->out, "a(sasbttttuii) 1 \"%s/etcd\" ", fuzz_dir());
    if (strcmp(run->argv[0], "systemd-run") == 0 && expected_words != NULL)
        expect_words(run->argv);
    buf_append_bytes(run->out, output);
    *buf_reserve(run->out, 1) = '\0';
    return 0;
}

/* Nor does it choose a process. */
char *__wrap_admin_unit_property(const char *unit, const char *property)
{
    return strcmp(property, "MainPID") == 0 ? xstrdup("0")
                                            : fuzz_text(fuzz_take_until(&outputs, "\n"));
}

static void read_unit(struct bytes input)
{
    CLEANUP(etcd_unit_fini) struct etcd_unit u = {0};

    outputs = input;
    if (etcd_unit_read("etcd.service", &u) == 0)
        fuzz_touch(bytes_str(etcd_unit_config_file(&u)));
}

static void read_record(struct bytes input)
{
    CLEANUP(adoption_fini) struct adoption a = {0};

    fuzz_file(ADOPT_RECORD, input);
    if (adoption_load(&a) != 1)
        return;
    adoption_next_command(&a);
    for (size_t i = 0; i < a.copies.count; i++)
        assert(pairs_find(&a.copies, a.copies.items[i].key) == a.copies.items[i].value);
    if (a.step != ADOPT_COPY && a.step != ADOPT_DONE) /* Only these steps are saved again. */
        return;
    if (adoption_save(&a, a.step) == 0 && adoption_load(&a) != 1)
        PANIC("a saved record is refused");
}

/* The input has the outputs from etcd's arguments on. Conclave must be able to read the file that results.
 * SSL_CERT_DIR keeps the system's CAs out, and a key in /tmp is copied without a child process. */
static void plan(struct bytes input)
{
    CLEANUP(settings_error_fini) struct settings_error e = {0};
    CLEANUP(setting_layer_fini) struct setting_layer layer;
    CLEANUP(adoption_fini) struct adoption a = {0};
    CLEANUP(buf_fini) struct buf all = BUF_INIT;

    setting_layer_init(&layer);
    fuzz_file("tmp/key", BYTES_LIT("secret"));
    fuzz_file("tmp/yml", BYTES_LIT("name: a"));
    buf_appendf(&all,
                "e\n\n\nloaded\ne\nroot\nas 0" FUZZ_NEXT "a(sb) 0" FUZZ_NEXT
                "0 false 0 0 0 0 0 0 0" FUZZ_NEXT "%s\n",
                fuzz_dir());
    buf_append_bytes(&all, fuzz_take_until(&input, FUZZ_NEXT));
    buf_append_bytes(&all, BYTES_LIT(FUZZ_NEXT "SSL_CERT_DIR=tmp\0"));
    buf_append_bytes(&all, input);
    outputs = buf_bytes(&all);
    if (adopt_plan(&(struct adopt_request){"e", "", ""}, &a) == 0 &&
        settings_read_yaml(&layer, "plan", a.config, strlen(a.config), &e) < 0)
        PANIC("%s\n%s", e.text, a.config);
    assert(a.config == NULL || strlen(a.old_data_dir) > strlen(fuzz_dir()) + 1);
}

static void read_plan(struct bytes input)
{
    fuzz_confined(plan, input);
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {
        [UNIT] = read_unit, [RECORD] = read_record, [PLAN] = read_plan};

    setenv("CONCLAVE_ROOT", fuzz_dir(), 1);
    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

static void add_plans(struct fuzz_corpus *c)
{
    static const char *const settings[] = {
        "--name=a --wal-dir=w --enable-v2 --cors=* --host-whitelist=a,b --force-new-cluster",
        "--auth-token=jwt,priv-key=tmp/key,sign-method=HS256,ttl=5m --grpc-keepalive-timeout=90s",
        "--log-outputs=stderr,a/b --enable-log-rotation --log-rotation-config-json={\"maxsize\":1}",
        "--listen-metrics-urls=https://[::1]:2381 --cert-file=tmp/key --key-file=tmp/key --trusted-ca-file=tmp/key",
        "--peer-auto-tls --initial-cluster=a=https://a:1 --cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA",
        "--config-file tmp/yml",
    };

    for (size_t i = 0; i < ARRAY_LEN(settings); i++) {
        CLEANUP(buf_fini) struct buf b = BUF_INIT;

        buf_appendf(&b, "etcd %s " FUZZ_NEXT "ETCD_SNAPSHOT_COUNT=5 " FUZZ_NEXT, settings[i]);
        for (size_t at = 0; at < b.len; at++)
            b.data[at] = b.data[at] == ' ' ? '\0' : b.data[at];
        buf_appendf(&b,
                    "[unprintable]\n" FILTER FUZZ_NEXT "\n0 false 0 0 0 0 0 0 0" FUZZ_NEXT
                    "etcd Version: 3.%zu.1",
                    5 - i % 2);
        fuzz_add_kind(c, PLAN, buf_bytes(&b));
    }
}

/* Seeds that are refused, or misread, would lead the search nowhere. */
static void check_seeds(void)
{
    static const char *const words[] = {"--setenv=A=b \"\\'\n\303\2441",
                                        "--property=EnvironmentFile=-/e",
                                        "--property=EnvironmentFile=/f",
                                        "/usr/bin/printf",
                                        "%s\\0",
                                        "etcd",
                                        "",
                                        "$A",
                                        NULL};
    CLEANUP(freep) char *prefixes = NULL;

    expected_words = words;
    read_unit(BYTES_LIT(STOPPED_UNIT));
    assert(expected_words == NULL);
    outputs = BYTES_LIT("[unprintable]\n" FILTER);
    prefixes = etcd_unit_prefixes("e", "IPAddressDeny");
    assert(prefixes != NULL && strcmp(prefixes, "10.0.0.0/8 2001:db8::/32 ") == 0);
}

static void seed(struct fuzz_corpus *c)
{
    CLEANUP(buf_fini) struct buf record = BUF_INIT;
    char text[] = "/x";
    struct pair copy = {text, text};
    struct adopt_member member = {.name = text, .peer_url = text};
    struct adoption a = {.step = ADOPT_START,
                         .unit = text,
                         .old_data_dir = text,
                         .old_wal_dir = text,
                         .data_dir = text,
                         .wal_dir = text,
                         .config = text,
                         .drop_in = text,
                         .election_ms = text,
                         .peer_url = text,
                         .peer_cert = text,
                         .peer_key = text,
                         .copies = {&copy, 1},
                         .members = {&member, 1}};

    setenv("CONCLAVE_ROOT", fuzz_dir(), 1);
    if (adoption_save(&a, ADOPT_DONE) != 0 ||
        small_file_read(admin_path(ADOPT_RECORD), &record) < 0)
        PANIC("cannot save a record");
    add_plans(c);
    fuzz_add_kind(c, RECORD, buf_bytes(&record));
    fuzz_add_kind(c, UNIT, BYTES_LIT(STOPPED_UNIT));
    check_seeds();
}

const struct fuzz_target fuzz_adoption = {
    .name = "adoption", .runs = 400, .long_runs = 5000, .seed = seed, .run = run};
