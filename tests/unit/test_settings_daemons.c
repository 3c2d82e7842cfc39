/*
 * The table of settings and the daemons' own tables of fields belong together: what a daemon reads
 * is handed to it, values the supervisor accepts are accepted there, and what is called active has
 * somebody who reads it.
 */
#include <criterion/criterion.h>

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "discover/discover.h"
#include "gatewayd/gatewayd.h"
#include "lib/conf/conf.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "raftd/raftd_conf.h"
#include "stored/stored.h"
#include "lib/settings/settings.h"

static const struct {
    const char *name;
    unsigned int daemon;
    const struct conf_field *fields;
    size_t size;
} daemons[] = {
    {"raftd", FOR_RAFTD, raftd_conf_fields, sizeof(struct raftd_conf)},
    {"stored", FOR_STORED, stored_conf_fields, sizeof(struct stored_conf)},
    {"gatewayd", FOR_GATEWAYD, gatewayd_conf_fields, sizeof(struct gatewayd_conf)},
    {"proxyd", FOR_PROXYD, proxyd_conf_fields, sizeof(struct proxyd_conf)},
    {"conclave-discover", FOR_DISCOVERY, discover_conf_fields, sizeof(struct discover_conf)},
};

/* The supervisor adds these itself, per process. */
static bool is_per_process(const char *name)
{
    return strcmp(name, "gateway-index") == 0 || strcmp(name, "enable-v2-explicit") == 0 ||
           strcmp(name, "enable-grpc-gateway-explicit") == 0 ||
           strcmp(name, "console-explicit") == 0 ||
           strcmp(name, "initial-cluster-from-block") == 0 ||
           strcmp(name, "force-new-cluster-persists") == 0 ||
           strcmp(name, "records-bootstrap") == 0 || strcmp(name, "bootstrap-refusal") == 0 ||
           strcmp(name, "wanted-members") == 0;
}

/* Active without a daemon that reads them: the supervisor acts on them, or lib/daemon does. */
static bool is_for_supervisor(const char *name)
{
    static const char *const names[] = {
        /* clang-format off */
        "name",       "listen-client-urls", "listen-metrics-urls", "socket-reuse-port",
        "logger",     "log-outputs",        "log-output",          "busy-poll", "log-level",
        "log-format", "debug",              "runtime-dir",         "child-watchdog-timeout",
        "config-file", "version",          "auto-tls",            "self-signed-cert-validity",
        "listen-client-http-urls", "enable-log-rotation", "log-rotation-config-json",
        "admin-socket", "migrate-from-version", "cluster-role", "cluster-address",
        "cluster-name", "cluster-members", "cluster-spares", "cluster-encrypt", "cluster-client-port",
        "cluster-peer-port", "cluster-proxy", "local-proxy", "is-member", "has-local-proxy", "check-config", "print-config",
        "watch-config",
        /* clang-format on */
    };

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        if (strcmp(names[i], name) == 0)
            return true;
    }
    return false;
}

static bool has_field(const struct conf_field *fields, const char *name)
{
    for (const struct conf_field *f = fields; f->name != NULL; f++) {
        if (strcmp(f->name, name) == 0)
            return true;
    }
    return false;
}

Test(settings_daemons, what_a_daemon_reads_is_handed_to_it)
{
    for (size_t i = 0; i < ARRAY_LEN(daemons); i++) {
        for (const struct conf_field *f = daemons[i].fields; f->name != NULL; f++) {
            int id = settings_find(f->name);

            if (is_per_process(f->name))
                continue;
            cr_assert(id >= 0, "%s reads %s, which is no setting", daemons[i].name, f->name);
            cr_assert(f->def == NULL && f->help == NULL, "%s repeats the table for %s",
                      daemons[i].name, f->name);
            if (setting_defs[id].alias_of != NULL)
                continue; /* arrives under its present name */
            cr_assert((setting_defs[id].daemons & daemons[i].daemon) != 0,
                      "%s reads %s, which it is not handed", daemons[i].name, f->name);
            cr_assert_neq(setting_defs[id].effect, SETTING_MEANINGLESS, "%s acts on %s",
                          daemons[i].name, f->name);
            cr_assert_eq(setting_defs[id].reloadable, f->reloadable, "%s: reload of %s",
                         daemons[i].name, f->name);
        }
    }
}

static bool is_read(const struct setting_def *d)
{
    const char *name = d->alias_of != NULL ? d->alias_of : d->name;
    bool found = is_for_supervisor(name);

    for (size_t k = 0; k < ARRAY_LEN(daemons); k++)
        found = found || has_field(daemons[k].fields, name);
    return found;
}

