/* See fuzz_input.h. */
#include "tests/fuzz/fuzz_input.h"

#include <ctype.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "lib/util/fs/atomic_file.h"
#include "lib/util/fs/tree.h"

void fuzz_run_part(fuzz_part *const *parts, size_t count, struct bytes input)
{
    size_t part = fuzz_take_byte(&input) % count;

    parts[part](input.len > 0 ? input : BYTES_EMPTY);
}

char *fuzz_text(struct bytes input)
{
    return xstrndup((const char *)input.data, input.len);
}

uint8_t fuzz_take_byte(struct bytes *rest)
{
    if (rest->len == 0)
        return 0;
    *rest = bytes_after(*rest, 1);
    return rest->data[-1];
}

struct bytes fuzz_take_until(struct bytes *rest, const char *separator)
{
    size_t len = strlen(separator);
    const uint8_t *at = rest->len > 0 ? memmem(rest->data, rest->len, separator, len) : NULL;
    struct bytes piece = at != NULL ? bytes_of(rest->data, (size_t)(at - rest->data)) : *rest;

    *rest = bytes_after(*rest, MIN(piece.len + len, rest->len));
    return piece;
}

struct bytes fuzz_fit(struct buf *b)
{
    if (b->len > 0) {
        b->data = xrealloc(b->data, b->len);
        b->cap = b->len;
    }
    return buf_bytes(b);
}

void fuzz_feed(struct bytes input, size_t step, bool (*take)(void *user, struct bytes piece),
               void *user)
{
    while (input.len > 0) {
        size_t len = MIN(step, input.len);
        CLEANUP(freep) void *copy = memcpy(xmalloc(len), input.data, len);

        if (!take(user, bytes_of(copy, len)))
            return;
        input = bytes_after(input, len);
    }
}

static char *dir;

void fuzz_remove_dir(void)
{
    if (dir != NULL)
        tree_remove(dir);
    free(TAKE(dir));
}

/* It is in memory if possible, because each run may write a file. */
const char *fuzz_dir(void)
{
    if (dir == NULL) {
        dir = xasprintf("%s/conclave-fuzz-XXXXXX",
                        access("/dev/shm", W_OK) == 0 ? "/dev/shm" : "/tmp");
        if (mkdtemp(dir) == NULL)
            PANIC("cannot create %s", dir);
        atexit(fuzz_remove_dir);
    }
    return dir;
}

const char *fuzz_file(const char *name, struct bytes content)
{
    static char path[PATH_MAX];

    snprintf(path, sizeof(path), "%s/%s", fuzz_dir(), name);
    if (tree_make_parents(path, 0700) != 0 || atomic_file_write(path, content, 0600, false) != 0)
        PANIC("cannot write %s", path);
    return path;
}

static bool may_lead_out(struct bytes input)
{
    uint8_t last = 0;

    for (size_t i = 0; i < input.len; last = input.data[i++])
        if ((input.data[i] == '.' && last == '.') ||
            (input.data[i] == '/' && !isalnum(last) && last != ':' && last != '/'))
            return true;
    return false;
}

void fuzz_confined(fuzz_part *parse, struct bytes input)
{
    CLEANUP(closep) int before = open(".", O_PATH | O_CLOEXEC);

    if (may_lead_out(input))
        return;
    if (chdir(fuzz_dir()) != 0)
        PANIC("cannot enter %s", fuzz_dir());
    parse(input);
    if (fchdir(before) != 0)
        PANIC("cannot leave %s", fuzz_dir());
}
