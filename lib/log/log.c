/*
 * A line is built in one buffer and written with one write(2) per output, so lines of threads and
 * of processes that append to one file do not mix. What a message contains came from clients now
 * and then: control characters are escaped, so nobody forges a line. A log that cannot be written
 * is no reason to stop serving, nor to wait: lines that were lost are counted (log_output.h), and
 * the next one that can be written comes behind a line that says how many.
 *
 * Before log_open everything goes to stderr as text.
 */
#include "lib/log/log.h"

#include <errno.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <syslog.h>
#include <time.h>
#include <unistd.h>
#include "lib/log/log_output.h"
#include "lib/log/log_pump.h"
#include "lib/log/log_relay.h"
#include "lib/util/buf.h"
#include "lib/util/bytes.h"
#include "lib/util/text/mask.h"
#include "lib/util/xmalloc.h"

/* syslog.h owns the names LOG_*; ours are LOG_LEVEL_* */

enum {
    OUTPUTS_MAX = 8,
    /* a datagram has a limit, and a longer line is nobody's intention */
    JOURNAL_MESSAGE_BYTES_MAX = 64 << 10,
};

static struct {
    char *name;
    atomic_int level;
    enum log_format format;
    pthread_mutex_t lock; /* of the outputs */
    struct log_output outputs[OUTPUTS_MAX];
    size_t output_count;
    void (*on_reopen)(void *user);
    void *reopen_user;
} state = {.level = LOG_LEVEL_INFO, .lock = PTHREAD_MUTEX_INITIALIZER};

static const struct {
    const char *name;
    char letter;
    int priority;
} levels[] = {
    [LOG_LEVEL_DEBUG] = {"debug", 'D', LOG_DEBUG}, [LOG_LEVEL_INFO] = {"info", 'I', LOG_INFO},
    [LOG_LEVEL_WARN] = {"warn", 'W', LOG_WARNING}, [LOG_LEVEL_ERROR] = {"error", 'E', LOG_ERR},
    [LOG_LEVEL_PANIC] = {"panic", 'C', LOG_CRIT},
};

bool log_level_parse(const char *text, enum log_level *ret)
{
    for (size_t i = 0; i < ARRAY_LEN(levels); i++) {
        if (strcasecmp(text, levels[i].name) == 0) {
            *ret = (enum log_level)i;
            return true;
        }
    }
    if (*text == '\0') { /* as in zap, whose levels are etcd's */
        *ret = LOG_LEVEL_INFO;
        return true;
    }
    if (strcasecmp(text, "fatal") == 0 || strcasecmp(text, "dpanic") == 0) {
        *ret = LOG_LEVEL_PANIC;
        return true;
    }
    return false;
}

void log_set_level(enum log_level level)
{
    atomic_store_explicit(&state.level, (int)level, memory_order_relaxed);
}

bool log_enabled(enum log_level level)
{
    return (int)level >= atomic_load_explicit(&state.level, memory_order_relaxed);
}

int log_open(const char *name, enum log_level level, enum log_format format, const char *outputs)
{
    CLEANUP(freep) char *list = xstrdup(outputs);
    char *save = NULL;
    int r;

    log_close();
    state.name = xstrdup(name);
    state.format = format;
    log_set_level(level);
    for (char *what = strtok_r(list, ", ", &save); what != NULL;
         what = strtok_r(NULL, ", ", &save)) {
        if (state.output_count == OUTPUTS_MAX)
            return -E2BIG;
        r = log_output_open(&state.outputs[state.output_count], what);
        if (r < 0)
            return r;
        state.output_count++;
    }
    return 0;
}

void log_close(void)
{
    struct log_output outputs[OUTPUTS_MAX];
    size_t count;

    pthread_mutex_lock(&state.lock);
    count = state.output_count;
    memcpy(outputs, state.outputs, sizeof(outputs));
    state.output_count = 0;
    free(state.name);
    state.name = NULL;
    state.format = LOG_FORMAT_TEXT;
    pthread_mutex_unlock(&state.lock);
    for (size_t i = 0; i < count; i++) /* which may take a while */
        log_output_close(&outputs[i]);
    log_set_level(LOG_LEVEL_INFO);
}

void log_finish(void)
{
    static atomic_flag is_finishing = ATOMIC_FLAG_INIT;

    while (atomic_flag_test_and_set(&is_finishing))
        pause();
    log_close();
    log_relay_finish();
}

void log_reopen(void)
{
    pthread_mutex_lock(&state.lock);
    for (size_t i = 0; i < state.output_count; i++)
        log_output_reopen(&state.outputs[i]);
    if (state.on_reopen != NULL)
        state.on_reopen(state.reopen_user);
    pthread_mutex_unlock(&state.lock);
}

void log_on_reopen(void (*reopen)(void *user), void *user)
{
    pthread_mutex_lock(&state.lock);
    state.on_reopen = reopen;
    state.reopen_user = user;
    pthread_mutex_unlock(&state.lock);
}

static void put_escaped(struct buf *b, const char *text, bool json)
{
    for (const char *p = text; *p != '\0'; p++) {
        unsigned char c = (unsigned char)*p;

        if (json && (c == '"' || c == '\\')) {
            buf_append_u8(b, '\\');
            buf_append_u8(b, c);
        } else if (c == '\n') {
            buf_append(b, "\\n", 2);
        } else if (c == '\t') {
            buf_append(b, "\\t", 2);
        } else if (c < 0x20 || c == 0x7f) {
            buf_appendf(b, json ? "\\u%04x" : "\\x%02x", c);
        } else {
            buf_append_u8(b, c);
        }
    }
}

