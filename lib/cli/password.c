/* See password.h. */
#include "lib/cli/password.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/cli/terminal.h"
#include "lib/util/xmalloc.h"

enum {
    /* A terminal drops what follows the first 4095 bytes of a line, so that length may be cut. */
    LINE_BYTES_MAX = 4094,
    BCRYPT_BYTES_MAX = 72,
};

/* One byte at a time, because a pipe cannot take back what belongs to the next reader. */
static ssize_t read_byte(int fd, char *ret)
{
    ssize_t n;

    while ((n = read(fd, ret, 1)) < 0 && (errno == EINTR || errno == EAGAIN))
        poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, -1);
    return n;
}

char *password_read(int fd, const char **ret_why)
{
    char line[LINE_BYTES_MAX + 1], *password = NULL;
    bool has_nul = false;
    size_t len = 0;
    ssize_t n;

    while ((n = read_byte(fd, &line[len])) == 1 && line[len] != '\n' && len < LINE_BYTES_MAX)
        has_nul |= line[len++] == '\0';
    *ret_why = NULL;
    if (n < 0) {
        *ret_why = strerror(errno);
    } else if (has_nul) {
        *ret_why = "the line contains a NUL byte; save a file as UTF-8, not as UTF-16";
    } else if (n == 1 && line[len] != '\n') {
        *ret_why = "the line is longer than 4094 bytes";
    } else if (n == 1 || len > 0) {
        while (len > 0 && line[len - 1] == '\r')
            len--;
        password = xstrndup(line, len);
    }
    explicit_bzero(line, sizeof(line));
    return password;
}

/* What was typed before the prompt is kept, because scripts send all answers at once. */
char *password_ask(FILE *out, const char *prompt, const char **ret_why)
{
    char *password;

    terminal_disable(ECHO);
    fputs(prompt, out);
    fflush(out);
    password = password_read(STDIN_FILENO, ret_why);
    terminal_restore();
    putc('\n', out);
    return password;
}

/* The words are the server's. Older releases of etcd would ignore the rest instead. */
const char *password_check_new(const char *password)
{
    return strlen(password) > BCRYPT_BYTES_MAX ? "bcrypt: password length exceeds 72 bytes" : NULL;
}
