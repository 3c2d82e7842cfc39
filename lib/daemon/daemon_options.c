/*
 * Parses a daemon's command line, loads its configuration, and applies a reloaded configuration.
 */
#include "lib/daemon/daemon_internal.h"

#include "config.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

enum {
    EXIT_USAGE = 2,
    CONF_BYTES_MAX = 1 << 20,
};

#define COMMON(member_) offsetof(struct daemon_common, member_)
const struct conf_field daemon_common_fields[] = {
    /* clang-format off */
    {.name = "run-dir", .type = CONF_STRING, .offset = COMMON(run_dir), .def = ".",
     .help = "directory of the link sockets"},
    {.name = "generation", .type = CONF_U64, .offset = COMMON(generation), .def = "1",
     .help = "grows with every start of any child"},
    {.name = "supervisor-id", .type = CONF_U64, .offset = COMMON(supervisor_id),
     .help = "random for each start of the supervisor"},
    {.name = "log-level", .type = CONF_STRING, .offset = COMMON(log_level), .reloadable = true},
    {.name = "log-format", .type = CONF_STRING, .offset = COMMON(log_format)},
    {.name = "log-outputs", .type = CONF_STRING, .offset = COMMON(log_outputs)},
    {.name = "busy-poll", .type = CONF_DURATION, .offset = COMMON(busy_poll_ns)},
    {.name = "name", .type = CONF_STRING, .offset = COMMON(member_name)},
    CONF_END,
    /* clang-format on */
};

/* ---- options ---- */

static void usage(const struct daemon_info *info, FILE *out)
{
    fprintf(out,
            "usage: %s --conf-fd=N|--conf=FILE [--control-fd=N] [--listen-fd=N:URL ...]\n"
            "%s\n\n"
            "Started by the supervisor (conclave); by hand, FILE has lines key=value:\n",
            info->name, info->summary);
    for (const struct conf_field *f = daemon_common_fields; f->name != NULL; f++)
        fprintf(out, "  %-28s %s\n", f->name, conf_help(f));
    for (const struct conf_field *f = info->conf; f != NULL && f->name != NULL; f++)
        fprintf(out, "  %-28s %s\n", f->name, conf_help(f));
}

/* A descriptor number that is open in this process; the rest of the text in *ret_rest. */
static bool parse_fd(const char *text, int *ret, const char **ret_rest)
{
    char *end;
    long v;

    errno = 0;
    v = strtol(text, &end, 10);
    if (end == text || errno != 0 || v < 0 || v > INT32_MAX || fcntl((int)v, F_GETFD) < 0)
        return false;
    fcntl((int)v, F_SETFD, FD_CLOEXEC);
    *ret = (int)v;
    *ret_rest = end;
    return true;
}

static const char *option_value(const char *arg, const char *name)
{
    size_t n = strlen(name);

    return strncmp(arg, name, n) == 0 && arg[n] == '=' ? arg + n + 1 : NULL;
}

static bool parse_option(struct daemon *d, const char *arg)
{
    const char *v, *rest;

    if ((v = option_value(arg, "--conf")) != NULL) {
        d->conf_path = v;
        return true;
    }
    if ((v = option_value(arg, "--conf-fd")) != NULL)
        return parse_fd(v, &d->conf_fd, &rest) && *rest == '\0';
    if ((v = option_value(arg, "--control-fd")) != NULL)
        return parse_fd(v, &d->control_fd, &rest) && *rest == '\0';
    if ((v = option_value(arg, "--listen-fd")) != NULL) {
        if (d->listen_count == LISTEN_MAX || !parse_fd(v, &d->listen_fds[d->listen_count], &rest) ||
            *rest != ':')
            return false;
        d->listen_urls[d->listen_count++] = rest + 1;
        return true;
    }
    return false;
}

/* -1: go on; else the exit status. */
int daemon_parse_options(struct daemon *d, int argc, char **argv)
{
    for (int i = 1; i < argc; i++) {
        if (strcmp(argv[i], "--help") == 0 || strcmp(argv[i], "-h") == 0) {
            usage(d->info, stdout);
            return EXIT_SUCCESS;
        }
        if (strcmp(argv[i], "--version") == 0) {
            printf("%s %s\n", d->info->name, PACKAGE_VERSION);
            return EXIT_SUCCESS;
        }
        if (!parse_option(d, argv[i])) {
            fprintf(stderr, "%s: bad argument: %s\n", d->info->name, argv[i]);
            usage(d->info, stderr);
            return EXIT_USAGE;
        }
    }
    if ((d->conf_fd >= 0) == (d->conf_path != NULL)) {
        fprintf(stderr, "%s: needs --conf-fd or --conf, one of them\n", d->info->name);
        return EXIT_USAGE;
    }
    return -1;
}

/* ---- configuration ---- */

static int read_conf_text(int fd, struct buf *text)
{
    /* a memory file's writer left its position at the end; a pipe has none */
    lseek(fd, 0, SEEK_SET);
    while (text->len <= CONF_BYTES_MAX) {
        ssize_t n = read(fd, buf_reserve(text, 4096), 4096);

        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0)
            return -errno;
        if (n == 0)
            return 0;
        text->len += (size_t)n;
    }
    return -EFBIG;
}

static int load_conf(const struct daemon_info *info, struct bytes text,
                     struct daemon_common *common, void *conf, char **ret_error)
{
    enum log_level ignored;
    int r;