/* Returns the lines that --help prints below the flag. The caller frees them. */
static char *help_of(const struct setting_def *d)
{
    CLEANUP(freep) char *flag = xasprintf("\n  --%s '", d->name);
    CLEANUP(freep) char *help = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&help, &len);
    const char *start, *end;

    cr_assert_not_null(out);
    settings_print_help(out);
    fclose(out);
    start = strstr(help, flag);
    cr_assert_not_null(start, "--help omits %s", d->name);
    start = end = strchr(start + 1, '\n');
    while (strncmp(end, "\n    ", 5) == 0)
        end = strchr(end + 1, '\n');
    return xasprintf("%.*s", (int)(end - start), start);
}

Test(settings_daemons, help_marks_exactly_the_settings_that_no_program_reads)
{
    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];
        CLEANUP(freep) char *help = help_of(d);
        bool is_marked =
            strstr(help, "No effect;") != NULL || strstr(help, "Not supported;") != NULL;

        cr_expect_eq(is_marked, !is_read(d), "--%s is %s, but its help is:%s", d->name,
                     is_read(d) ? "read" : "read by no program", help);
    }
}

static bool has_word(const char *text, const char *word)
{
    static const char separators[] = " \n,.:;()`";

    for (const char *at = strstr(text, word); at != NULL; at = strstr(at + 1, word)) {
        if ((at == text || strchr(separators, at[-1]) != NULL) &&
            strchr(separators, at[strlen(word)]) != NULL)
            return true;
    }
    return false;
}

Test(settings_daemons, help_lists_the_allowed_values)
{
    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];
        CLEANUP(freep) char *help = help_of(d);
        CLEANUP(freep) char *values = xstrdup(d->values != NULL ? d->values : "");
        char *rest = NULL;

        for (char *v = strtok_r(values, ",", &rest); v != NULL; v = strtok_r(NULL, ",", &rest))
            cr_expect(has_word(help, v), "the help of --%s omits the value %s", d->name, v);
    }
}

/* The extremes the supervisor lets through. */
Test(settings_daemons, what_the_supervisor_accepts_is_accepted)
{
    static const char *const flags[][4] = {
        {NULL},
        {"--max-request-bytes=1", "--max-txn-ops=1", "--max-concurrent-streams=1"},
        {"--max-request-bytes=33554432", "--gateway-count=16", "--compaction-batch-limit=1000000"},
        {"--heartbeat-interval=10000", "--election-timeout=50000", "--snapshot-count=0"},
        {"--quota-backend-bytes=-1", "--compaction-batch-limit=0", "--checkpoint-entries=1"},
        {"--grpc-keepalive-interval=0", "--grpc-keepalive-timeout=0", "--value-cache-bytes=0"},
        {"--checkpoint-interval=0", "--compaction-sleep-interval=0",
         "--snapshot-catchup-entries=0"},
    };

    for (size_t i = 0; i < ARRAY_LEN(flags); i++) {
        char *argv[6] = {(char *)(uintptr_t) "conclave"};
        char *env[] = {NULL};
        int argc = 1;
        enum settings_action action;
        struct settings_error e = {0};
        struct settings s;

        for (size_t k = 0; k < 4 && flags[i][k] != NULL; k++)
            argv[argc++] = (char *)(uintptr_t)flags[i][k];
        cr_assert_eq(settings_load(&s, argc, argv, env, &action, &e), 0, "row %zu: %s", i, e.text);
        for (size_t k = 0; k < ARRAY_LEN(daemons); k++) {
            CLEANUP(buf_fini) struct buf text = BUF_INIT;
            CLEANUP(freep) void *conf = xcalloc(1, daemons[k].size);
            char *error = NULL;

            settings_write(&s, daemons[k].daemon, &text);
            cr_assert_eq(conf_load(daemons[k].fields, conf, buf_bytes(&text), &error), 0,
                         "row %zu, %s: %s", i, daemons[k].name, error);
            conf_fini(daemons[k].fields, conf);
        }
        settings_fini(&s);
    }
}

