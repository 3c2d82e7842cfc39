/*
 * See pack.h. age is a child whose input is fed while its output is read. It gets no variable but
 * PATH, and private keys through descriptors, because it reads only one SSH key from a file.
 */
#include "lib/stream/pack.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>
#include "lib/stream/compression.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/text/text.h"
#include "lib/util/text/text_file.h"
#include "lib/util/xmalloc.h"

#define KEY_PATH "\"/dev/fd/" /* as age quotes it */

enum { IDENTITY_BYTES_MAX = 1 << 20, KEY_FILES_MAX = 64, FIRST_KEY_FD = 3 };

struct age {
    struct source source;
    struct source *in;
    bool decrypts;
    pid_t pid;   /* 0 once it has exited */
    int socket;  /* its input and output; unlike a pipe, it raises no SIGPIPE */
    int errors;  /* a file in memory */
    bool is_fed; /* it has all input, or takes no more */
    bool has_all_input;
    struct bytes unsent;
    uint8_t chunk[SOURCE_CHUNK_BYTES];
};

static int reap(struct age *a)
{
    int status = -1;

    TEMP_FAILURE_RETRY(waitpid(a->pid, &status, 0));
    a->pid = 0;
    return status;
}

/* age quotes the name of a key's file, and then perhaps a text that it refuses, which may be most of a
 * private key. Returns what lies between them. */
static const char *without_keys(char *why)
{
    size_t len;

    for (char *path; (path = strstr(why, KEY_PATH)) != NULL &&
                     memchr(why, '"', (size_t)(path - why)) == NULL;) {
        why = path + strlen(KEY_PATH);
        why += strspn(why, "0123456789\": ");
    }
    for (len = strcspn(why, "\""); len > 0 && strchr(": ", why[len - 1]) != NULL;)
        len--;
    why[len] = '\0';
    return why;
}

static int finish(struct age *a, struct io_error *e)
{
    int status = reap(a);
    char text[400] = "";
    char *why = text;

    if (status == 0 && a->has_all_input)
        return 0;
    if (!WIFEXITED(status) || pread(a->errors, text, sizeof(text) - 1, 0) <= 0)
        return io_fail(e, IO_TRANSIENT, "age ended early (wait status %d)", status);
    text[strcspn(text, "\n")] = '\0';
    if (starts_with(why, "age: error: "))
        why += strlen("age: error: ");
    /* age has one exit status for all failures. */
    if (strstr(why, KEY_PATH) != NULL)
        return io_fail(e, IO_DENIED, "it is not an age or SSH private key (age: %s)",
                       without_keys(why));
    if (!a->decrypts)
        return io_fail(e, IO_FAILED, "age cannot encrypt: %s", without_keys(why));
    if (strstr(why, "identit") != NULL || strstr(why, "passphrase") != NULL ||
        strstr(why, "SSH key") != NULL)
        return io_fail(e, IO_DENIED, "age cannot decrypt the data: %s", why);
    return io_fail(e, IO_CORRUPT, "the encrypted data is truncated or corrupt (age: %s)", why);
}

static int feed(struct age *a, struct io_error *e)
{
    ssize_t n;

    if (a->unsent.len == 0) {
        n = source_read(a->in, a->chunk, sizeof(a->chunk), e);
        if (n < 0)
            return -1;
        a->unsent = bytes_of(a->chunk, (size_t)n);
    }
    if (a->unsent.len == 0) {
        a->is_fed = a->has_all_input = true;
        shutdown(a->socket, SHUT_WR);
        return 0;
    }
    n = send(a->socket, a->unsent.data, a->unsent.len, MSG_NOSIGNAL | MSG_DONTWAIT);
    if (n > 0)
        a->unsent = bytes_of(a->unsent.data + n, a->unsent.len - (size_t)n);
    else if (errno != EAGAIN && errno != EINTR)
        a->is_fed = true; /* Its exit status says why. */
    return 0;
}

