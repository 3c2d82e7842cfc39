#include <criterion/criterion.h>

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/log/log_output.h"
#include "lib/log/log_pump.h"
#include "lib/util/xmalloc.h"

static char path[] = "/tmp/conclave-test-log-XXXXXX";
static char text[16384];

static void make_file(void)
{
    int fd = mkstemp(path);

    cr_assert(fd >= 0);
    close(fd);
}

static void make_empty_file(void)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);

    cr_assert(fd >= 0);
    close(fd);
}

static const char *read_file(void)
{
    FILE *f = fopen(path, "r");
    size_t n;

    cr_assert_not_null(f);
    n = fread(text, 1, sizeof(text) - 1, f);
    text[n] = '\0';
    fclose(f);
    unlink(path);
    return text;
}

static void remove_file(void)
{
    unlink(path);
}

TestSuite(log, .init = make_file, .fini = remove_file, .timeout = 60);

static const struct {
    const char *name;
    enum log_level level;
    bool ok;
} level_rows[] = {
    {"debug", LOG_LEVEL_DEBUG, true},    {"info", LOG_LEVEL_INFO, true},
    {"warn", LOG_LEVEL_WARN, true},      {"error", LOG_LEVEL_ERROR, true},
    {"panic", LOG_LEVEL_PANIC, true},    {"fatal", LOG_LEVEL_PANIC, true},
    {"", LOG_LEVEL_INFO, true},          {"INFO", LOG_LEVEL_INFO, true},
    {"Warn", LOG_LEVEL_WARN, true},      {"DPANIC", LOG_LEVEL_PANIC, true},
    {"warning", LOG_LEVEL_DEBUG, false}, {"info ", LOG_LEVEL_DEBUG, false},
};

Test(log, level_parse)
{
    for (size_t i = 0; i < ARRAY_LEN(level_rows); i++) {
        enum log_level level = LOG_LEVEL_DEBUG;

        cr_assert_eq(log_level_parse(level_rows[i].name, &level), level_rows[i].ok, "row %zu", i);
        cr_assert_eq(level, level_rows[i].level, "row %zu", i);
    }
}

Test(log, text_line)
{
    int year, month, day, hour, minute, second, micro, used = 0;

    cr_assert_eq(log_open("raftd", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, path), 0);
    log_debug("not seen");
    errno = ENOSPC;
    log_warn("odd \"%s\"", "a\nb\x01\x7f\tc");
    cr_assert_eq(errno, ENOSPC);
    log_close();
    read_file();
    cr_assert_eq(sscanf(text, "%4d-%2d-%2d %2d:%2d:%2d.%6d%n", &year, &month, &day, &hour, &minute,
                        &second, &micro, &used),
                 7);
    cr_assert_str_eq(text + used, " W | raftd: odd \"a\\nb\\x01\\x7f\\tc\"\n");
}

Test(log, json_line)
{
    cr_assert_eq(log_open("raftd", LOG_LEVEL_DEBUG, LOG_FORMAT_JSON, path), 0);
    log_debug("odd \"%s\"", "a\\\nb\x01");
    log_close();
    read_file();
    cr_assert_eq(strncmp(text, "{\"level\":\"debug\",\"ts\":\"2", 24), 0);
    cr_assert_not_null(
        strstr(text, "Z\",\"caller\":\"raftd\",\"msg\":\"odd \\\"a\\\\\\nb\\u0001\\\"\"}\n"));
}

Test(log, level_filters_and_changes)
{
    cr_assert_eq(log_open("x", LOG_LEVEL_ERROR, LOG_FORMAT_TEXT, path), 0);
    log_info("one");
    log_set_level(LOG_LEVEL_INFO);
    cr_assert(log_enabled(LOG_LEVEL_INFO));
    cr_assert_not(log_enabled(LOG_LEVEL_DEBUG));
    log_info("two");
    log_close();
    read_file();
    cr_assert_null(strstr(text, "one"));
    cr_assert_not_null(strstr(text, "x: two\n"));
}

Test(log, long_line_and_two_outputs)
{
    char long_text[6001], *both = NULL;

    memset(long_text, 'z', 6000);
    long_text[6000] = '\0';
    cr_assert(asprintf(&both, "%s,%s", path, path) > 0);
    cr_assert_eq(log_open("x", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, both), 0);
    free(both);
    log_error("%s", long_text);
    log_close();
    read_file();
    cr_assert_geq(strlen(text), 12000);
    cr_assert_str_eq(text + strlen(text) - 7, "zzzzzz\n");
}

Test(log, unusable_output)
{
    cr_assert_eq(log_open("x", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, "/nonexistent/dir/file"), -ENOENT);
    cr_assert_eq(log_open("x", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, "/"), -EISDIR);
    log_close();
}