    r = conf_load(daemon_common_fields, common, text, ret_error);
    if (r < 0)
        return r;
    if (!log_level_parse(common->log_level, &ignored)) {
        *ret_error = xasprintf("log-level: \"%s\" is not a level", common->log_level);
        r = -EINVAL;
    } else if (*common->log_format != '\0' && strcmp(common->log_format, "text") != 0 &&
               strcmp(common->log_format, "console") != 0 &&
               strcmp(common->log_format, "json") != 0) {
        *ret_error = xasprintf("log-format: \"%s\" is not a format", common->log_format);
        r = -EINVAL;
    } else if (info->conf != NULL) {
        r = conf_load(info->conf, conf, text, ret_error);
    }
    if (r < 0)
        conf_fini(daemon_common_fields, common);
    return r;
}

void daemon_set_up_log(const struct daemon *d)
{
    enum log_level level = LOG_LEVEL_INFO;
    enum log_format format =
        strcmp(d->common.log_format, "json") == 0 ? LOG_FORMAT_JSON : LOG_FORMAT_TEXT;
    int r;

    log_level_parse(d->common.log_level, &level);
    r = log_open(d->info->name, level, format, d->common.log_outputs);
    if (r < 0)
        log_error("log output \"%s\" cannot be used in full: %s", d->common.log_outputs,
                  strerror(-r));
}

int daemon_first_conf(struct daemon *d)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    int fd = d->conf_fd, r;

    if (d->conf_path != NULL) {
        fd = open(d->conf_path, O_RDONLY | O_CLOEXEC);
        if (fd < 0) {
            r = -errno;
            fprintf(stderr, "%s: %s: %s\n", d->info->name, d->conf_path, strerror(-r));
            return r;
        }
    }
    r = read_conf_text(fd, &text);
    close(fd);
    if (r < 0) {
        fprintf(stderr, "%s: reading the configuration: %s\n", d->info->name, strerror(-r));
        return r;
    }
    r = load_conf(d->info, buf_bytes(&text), &d->common, d->conf, &error);
    if (r < 0 && d->control_fd >= 0) /* another start would not help: it ends the member */
        daemon_fatal(d, "%s", error);
    if (r < 0)
        fprintf(stderr, "%s: %s\n", d->info->name, error);
    return r;
}

static bool field_differs(const struct conf_field *f, const void *a, const void *b)
{
    const char *x = (const char *)a + f->offset, *y = (const char *)b + f->offset;

    switch (f->type) {
    case CONF_STRING:
        return strcmp(*(char *const *)(const void *)x, *(char *const *)(const void *)y) != 0;
    case CONF_BOOL:
        return memcmp(x, y, sizeof(bool)) != 0;
    case CONF_U64:
    case CONF_I64:
    case CONF_DURATION:
        return memcmp(x, y, sizeof(uint64_t)) != 0;
    }
    return false;
}

/* Two names of one setting share an offset. */
static bool is_second_name(const struct conf_field *fields, const struct conf_field *f)
{
    while (fields < f && fields->offset != f->offset)
        fields++;
    return fields < f;
}

static void swap_bytes(char *a, char *b, size_t len)
{
    for (size_t i = 0; i < len; i++) {
        char c = a[i];

        a[i] = b[i];
        b[i] = c;
    }
}

/* Exchanges what a reload may change. The rest keeps value and address, as does the struct itself:
 * a daemon holds pointers to both. */
static void swap_reloadable(const struct conf_field *fields, void *a, void *b)
{
    for (const struct conf_field *f = fields; f != NULL && f->name != NULL; f++) {
        if (f->reloadable && !is_second_name(fields, f))
            swap_bytes((char *)a + f->offset, (char *)b + f->offset,
                       f->type == CONF_BOOL ? sizeof(bool) : sizeof(uint64_t));
    }
}

static void warn_about_fixed(const struct conf_field *fields, const void *old, const void *fresh)
{
    for (const struct conf_field *f = fields; f != NULL && f->name != NULL; f++) {
        if (!f->reloadable && field_differs(f, old, fresh))
            log_warn("%s changed; it takes effect after a restart", f->name);
    }
}

void daemon_reload(struct daemon *d, int fd)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    CLEANUP(freep) void *conf = xcalloc(1, d->info->conf_size);
    struct daemon_common common = {0};
    enum log_level level;
    int r;

    static_assert(sizeof(char *) == sizeof(uint64_t), "one size for all fields but bool");
    if (fd < 0) {
        log_error("reload without a configuration");
        return;
    }
    r = read_conf_text(fd, &text);
    if (r < 0) {
        log_error("reading the new configuration: %s", strerror(-r));
        return;
    }
    r = load_conf(d->info, buf_bytes(&text), &common, conf, &error);
    if (r < 0) {
        log_error("new configuration refused: %s", error);
        return;
    }
    warn_about_fixed(daemon_common_fields, &d->common, &common);
    warn_about_fixed(d->info->conf, d->conf, conf);
    swap_reloadable(d->info->conf, d->conf, conf);
    if (d->info->reload != NULL)
        r = d->info->reload(d->state, d);
    if (r < 0) {
        swap_reloadable(d->info->conf, d->conf, conf);
    } else {
        swap_reloadable(daemon_common_fields, &d->common, &common);
        if (log_level_parse(d->common.log_level, &level))
            log_set_level(level);
    }
    if (d->info->conf != NULL)
        conf_fini(d->info->conf, conf);
    conf_fini(daemon_common_fields, &common);
}