static ssize_t read_age(struct source *s, void *to, size_t len, struct io_error *e)
{
    struct age *a = CONTAINER_OF(s, struct age, source);

    while (a->pid != 0) {
        struct pollfd p = {.fd = a->socket, .events = a->is_fed ? POLLIN : POLLIN | POLLOUT};
        ssize_t n = recv(a->socket, to, len, MSG_DONTWAIT);

        if (n > 0)
            return n;
        if (n == 0 || errno == ECONNRESET)
            return finish(a, e);
        if ((errno != EAGAIN || poll(&p, 1, -1) < 0) && errno != EINTR)
            return io_fail_errno(e, errno, "age");
        if (!a->is_fed && (p.revents & POLLOUT) && feed(a, e) < 0)
            return -1;
    }
    return 0;
}

static void free_age(struct source *s)
{
    struct age *a = CONTAINER_OF(s, struct age, source);

    if (a->pid != 0) {
        kill(a->pid, SIGKILL);
        reap(a);
    }
    closep(&a->socket);
    closep(&a->errors);
    source_free(a->in);
    explicit_bzero(a->chunk, sizeof(a->chunk));
    free(a);
}

/* Gives the child `fds` as its descriptors from 0 on. Returns 0 or a negative errno. */
static int spawn(const char *const *argv, const int *fds, int count, pid_t *ret)
{
    const char *path = getenv("PATH");
    CLEANUP(freep) char *variable = xasprintf("PATH=%s", path != NULL ? path : "/usr/bin:/bin");
    char *const environment[] = {variable, NULL};
    posix_spawn_file_actions_t actions;
    int error, spare = count;

    /* In two steps, because one of `fds` may itself be a low number. */
    for (int i = 0; i < count; i++)
        spare = MAX(spare, fds[i] + 1);
    error = posix_spawn_file_actions_init(&actions);
    for (int i = 0; i < count && error == 0; i++)
        error = posix_spawn_file_actions_adddup2(&actions, fds[i], spare + i);
    for (int i = 0; i < count && error == 0; i++)
        error = posix_spawn_file_actions_adddup2(&actions, spare + i, i);
    if (error == 0)
        error = posix_spawn_file_actions_addclosefrom_np(&actions, count);
    if (error == 0)
        error = posix_spawnp(ret, argv[0], &actions, NULL, (char *const *)argv, environment);
    posix_spawn_file_actions_destroy(&actions);
    return -error;
}

/* Adds --identity for each file in `keys`, where a NUL ends one. Returns as spawn does. */
static int spawn_with_keys(struct age *a, const char *const *words, struct bytes keys, int socket)
{
    int fds[FIRST_KEY_FD + KEY_FILES_MAX] = {socket, socket, a->errors}, count = FIRST_KEY_FD,
                           r = 0;
    char flags[ARRAY_LEN(fds)][32];
    CLEANUP(freep) const char **argv = NULL;
    size_t argc = 0;

    while (words[argc] != NULL)
        argc++;
    argv = memcpy(xcalloc(argc + KEY_FILES_MAX + 1, sizeof(*argv)), words, argc * sizeof(*argv));
    for (size_t at = 0; at < keys.len && r == 0 && count < (int)ARRAY_LEN(fds); count++) {
        size_t len = strnlen((const char *)keys.data + at, keys.len - at);

        fds[count] = memfd_create("keys", MFD_CLOEXEC);
        r = fds[count] < 0 ? -errno : file_write_all(fds[count], bytes_of(keys.data + at, len));
        snprintf(flags[count], sizeof(flags[count]), "--identity=/dev/fd/%d", count);
        argv[argc++] = flags[count];
        at += len + 1;
    }
    if (r == 0)
        r = spawn(argv, fds, count, &a->pid);
    while (count > FIRST_KEY_FD)
        closep(&fds[--count]);
    return r;
}

static struct source *age_start(struct source *in, const char *const *argv, struct bytes keys,
                                struct io_error *e)
{
    struct age *a = xcalloc(1, sizeof(*a));
    int r, pair[2] = {-1, -1};