static void build_line(struct buf *b, enum log_level level, const char *message)
{
    const char *name = state.name != NULL ? state.name : "conclave";
    struct timespec now;
    struct tm tm;
    char date[32], clock[32];

    clock_gettime(CLOCK_REALTIME, &now);
    gmtime_r(&now.tv_sec, &tm);
    strftime(date, sizeof(date), "%Y-%m-%d", &tm);
    strftime(clock, sizeof(clock), "%H:%M:%S", &tm);
    if (state.format == LOG_FORMAT_JSON) {
        buf_appendf(b, "{\"level\":\"%s\",\"ts\":\"%sT%s.%06ldZ\",\"caller\":\"",
                    levels[level].name, date, clock, now.tv_nsec / 1000);
        put_escaped(b, name, true);
        buf_append_bytes(b, bytes_str("\",\"msg\":\""));
        put_escaped(b, message, true);
        buf_append_bytes(b, bytes_str("\"}\n"));
    } else {
        buf_appendf(b, "%s %s.%06ld %c | %s: ", date, clock, now.tv_nsec / 1000,
                    levels[level].letter, name);
        put_escaped(b, message, false);
        buf_append_u8(b, '\n');
    }
}

static void build_entry(struct buf *b, enum log_level level, const char *message)
{
    uint64_t len = MIN(strlen(message), (size_t)JOURNAL_MESSAGE_BYTES_MAX);

    /* with its length in front a value may have newlines; little-endian */
    buf_append_bytes(b, bytes_str("MESSAGE\n"));
    for (int i = 0; i < 8; i++)
        buf_append_u8(b, (uint8_t)(len >> (8 * i)));
    buf_append(b, message, len);
    buf_appendf(b, "\nPRIORITY=%d\nSYSLOG_IDENTIFIER=%s\n", levels[level].priority,
                state.name != NULL ? state.name : "conclave");
}

static bool write_message(struct log_output *o, enum log_level level, const char *message)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    (o->is_journal ? build_entry : build_line)(&b, level, message);
    return log_output_write(o, buf_bytes(&b));
}

/* True: nothing was lost, or it is told. */
static bool tell_lost(struct log_output *o)
{
    CLEANUP(freep) char *text = NULL;
    uint64_t lost = o->lost;

    if (lost == 0)
        return true;
    text =
        o->why == EAGAIN
            ? xasprintf("%" PRIu64 " lines of this log were dropped: nobody read it, or its disk "
                        "took too long",
                        lost)
            : xasprintf("%" PRIu64 " lines of this log are missing, it could not be written: %s",
                        lost, strerror(o->why));
    if (!write_message(o, LOG_LEVEL_WARN, text)) {
        o->lost = lost; /* this one was none of them */
        return false;
    }
    o->lost = 0;
    return true;
}

static void tell_refusal(struct log_output *o)
{
    int e = o->pump != NULL ? log_pump_take_refusal(o->pump) : 0;
    CLEANUP(freep) char *text = NULL;

    if (e == 0)
        return;
    text = xasprintf("log file %s cannot be opened anew: %s; its lines go on to the old one",
                     o->path, strerror(e));
    (void)write_message(o, LOG_LEVEL_ERROR, text);
}

void log_tell_trouble(void)
{
    int saved = errno;

    pthread_mutex_lock(&state.lock);
    for (size_t i = 0; i < state.output_count; i++) {
        tell_refusal(&state.outputs[i]);
        (void)tell_lost(&state.outputs[i]);
    }
    pthread_mutex_unlock(&state.lock);
    errno = saved;
}

void log_write(enum log_level level, const char *fmt, ...)
{
    static struct log_output before = {.fd = STDERR_FILENO};
    CLEANUP(freep) char *message = NULL;
    va_list ap;
    int n, saved = errno;

    if (!log_enabled(level))
        return;
    va_start(ap, fmt);
    n = vasprintf(&message, fmt, ap);
    va_end(ap);
    if (n < 0) {
        message = NULL;
        return;
    }
    message = mask_url_passwords(message);
    pthread_mutex_lock(&state.lock);
    for (size_t i = 0; i < MAX(state.output_count, (size_t)1); i++) {
        struct log_output *o = state.output_count != 0 ? &state.outputs[i] : &before;

        if (tell_lost(o))
            (void)write_message(o, level, message);
        else
            o->lost++;
    }
    pthread_mutex_unlock(&state.lock);
    errno = saved;
}

void log_to_stderr(enum log_level level, const char *fmt, ...)
{
    CLEANUP(freep) char *text = NULL;
    bool is_journal = log_stderr_is_journal();
    va_list args;
    int r;

    va_start(args, fmt);
    r = vasprintf(&text, fmt, args);
    va_end(args);
    if (r < 0)
        PANIC("out of memory");
    for (char *rest = text, *line; (line = strsep(&rest, "\n")) != NULL;) {
        if (is_journal)
            fprintf(stderr, "<%d>%s\n", levels[level].priority, line);
        else
            fprintf(stderr, "%s\n", line);
    }
}

bool log_bypasses_journal(void)
{
    bool has_journal = false;

    pthread_mutex_lock(&state.lock);
    for (size_t i = 0; i < state.output_count; i++)
        has_journal = has_journal || state.outputs[i].is_journal;
    pthread_mutex_unlock(&state.lock);
    return !has_journal && log_stderr_is_journal();
}
