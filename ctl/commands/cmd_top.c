/*
 * The command `conclavectl top`: polls /conclave/activity and /conclave/space at one endpoint at a
 * time. It sends the password instead of logging in, because a login needs a quorum.
 */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "ctl/cmd.h"
#include "ctl/requests/ctl_http.h"
#include "lib/cli/terminal.h"
#include "ctl/print/print_top.h"
#include "lib/client/v2_http.h"
#include "lib/loop/loop.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

enum { ROWS_MAX = 50, ERROR_BYTES_MAX = 300 };
#define SECOND UINT64_C(1000000000)
#define INTERVAL_MIN (SECOND / 10)
#define FIRST_WINDOW_MAX (5 * SECOND)
#define RETRY_PAUSE (SECOND / 4)
#define SCAN_TIMEOUT (60 * SECOND)

/* Lines are cut and not wrapped. The screen needs no restoring when a signal ends the command. */
#define FRAME_BEGIN "\033[H\033[J\033[?7l"
#define FRAME_END "\033[?7h"

struct top {
    struct ctl *ctl;
    struct v2_peer *peers;
    size_t current; /* the endpoint that responded last */
    char *authorization;
    const char *sort_field;
    uint64_t interval_ns;
    bool refreshes;
    char *error; /* of the last poll */
    struct loop_io *keyboard;
    int keyboard_fd;
};

/* ---- requests ---- */

static char *refusal_text(const struct v2_peer *peer, const struct v2_answer *answer)
{
    struct bytes text = buf_bytes(&answer->body);
    json_auto_t *json = json_loadb((const char *)text.data, text.len, 0, NULL);

    if (answer->status == 404)
        return xasprintf("%s does not report activity: it may be etcd", peer->url);
    if (*field_text(json, "message") != '\0')
        text = bytes_str(field_text(json, "message"));
    text.len = MIN(text.len, (size_t)ERROR_BYTES_MAX);
    while (text.len > 0 && text.data[text.len - 1] == '\n')
        text.len--;
    return xasprintf("%s: %.*s (HTTP %d)%s", peer->url, (int)text.len,
                     text.len > 0 ? (const char *)text.data : "", answer->status,
                     answer->status == 401 ? "; use --user or --admin" : "");
}

/* Returns the response, or NULL and t->error. *ret_status is set if the server has refused. */
static json_t *get_from(struct top *t, struct v2_peer *peer, const char *path, uint64_t timeout_ns,
                        int *ret_status)
{
    const struct ctl *c = t->ctl;
    const struct v2_call call = {.method = "GET", .target = bytes_str(path)};
    struct v2_http http = {.loop = c->loop,
                           .authorized = t->authorization,
                           .tls = c->tls,
                           .tls_name = c->tls_name,
                           .connect_ns = c->dial_ns,
                           .deadline_ns = timeout_ns != 0 ? loop_clock_ns() + timeout_ns : 0};
    CLEANUP(v2_answer_fini) struct v2_answer answer = {0};
    struct v2_failure failure = {0};
    json_auto_t *response = NULL;

    free(TAKE(t->error));
    if (v2_http_do(&http, peer, &call, &answer, &failure) != 0) {
        t->error = xasprintf("%s: %s", peer->url, failure.text);
        free(failure.text);
        return NULL;
    }
    if (answer.status != 200) {
        *ret_status = answer.status;
        t->error = refusal_text(peer, &answer);
        return NULL;
    }
    response = json_loadb((const char *)answer.body.data, answer.body.len, 0, NULL);
    if (json_is_array(json_object_get(response, "prefixes")))
        return TAKE(response);
    t->error = xasprintf("%s: the response to %s is not Conclave's", peer->url, path);
    return NULL;
}

static NORETURN void die(const struct top *t)
{
    fputs("Error: ", stderr);
    top_print_text(stderr, t->error);
    fputc('\n', stderr);
    ctl_exit(CTL_EXIT_ERROR);
}

/* The loop keeps running, so that it notices when the server closes the connection. */
static void pause_for(const struct top *t, uint64_t ns)
{
    uint64_t end_ns = loop_clock_ns() + ns;

    for (uint64_t now_ns = loop_clock_ns(); now_ns < end_ns; now_ns = loop_clock_ns())
        loop_run_once(t->ctl->loop, loop_ms_from_ns(end_ns - now_ns));
}

