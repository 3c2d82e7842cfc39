#include <criterion/criterion.h>

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <zlib.h>
#include "lib/util/xmalloc.h"
#include "supervisor/logfiles/log_backups.h"
#include "supervisor/logfiles/log_rotation.h"
#include "lib/settings/settings.h"

static char dir[] = "/tmp/conclave-test-rotation-XXXXXX";

static void make_dir(void)
{
    cr_assert_not_null(mkdtemp(dir));
    cr_assert_eq(chdir(dir), 0);
}

static void remove_dir(void)
{
    DIR *d = opendir(".");
    const struct dirent *e;

    while ((e = readdir(d)) != NULL)
        unlink(e->d_name);
    closedir(d);
    rmdir(dir);
}

TestSuite(log_rotation, .init = make_dir, .fini = remove_dir, .timeout = 60);

Test(log_rotation, names)
{
    static const struct {
        const char *path, *expected;
    } rows[] = {
        {"/var/log/etcd.log", "/var/log/etcd-2026-12-18T10-00-00.007.log"},
        {"etcd", "./etcd-2026-12-18T10-00-00.007"},
        {"/a.b/etcd.x.log", "/a.b/etcd.x-2026-12-18T10-00-00.007.log"},
        {"/etcd", "//etcd-2026-12-18T10-00-00.007"},
    };
    const struct timespec now = {.tv_sec = 1797588000, .tv_nsec = 7999999};

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(freep) char *got = log_backup_name(rows[i].path, now, false);

        cr_expect_str_eq(got, rows[i].expected, "%s", got);
    }
    setenv("TZ", "XXX-2", 1);
    tzset();
    {
        CLEANUP(freep) char *got = log_backup_name("a.log", now, true);

        cr_expect_str_eq(got, "./a-2026-12-18T12-00-00.007.log");
    }
}

static void make_file(const char *name, const char *text)
{
    FILE *f = fopen(name, "w");

    cr_assert_not_null(f);
    fputs(text, f);
    fclose(f);
}

static const char *const files[] = {
    "a-2026-12-18T10-00-00.000.log",       /* 1 */
    "a-2026-12-17T10-00-00.000.log.gz",    /* 2 */
    "a-2026-12-17T10-00-00.000.log",       /* 4: compressing it was interrupted */
    "a-2026-12-10T10-00-00.000.log.gz",    /* 8 */
    "a-2026-12-09T10-00-00.000.log",       /* 16 */
    "a.log",                               /* 32: the rest are no backups */
    "a-b.log",                             /* 64 */
    "ab-2026-12-10T10-00-00.000.log",      /* 128 */
    "a-2026-12-10T10-00-00.000.txt",       /* 256 */
    "a-2026-12-10T10-00-00.000.log.gz.old" /* 512 */
};

static const struct {
    struct log_rotation_conf conf;
    unsigned int left;
} tidy_rows[] = {
    {{.backups_max = 0}, 1023},
    {{.backups_max = -1, .days_max = -1}, 1023},
    {{.backups_max = 1}, 1023 - 2 - 4 - 8 - 16},
    {{.backups_max = 2}, 1023 - 8 - 16},
    {{.backups_max = 3}, 1023 - 16},
    {{.days_max = 9}, 1023 - 16},
    {{.days_max = 1}, 1023 - 2 - 4 - 8 - 16},
    {{.days_max = 1, .backups_max = 9}, 1023 - 2 - 4 - 8 - 16},
    {{.compress = true, .backups_max = 2}, 1023 - 1 - 4 - 8 - 16},
};

Test(log_rotation, old_backups_go)
{
    const time_t now = 1797588000 + 3600; /* an hour after the newest */
    atomic_bool stop = false;

    for (size_t i = 0; i < ARRAY_LEN(tidy_rows); i++) {
        unsigned int left = 0;

        for (size_t k = 0; k < ARRAY_LEN(files); k++)
            make_file(files[k], "x");
        cr_expect_not(log_backups_tidy("a.log", &tidy_rows[i].conf, now, &stop));
        for (size_t k = 0; k < ARRAY_LEN(files); k++)
            left |= access(files[k], F_OK) == 0 ? 1U << k : 0;
        cr_expect_eq(left, tidy_rows[i].left, "row %zu: %u", i, left);
    }
}