    a->source = (struct source){.read = read_age, .free = free_age};
    a->in = in;
    a->decrypts = strcmp(argv[1], "--decrypt") == 0;
    a->errors = memfd_create("errors", MFD_CLOEXEC);
    if (a->errors < 0 || socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair))
        r = -errno;
    else
        r = spawn_with_keys(a, argv, keys, pair[1]);
    a->socket = pair[0];
    closep(&pair[1]);
    if (r == 0)
        return &a->source;
    if (r == -ENOENT)
        io_fail(e, IO_FAILED, "the program age is not installed; it is in the package age");
    else
        io_fail_errno(e, -r, "cannot run age");
    a->pid = 0;
    source_free(&a->source);
    return NULL;
}

/* age would take a private key as the comment of an SSH key, and would ignore a second line. */
static int check_form(const char *recipient, struct io_error *e)
{
    if (strcasestr(recipient, "SECRET-KEY-") != NULL || strstr(recipient, "PRIVATE KEY") != NULL ||
        strstr(recipient, "AGE-PLUGIN-") != NULL)
        return io_fail(e, IO_FAILED,
                       "the recipient is a private key, which must stay off the cluster; "
                       "`age-keygen -y` or `ssh-keygen -y` prints its public key");
    if (strchr(recipient, '\n') != NULL)
        return io_fail(e, IO_FAILED, "a recipient must be one public key");
    return 0;
}

static size_t count_nuls(const struct buf *b)
{
    size_t count = 0;

    for (size_t i = 0; i < b->len; i++)
        count += b->data[i] == '\0';
    return count;
}

struct source *pack(struct source *in, const struct pack_options *o, struct io_error *e)
{
    CLEANUP(freep) const char **argv = NULL;
    size_t argc = 0;

    if (o->compress) /* Both levels are fast ones, because this runs beside a member. */
        in = source_compress(in, o->is_hurried ? -7 : 1);
    if (o->recipient_count == 0)
        return in;
    argv = xcalloc(2 * o->recipient_count + 3, sizeof(*argv));
    argv[argc++] = "age";
    argv[argc++] = "--encrypt";
    /* Not in a file of recipients, where age would skip a key that it does not support. */
    for (size_t i = 0; i < o->recipient_count; i++) {
        if (check_form(o->recipients[i], e) < 0) {
            source_free(in);
            return NULL;
        }
        argv[argc++] = "--recipient";
        argv[argc++] = o->recipients[i];
    }
    return age_start(in, argv, BYTES_EMPTY, e);
}

bool pack_has_key_in_comment(const char *recipient)
{
    const char *data = strpbrk(recipient, " \t");
    const char *comment = data != NULL ? strpbrk(data + strspn(data, " \t"), " \t") : NULL;

    return comment != NULL && (strstr(comment, "age1") != NULL || strstr(comment, "AAAA") != NULL);
}

int pack_check_recipient(const char *recipient, struct io_error *e)
{
    const struct pack_options o = {.recipients = &recipient, .recipient_count = 1};
    CLEANUP(source_freep) struct source *s = pack(source_of_bytes(BYTES_LIT("probe")), &o, e);

    return s != NULL ? source_copy(s, -1, "", e) : -1;
}

bool pack_is_own_recipient(const char *recipient, struct bytes identity)
{
    const struct pack_options o = {.recipients = &recipient, .recipient_count = 1};
    CLEANUP(source_freep) struct source *s = NULL;
    struct io_error e;

    /* A plugin's recipient has the form age1NAME1DATA, and DATA never has a 1. */
    if (starts_with(recipient, "age1") && strchr(recipient + strlen("age1"), '1') != NULL)
        return false;
    /* A member of 0.4.0 also encrypts to a key in the comment of an SSH key. */
    if (pack_has_key_in_comment(recipient))
        return false;
    s = pack(source_of_bytes(BYTES_LIT("probe")), &o, &e);
    if (s != NULL)
        s = unpack(s, "", identity, &e);
    return s != NULL && source_copy(s, -1, "", &e) == 0;
}