/* Tries each endpoint once. While one reports 503, it repeats that until --command-timeout. */
static json_t *get(struct top *t, const char *path, uint64_t timeout_ns)
{
    const struct ctl *c = t->ctl;
    uint64_t began_ns = loop_clock_ns();

    for (;;) {
        bool is_unavailable = false;

        for (size_t i = 0; i < c->endpoint_count; i++) {
            int status = 0;
            json_t *response = get_from(t, &t->peers[t->current], path, timeout_ns, &status);

            if (response != NULL)
                return response;
            if (status == 401 || status == 403)
                die(t);
            is_unavailable = is_unavailable || status == 503;
            t->current = (t->current + 1) % c->endpoint_count;
        }
        if (!is_unavailable || (c->command_ns != 0 && loop_clock_ns() - began_ns >= c->command_ns))
            return NULL;
        pause_for(t, RETRY_PAUSE);
    }
}

/* Members count only while somebody asks, so the first response may have seen nothing yet. */
static json_t *get_activity(struct top *t)
{
    uint64_t wanted_ns = MIN(MAX(t->interval_ns, SECOND), FIRST_WINDOW_MAX);
    json_t *activity = get(t, "/conclave/activity", t->ctl->command_ns);
    double seen_ns = json_number_value(json_object_get(activity, "window_seconds")) * 1e9;

    if (activity == NULL || seen_ns < 0 || seen_ns >= (double)wanted_ns)
        return activity;
    json_decref(activity);
    pause_for(t, wanted_ns - (uint64_t)seen_ns);
    return get(t, "/conclave/activity", t->ctl->command_ns);
}

/* ---- output ---- */

static size_t row_count(const struct top *t, const json_t *activity)
{
    size_t rows = (size_t)ctl_args_int(t->ctl->args, "rows");
    struct winsize size;

    if (!t->refreshes || ctl_args_given(t->ctl->args, "rows") ||
        ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) != 0 || size.ws_row == 0)
        return rows;
    return (size_t)MIN(MAX(top_rows_that_fit(activity, size.ws_row), 1), ROWS_MAX);
}

static void print_json(json_t *activity, json_t *space)
{
    json_auto_t *both = json_pack("{sO sO}", "activity", activity, "space", space);

    json_dumpf(both, stdout, JSON_COMPACT | JSON_ENSURE_ASCII | JSON_REAL_PRECISION(15));
    putchar('\n');
}

/* Returns false, with t->error, if no endpoint responded. */
static bool show(struct top *t)
{
    const struct ctl *c = t->ctl;
    uint64_t scan_ns = ctl_args_given(c->args, "command-timeout") ? c->command_ns : SCAN_TIMEOUT;
    json_auto_t *activity = get_activity(t);
    json_auto_t *space = activity != NULL ? get(t, "/conclave/space", scan_ns) : NULL;

    if (space == NULL)
        return false;
    top_select(activity, space, t->sort_field, row_count(t, activity));
    if (c->format == CTL_FORMAT_JSON) {
        print_json(activity, space);
        return true;
    }
    fputs(t->refreshes ? FRAME_BEGIN : "", stdout);
    top_print(stdout, activity, space);
    fputs(t->refreshes ? FRAME_END : "", stdout);
    return true;
}

static NORETURN void refresh(struct top *t)
{
    for (;;) {
        ctl_flush();
        pause_for(t, t->interval_ns);
        if (show(t))
            continue;
        fputs(FRAME_BEGIN FRAME_END "Retrying: ", stdout);
        top_print_text(stdout, t->error);
        putchar('\n');
    }
}

/* ---- the keyboard ---- */

static void on_key(void *user, unsigned int events)
{
    struct top *t = user;
    char key;
    ssize_t len = read(t->keyboard_fd, &key, 1);

    if (len == 1 && key == 'q')
        ctl_exit(CTL_EXIT_SUCCESS);
    if (len == 0 || (len < 0 && errno != EAGAIN && errno != EINTR))
        loop_io_set(t->keyboard, 0);
}