/* Whatever else a daemon would say to it: of a value that passed here no daemon may end. */
static void check_value(const struct setting_def *d, const char *value)
{
    CLEANUP(freep) char *flag = xasprintf("--%s=%s", d->name, value);
    char *argv[] = {(char *)(uintptr_t) "conclave", flag, NULL};
    char *env[] = {NULL};
    enum settings_action action;
    struct settings_error e = {0};
    struct settings s;

    if (settings_load(&s, 2, argv, env, &action, &e) == 0 && action == SETTINGS_START) {
        for (size_t k = 0; k < ARRAY_LEN(daemons); k++) {
            CLEANUP(buf_fini) struct buf text = BUF_INIT;
            CLEANUP(freep) void *conf = xcalloc(1, daemons[k].size);
            CLEANUP(freep) char *error = NULL;

            settings_write(&s, daemons[k].daemon, &text);
            cr_expect_eq(conf_load(daemons[k].fields, conf, buf_bytes(&text), &error), 0,
                         "%s: %s: %s", flag, daemons[k].name, error);
            conf_fini(daemons[k].fields, conf);
        }
    }
    settings_error_fini(&e);
    settings_fini(&s);
}

Test(settings_daemons, no_value_that_passed_ends_a_daemon)
{
    static const char *const values[] = {
        /* clang-format off */
        "", " ", "0", "1", "-1", "010", "0x10", "1_000", "1e3", "4294967295", "4294967296",
        "9223372036854775807", "9223372036854775808", "18446744073709551615", "-9223372036854775808",
        "1ns", "1ms", "-1s", "0s", "2562047h", "true", "T", "off", "\"5\"", "a b", "a=b,c", ",", "INFO",
        /* clang-format on */
    };

    for (size_t i = 0; i < setting_count; i++) {
        for (size_t k = 0; k < ARRAY_LEN(values); k++)
            check_value(&setting_defs[i], values[k]);
    }
}

/* ---- the table of tests/compat: what etcd starts with ---- */

enum { WORDS_MAX = 8 };

/* Splits at blanks, but for what is between single quotes. */
static size_t split(char *text, char **ret_words)
{
    size_t count = 0;

    while (*(text += strspn(text, " ")) != '\0') {
        char end = ' ';

        cr_assert_lt(count, WORDS_MAX);
        if (*text == '\'') {
            end = '\'';
            text++;
        }
        ret_words[count++] = text;
        text += strcspn(text, (char[]){end, '\0'});
        if (*text != '\0')
            *text++ = '\0';
    }
    return count;
}

static int load_words(char **words, size_t count, const char *path, struct settings_error *e)
{
    CLEANUP(freep) char *config = xasprintf("--config-file=%s", path);
    char *argv[WORDS_MAX + 3] = {(char *)(uintptr_t) "conclave"}, *env[WORDS_MAX + 1] = {NULL};
    int argc = 1;
    size_t env_count = 0;
    enum settings_action action;
    struct settings s;
    int r;

    for (size_t i = 0; i < count; i++) {
        if (strncmp(words[i], "ETCD_", 5) == 0) {
            env[env_count++] = words[i];
        } else if (strncmp(words[i], "file:", 5) == 0) {
            FILE *f = fopen(path, "we");

            cr_assert_not_null(f);
            fprintf(f, "%s\n", words[i] + 5);
            fclose(f);
            argv[argc++] = config;
        } else {
            argv[argc++] = words[i];
        }
    }
    r = settings_load(&s, argc, argv, env, &action, e);
    settings_fini(&s);
    return r;
}

Test(settings_daemons, etcd_starts_with_the_same)
{
    char path[] = "/tmp/test_settings_daemons.XXXXXX";
    CLEANUP(closep) int fd = mkstemp(path);
    FILE *table = fopen(SRCDIR "/tests/compat/settings.txt", "re");
    char line[512];
    size_t rows = 0;

    cr_assert(fd >= 0 && table != NULL);
    while (fgets(line, sizeof(line), table) != NULL) {
        CLEANUP(freep) char *whole = xstrdup(line);
        char *words[WORDS_MAX], *why;
        struct settings_error e = {0};
        bool is_fine;
        int r;

        line[strcspn(line, "\n")] = '\0';
        if (*line == '\0' || *line == '#')
            continue;
        is_fine = strncmp(line, "serves ", 7) == 0;
        cr_assert(is_fine || strncmp(line, "ends ", 5) == 0, "%s", line);
        why = strstr(line, "  ! ");
        if (why != NULL) {
            *why = '\0';
            is_fine = !is_fine;
        }
        r = load_words(words, split(line + 7, words), path, &e);
        cr_expect_eq(r == 0, is_fine, "%s%s", whole, e.text != NULL ? e.text : "starts");
        settings_error_fini(&e);
        rows++;
    }
    fclose(table);
    unlink(path);
    cr_expect_gt(rows, 200);
}