/* "default" is the journal only when stderr really is its stream. */
Test(log, default_output_follows_journal_stream)
{
    int fd = open(path, O_WRONLY | O_APPEND | O_CLOEXEC);

    cr_assert(fd >= 0);
    dup2(fd, STDERR_FILENO);
    close(fd);
    setenv("JOURNAL_STREAM", "1:2", 1);
    cr_assert_eq(log_open("x", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, "default"), 0);
    log_info("to stderr");
    log_finish();
    read_file();
    cr_assert_not_null(strstr(text, "x: to stderr\n"));
}

/* ---- logs that are not read or cannot be written ---- */

/* More than there is room for. */
static void log_a_lot(void)
{
    for (int i = 0; i < 30000; i++)
        log_info("line %d of a log that is behind", i);
}

/* Reads until `text` comes, which is said as soon as there is room. */
static void read_until(int fd, const char *what)
{
    size_t len = 0;

    text[0] = '\0';
    fcntl(fd, F_SETFL, O_NONBLOCK);
    for (;;) {
        ssize_t n = read(fd, text + len, sizeof(text) - 1 - len);

        if (n > 0) {
            len += (size_t)n;
            text[len] = '\0';
        }
        if (strstr(text, what) != NULL)
            return;
        if (len > sizeof(text) / 2) { /* what comes across a border is in the second half */
            memmove(text, text + len / 2, len - len / 2 + 1);
            len -= len / 2;
        }
        log_tell_trouble();
    }
}

/* The description of stderr is shared with others, for whom it must stay as it is. */
Test(log, pipe_that_nobody_reads)
{
    int ends[2], other;

    cr_assert_eq(pipe2(ends, O_CLOEXEC), 0);
    other = dup(ends[1]);
    dup2(ends[1], STDERR_FILENO);
    cr_assert_eq(log_open("x", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, "stderr"), 0);
    log_a_lot();
    cr_assert_eq(fcntl(other, F_GETFL) & O_NONBLOCK, 0);
    read_until(ends[0],
               " lines of this log were dropped: nobody read it, or its disk took too long\n");
    log_info("the last one");
    read_until(ends[0], "the last one\n");
    log_a_lot();
    log_finish(); /* does not wait either */
}

Test(log, what_was_written_is_there_at_the_end)
{
    int ends[2];
    ssize_t n;

    cr_assert_eq(pipe2(ends, O_CLOEXEC), 0);
    dup2(ends[1], STDERR_FILENO);
    close(ends[1]);
    cr_assert_eq(log_open("x", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, "stderr"), 0);
    log_error("why it ends");
    fprintf(stderr, "and what a library says\n");
    log_finish();
    fcntl(ends[0], F_SETFL, O_NONBLOCK);
    n = read(ends[0], text, sizeof(text) - 1);
    cr_assert(n > 0);
    text[n] = '\0';
    cr_assert_not_null(strstr(text, "x: why it ends\nand what a library says\n"));
}

static void read_log_until(const char *what)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);

    cr_assert(fd >= 0);
    read_until(fd, what);
    close(fd);
}

Test(log, full_disk)
{
    unlink(path);
    cr_assert_eq(symlink("/dev/full", path), 0);
    cr_assert_eq(log_open("x", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, path), 0);
    log_info("the first one");
    log_a_lot();
    unlink(path);
    make_empty_file();
    log_reopen();
    read_log_until("x: the first one\n");
    read_log_until(
        " lines of this log are missing, it could not be written: No space left on device\n");
    log_close();
}

static pthread_mutex_t disk = PTHREAD_MUTEX_INITIALIZER;

static ssize_t write_to_hanging_disk(int fd, const void *data, size_t len)
{
    pthread_mutex_lock(&disk);
    pthread_mutex_unlock(&disk);
    return write(fd, data, len);
}

/* Whoever logs goes on, over the rotation of the file too. */
Test(log, disk_that_hangs)
{
    log_pump_write = write_to_hanging_disk;
    pthread_mutex_lock(&disk);
    cr_assert_eq(log_open("x", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, path), 0);
    log_info("the first one");
    log_a_lot();
    log_reopen();
    log_tell_trouble();
    pthread_mutex_unlock(&disk);
    read_log_until("x: the first one\n");
    read_log_until("nobody read it, or its disk took too long\n");
    log_close();
}

/* The disk has room for a part of what is written, and another process's line comes behind that. */
static ssize_t write_a_part(int fd, const void *data, size_t len)
{
    static int calls;

    if (calls++ > 0)
        return write(fd, data, len);
    cr_assert_eq(write(fd, data, len - 1), (ssize_t)len - 1);
    cr_assert_eq(write(fd, "\nof another\n", 12), 12);
    return (ssize_t)len - 1;
}

