#include "admin/cli/output.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include "lib/cli/terminal.h"
#include "lib/util/buf.h"
#include "lib/util/text/go_text.h"
#include "lib/util/process/pod.h"
#include "lib/util/xmalloc.h"

enum { WAITING_REPEAT_S = 10 };

static struct {
    const char *command;
    bool json, has_result, is_usage, is_catching;
    bool may_change, has_changed;
    struct buf errors, warnings;
    char *waiting;
    time_t waiting_since;
} output = {.command = ""};

PRINTF_LIKE(1, 0) static char *format(const char *fmt, va_list args)
{
    char *text;

    if (vasprintf(&text, fmt, args) < 0)
        PANIC("out of memory");
    return text;
}

/* Declares `text`, formatted from the variable arguments after `fmt`. */
#define FORMAT_TEXT(text, fmt)                                                                     \
    CLEANUP(freep) char *text = NULL;                                                              \
    do {                                                                                           \
        va_list args_;                                                                             \
        va_start(args_, fmt);                                                                      \
        (text) = format(fmt, args_);                                                               \
        va_end(args_);                                                                             \
    } while (0)

void admin_output_open(const char *command, bool json)
{
    output.command = command;
    output.json = json;
}

int admin_output_close(int result)
{
    if (result < 0 && output.json && !output.has_result) {
        CLEANUP(buf_fini) struct buf text = BUF_INIT;

        go_text_json(&text, buf_bytes(&output.errors));
        printf("{\"error\":%.*s}\n", (int)text.len, (const char *)text.data);
    }
    if ((fflush(stdout) != 0 || ferror(stdout)) && result >= 0)
        result = admin_fail("cannot write the result: %s", strerror(errno));
    buf_fini(&output.errors);
    free(TAKE(output.waiting));
    if (result >= 0)
        return result;
    return output.is_usage ? ADMIN_EXIT_USAGE : ADMIN_EXIT_FAILURE;
}

bool admin_wants_json(void)
{
    return output.json;
}

void admin_progress(const char *fmt, ...)
{
    FORMAT_TEXT(text, fmt);
    if (!output.is_catching)
        fprintf(stderr, "%s\n", text);
}

void admin_warn(const char *fmt, ...)
{
    FORMAT_TEXT(text, fmt);
    if (output.is_catching) {
        if (output.warnings.len > 0 &&
            memmem(output.warnings.data, output.warnings.len, text, strlen(text)) != NULL)
            return;
        buf_appendf(&output.warnings, "%s\n", text);
    }
    fprintf(stderr, "Warning: %s\n", text);
}

void admin_waiting(const char *fmt, ...)
{
    FORMAT_TEXT(text, fmt);
    if (output.waiting != NULL && strcmp(output.waiting, text) == 0 &&
        time(NULL) - output.waiting_since < WAITING_REPEAT_S)
        return;
    fprintf(stderr, "%s\n", text);
    free(output.waiting);
    output.waiting = TAKE(text);
    output.waiting_since = time(NULL);
}

int admin_fail(const char *fmt, ...)
{
    FORMAT_TEXT(text, fmt);
    if (!output.is_catching)
        fprintf(stderr, "conclave%s%s: %s\n", *output.command != '\0' ? " " : "", output.command,
                text);
    buf_appendf(&output.errors, "%s%s", output.errors.len > 0 ? "\n" : "", text);
    return -1;
}

int admin_fail_usage(const char *fmt, ...)
{
    FORMAT_TEXT(text, fmt);
    output.is_usage = true;
    return admin_fail("%s", text);
}

int admin_fail_path(const char *path, int error)
{
    return admin_fail(
        "%s: %s%s", path, strerror(abs(error)),
        abs(error) == EACCES && geteuid() != 0 && !in_pod() ? "; run this command as root" : "");
}

void admin_catch_begin(void)
{
    output.is_catching = true;
}

char *admin_catch_end(void)
{
    char *text;

    buf_append_u8(&output.errors, '\0');
    text = xstrdup((const char *)output.errors.data);
    buf_clear(&output.errors);
    output.is_catching = false;
    for (char *p = text; (p = strchr(p, '\n')) != NULL;)
        *p = ' ';
    return text;
}

void admin_changed(bool has_changed)
{
    output.may_change = true;
    output.has_changed |= has_changed;
}

int admin_result(json_t *object, const char *fmt, ...)
{
    FORMAT_TEXT(text, fmt);
    if (output.may_change)
        json_object_set_new(object, "changed", json_boolean(output.has_changed));
    if (output.json)
        json_dumpf(object, stdout, JSON_COMPACT);
    puts(output.json ? "" : text);
    output.has_result = true;
    json_decref(object);
    return 0;
}

int admin_confirm(bool yes, const char *fmt, ...)
{
    FORMAT_TEXT(text, fmt);
    fprintf(stderr, "%s\n", text);
    if (yes)
        return 0;
    if (!isatty(STDIN_FILENO))
        return admin_fail("there is no terminal to ask for confirmation; add --yes to proceed");
    return terminal_agrees("Proceed?") ? 0 : admin_fail("not confirmed");
}