/* A daemon may not have come to opening the new file yet. */
Test(log_rotation, compressed_when_nobody_writes)
{
    const char *name = files[0];
    CLEANUP(freep) char *packed = xasprintf("%s.gz", name);
    const struct log_rotation_conf conf = {.compress = true};
    atomic_bool stop = false;
    char text[64];
    gzFile z;
    int fd;

    make_file(name, "one ");
    cr_assert_eq(chmod(name, 0640), 0);
    fd = open(name, O_WRONLY | O_APPEND | O_CLOEXEC);
    cr_assert(log_backups_tidy("a.log", &conf, 0, &stop));
    cr_assert_eq(access(packed, F_OK), -1);
    cr_assert_eq(write(fd, "two", 4), 4);
    close(fd);
    cr_assert_not(log_backups_tidy("a.log", &conf, 0, &stop));
    cr_assert_eq(access(name, F_OK), -1);
    z = gzopen(packed, "rb");
    cr_assert_eq(gzread(z, text, sizeof(text)), 8);
    cr_assert_str_eq(text, "one two");
    gzclose(z);
}

/* What etcd takes is taken, and what it refuses is refused. */
static const struct {
    const char *outputs, *json, *error; /* NULL: it is fine */
    uint64_t megabytes;                 /* 0: nothing is rotated */
} conf_rows[] = {
    {"a.log", "{}", NULL, 100},
    {"a.log,stderr", "{\"MaxSize\": 7, \"other\": [{}], \"maxage\": null}", NULL, 7},
    {"a.log", "{\"maxsize\": -1}", NULL, 100},
    {"stderr,stdout", "{}", NULL, 0},
    {"default", "{}", "requires a single file path", 0},
    {"a.log,b.log", "{}", "requires a single file path", 0},
    {"a.log", "", "improperly formatted log rotation config", 0},
    {"a.log", "{maxsize: 1}", "improperly formatted log rotation config", 0},
    {"a.log", "[]", "the whole: expected an object", 0},
    {"a.log", "null", "the whole: expected an object", 0},
    {"a.log", "{\"maxsize\": \"1\"}", "maxsize: expected a whole number", 0},
    {"a.log", "{\"maxsize\": 1.5}", "maxsize: expected a whole number", 0},
    {"a.log", "{\"compress\": 1}", "compress: expected true or false", 0},
};

Test(log_rotation, settings)
{
    for (size_t i = 0; i < ARRAY_LEN(conf_rows); i++) {
        CLEANUP(freep) char *outputs = xasprintf("--log-outputs=%s", conf_rows[i].outputs);
        CLEANUP(freep) char *json = xasprintf("--log-rotation-config-json=%s", conf_rows[i].json);
        char rotate[] = "--enable-log-rotation", *argv[] = {rotate, rotate, outputs, json, NULL};
        char *env[] = {NULL};
        struct log_rotation_conf conf = {0};
        struct settings s;
        struct settings_error error = {0};
        enum settings_action action;
        char *path = NULL, *why = NULL;
        int r = settings_load(&s, 4, argv, env, &action, &error);

        if (conf_rows[i].error != NULL) {
            cr_expect_lt(r, 0, "row %zu", i);
            cr_expect(r < 0 && strstr(error.text, conf_rows[i].error) != NULL, "row %zu: %s", i,
                      error.text);
            settings_error_fini(&error);
        } else {
            cr_assert_eq(r, 0, "row %zu: %s", i, error.text);
            cr_assert_eq(log_rotation_read(&s, &conf, &path, &why), 0);
            cr_expect_eq(path != NULL, conf_rows[i].megabytes != 0, "row %zu", i);
            cr_expect_eq(path == NULL ? 0 : conf.bytes_max, conf_rows[i].megabytes << 20, "row %zu",
                         i);
            free(path);
        }
        settings_fini(&s);
    }
}