Test(log, line_that_is_torn)
{
    log_pump_write = write_a_part;
    cr_assert_eq(log_open("x", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, path), 0);
    log_info("one");
    read_log_until("x: one\nof another\n\n2"); /* a line of its own */
    log_close();
    cr_assert_str_eq(strrchr(read_file(), '|'), "| x: one\n");
}

Test(log, renamed_file)
{
    CLEANUP(freep) char *old = xasprintf("%s.old", path);

    cr_assert_eq(log_open("x", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, path), 0);
    log_info("one");
    read_log_until("x: one\n");
    cr_assert_eq(rename(path, old), 0);
    log_info("two");
    make_empty_file();
    log_reopen();
    log_info("three");
    read_log_until("x: three\n");
    log_close();
    cr_assert_null(strstr(read_file(), "one"));
    cr_assert_eq(unlink(old), 0);
}

static struct log_pump *rotated_pump;

/* The file is rotated when the pump has read more than it has written. */
static ssize_t write_and_rotate(int fd, const void *data, size_t len)
{
    log_pump_write = write;
    unlink(path);
    log_pump_reopen(rotated_pump);
    return write(fd, data, len);
}

Test(log, no_line_follows_a_reopen_into_the_old_file)
{
    char lines[PIPE_BUF + sizeof("after\n")];
    int fd;

    memset(lines, 'x', PIPE_BUF - 1);
    strcpy(lines + PIPE_BUF - 1, "\nafter\n");
    log_pump_write = write_and_rotate;
    cr_assert_eq(log_pump_to_file(path, &rotated_pump, &fd), 0);
    cr_assert_eq(write(fd, lines, strlen(lines)), (ssize_t)strlen(lines));
    close(fd);
    while (!log_pump_finish(rotated_pump))
        continue;
    cr_assert_str_eq(read_file(), "after\n");
}

Test(log, file_that_cannot_be_opened_anew)
{
    CLEANUP(freep) char *old = xasprintf("%s.old", path);
    int fd;

    cr_assert_eq(log_open("x", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, path), 0);
    cr_assert_eq(rename(path, old), 0);
    cr_assert_eq(mkdir(path, 0700), 0);
    log_reopen();
    fd = open(old, O_RDONLY | O_CLOEXEC);
    read_until(fd, "cannot be opened anew: Is a directory; its lines go on to the old one\n");
    close(fd);
    log_close();
    cr_assert_eq(rmdir(path), 0);
    cr_assert_eq(unlink(old), 0);
}

/* Several processes write to one place: what is copied together ends with a line. */
static int border_seen;

static ssize_t write_and_look(int fd, const void *data, size_t len)
{
    border_seen += ((const char *)data)[len - 1] != '\n';
    return write(fd, data, len);
}

Test(log, lines_stay_whole)
{
    log_pump_write = write_and_look;
    cr_assert_eq(log_open("x", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, path), 0);
    for (int i = 0; i < 5000; i++)
        log_info("line %d of many", i);
    log_close();
    cr_assert_eq(border_seen, 0);
}

Test(log, fifo_without_a_reader)
{
    int fd;

    unlink(path);
    cr_assert_eq(mkfifo(path, 0600), 0);
    cr_assert_eq(log_open("x", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, path), 0);
    log_a_lot();
    fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    read_until(fd, " lines of this log were dropped: nobody read it, or its disk took too long\n");
    close(fd);
    log_close();
}

Test(log, journal_that_is_busy)
{
    static const char entry[] =
        "MESSAGE\n\3\0\0\0\0\0\0\0a\nb\nPRIORITY=4\nSYSLOG_IDENTIFIER=raftd\n";
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    ssize_t n;

    unlink(path);
    snprintf(address.sun_path, sizeof(address.sun_path), "%s", path);
    cr_assert_eq(bind(fd, (struct sockaddr *)&address, sizeof(address)), 0);
    log_journal_path = path;
    cr_assert_eq(log_open("raftd", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, "systemd/journal"), 0);
    for (int i = 0; i < 10000; i++)
        log_warn("a\nb");
    n = recv(fd, text, sizeof(text), 0);
    cr_assert_eq(n, (ssize_t)sizeof(entry) - 1);
    cr_assert_arr_eq(text, entry, sizeof(entry) - 1);
    do {
        n = recv(fd, text, sizeof(text) - 1, MSG_DONTWAIT);
        if (n < 0)
            log_tell_trouble();
        text[MAX(n, 0)] = '\0';
    } while (n <= 17 || strstr(text + 16, "lines of this log were dropped") == NULL);
    log_close();
    close(fd);
}