const char *pack_suffix(const struct pack_options *o)
{
    if (o->recipient_count != 0)
        return o->compress ? ".zst.age" : ".age";
    return o->compress ? ".zst" : "";
}

bool name_is_encrypted(const char *name)
{
    const char *dot = strrchr(name, '.');

    return dot != NULL && strcmp(dot, ".age") == 0;
}

static int read_keys(const char *path, struct buf *ret, struct io_error *e)
{
    static const char *const argv[] = {"age", "--decrypt", NULL};
    CLEANUP(source_freep) struct source *in = source_open(path, e);
    enum format format;

    if (in == NULL || source_format(in, &format, e) < 0)
        return -1;
    if (format == FORMAT_AGE && (in = age_start(in, argv, BYTES_EMPTY, e)) == NULL)
        return -1;
    return source_read_all(in, IDENTITY_BYTES_MAX, ret, e);
}

/* Other failures, such as a missing age, matter only once something has to be decrypted. A plugin may
 * need a device or a person, so it is not tried. */
static bool is_refused(const struct buf *key, struct io_error *e)
{
    static const char *const argv[] = {"age", "--encrypt", NULL};
    CLEANUP(source_freep) struct source *s = NULL;

    if (memmem(key->data, key->len, "AGE-PLUGIN-", strlen("AGE-PLUGIN-")) != NULL)
        return false;
    s = age_start(source_of_bytes(BYTES_LIT("probe")), argv, buf_bytes(key), e);
    return s != NULL && source_copy(s, -1, "", e) < 0 && e->code == IO_DENIED;
}

static int add_keys(const char *path, struct buf *ret, struct io_error *e)
{
    CLEANUP(buf_fini_secret) struct buf file = BUF_INIT;

    if (read_keys(path, &file, e) < 0)
        return -1;
    if (text_file_decode(&file) != 0)
        return io_fail(e, IO_DENIED, TEXT_FILE_REFUSAL);
    if (file.len == 0)
        return io_fail(e, IO_DENIED, "the file is empty");
    if (is_refused(&file, e))
        return -1;
    buf_append_secret(ret, file.data, file.len + 1);
    return 0;
}

int pack_read_identity(const char *paths, struct buf *ret, struct io_error *e)
{
    CLEANUP(freep) char *copy = xstrdup(paths);

    if (strcasestr(paths, "AGE-SECRET-KEY-1") != NULL || strstr(paths, "PRIVATE KEY") != NULL)
        return io_fail(e, IO_DENIED, "the identity must be the name of a file, not the key itself");
    for (char *rest = copy, *path; (path = strsep(&rest, "\n")) != NULL;) {
        if (*path == '\0')
            return io_fail(e, IO_DENIED, "the name of an identity is empty");
        if (add_keys(path, ret, e) < 0)
            return io_fail(e, IO_DENIED, "cannot read the identity %s: %s", path, e->text);
    }
    return count_nuls(ret) <= KEY_FILES_MAX
               ? 0
               : io_fail(e, IO_DENIED, "give at most %d identities", KEY_FILES_MAX);
}

struct source *unpack(struct source *in, const char *name, struct bytes identity,
                      struct io_error *e)
{
    static const char *const argv[] = {"age", "--decrypt", NULL};
    enum format format = FORMAT_PLAIN;
    int r = source_format(in, &format, e);

    if (r == 0 && format == FORMAT_AGE && identity.len == 0)
        r = io_fail(e, IO_DENIED, "the data is encrypted; name the private key with --identity");
    if (r == 0 && format != FORMAT_AGE && name_is_encrypted(name))
        r = io_fail(e, IO_CORRUPT, "the data is not encrypted, although its name ends in .age");
    if (r < 0) {
        source_free(in);
        return NULL;
    }
    if (format == FORMAT_AGE)
        in = age_start(in, argv, identity, e);
    return in != NULL ? source_decompress(in, e) : NULL;
}