/* The terminal is opened again, because O_NONBLOCK on standard input would affect the shell. */
static void watch_keyboard(struct top *t)
{
    if (tcgetpgrp(STDIN_FILENO) != getpgrp()) /* A background job would be stopped. */
        return;
    t->keyboard_fd = open("/dev/tty", O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (t->keyboard_fd < 0)
        return;
    terminal_disable(ICANON | ECHO);
    t->keyboard = loop_io_new(t->ctl->loop, "keyboard", t->keyboard_fd, on_key, t);
    loop_io_set(t->keyboard, LOOP_READ);
}

/* ---- the command ---- */

static const char *sort_field_of(const char *name)
{
    static const char *const fields[][2] = {
        {"requests", "requests"}, {"writes", "writes"}, {"in", "bytes_in"}, {"out", "bytes_out"}};

    for (size_t i = 0; i < ARRAY_LEN(fields); i++)
        if (strcmp(name, fields[i][0]) == 0)
            return fields[i][1];
    ctl_die(CTL_EXIT_BAD_ARGS, "--sort must be requests, writes, in or out");
}

static void add_peers(struct top *t)
{
    struct ctl *c = t->ctl;

    t->peers = xcalloc(c->endpoint_count, sizeof(*t->peers));
    for (size_t i = 0; i < c->endpoint_count; i++) {
        struct v2_peer *peer = &t->peers[i];

        peer->url = c->endpoints[i];
        if (http_endpoint_parse(&peer->at, peer->url, &t->error) != 0)
            ctl_die(CTL_EXIT_BAD_ARGS, "%s", t->error);
        peer->at.tls = peer->at.tls || (c->tls != NULL && !peer->at.plain);
        if (peer->at.tls && c->tls == NULL)
            ctl_die(CTL_EXIT_BAD_ARGS, "%s uses TLS, which needs --cacert", peer->url);
    }
}

static void top_fini(struct top *t)
{
    for (size_t i = 0; i < t->ctl->endpoint_count; i++)
        v2_peer_fini(&t->peers[i]);
    free(t->peers);
    free(t->authorization);
    free(t->error);
}

static int run_top(struct ctl *c, struct ctl_args *a)
{
    CLEANUP(top_fini) struct top t = {.ctl = c};

    if (a->argc != 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "top takes no arguments");
    if (ctl_args_int(a, "rows") < 1 || ctl_args_int(a, "rows") > ROWS_MAX)
        ctl_die(CTL_EXIT_BAD_ARGS, "--rows must be 1 to %d", ROWS_MAX);
    if (ctl_args_int(a, "interval") < (int64_t)INTERVAL_MIN)
        ctl_die(CTL_EXIT_BAD_ARGS, "--interval must be at least 100ms");
    t.interval_ns = (uint64_t)ctl_args_int(a, "interval");
    t.sort_field = sort_field_of(ctl_args_string(a, "sort"));
    ctl_globals(c);
    if (c->format == CTL_FORMAT_FIELDS || c->format == CTL_FORMAT_PROTOBUF)
        ctl_die(CTL_EXIT_BAD_FEATURE, "top writes simple, table or json");
    t.refreshes =
        !ctl_args_bool(a, "once") && c->format != CTL_FORMAT_JSON && isatty(STDOUT_FILENO);
    t.authorization = ctl_http_authorization(c);
    add_peers(&t);
    setvbuf(stdout, NULL, _IOFBF, BUFSIZ); /* A frame that is written line by line flickers. */
    if (t.refreshes)
        watch_keyboard(&t);
    if (!show(&t))
        die(&t);
    if (t.refreshes)
        refresh(&t);
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag flags[] = {
    {.name = "interval",
     .type = CTL_FLAG_DURATION,
     .initial = "2s",
     .usage = "time between refreshes"},
    CTL_BOOL("once", "print once and exit, also at a terminal"),
    CTL_INT("rows", "10", "rows per table, 1 to 50; unless given, a refreshing screen is filled"),
    CTL_STRING("sort", "requests", "column to sort by: requests, writes, in or out"),
    CTL_FLAGS_END,
};
const struct ctl_command cmd_top = {
    .use = "top [options]",
    .needs_whole_name = true,
    .summary = "Show the busiest clients, users and prefixes, and the largest prefixes",
    .description = "Refreshes at a terminal until q or Ctrl-C, and prints once otherwise. With "
                   "authentication enabled, it needs the root role.",
    .flags = flags,
    .run = run_top,
};
