/*
 * See pack.h. age is a child whose input is fed while its output is read. It gets no variable but
 * PATH, and private keys through a descriptor.
 */
#include "lib/stream/pack.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>
#include "lib/stream/compression.h"
#include "lib/util/atomic_file.h"
#include "lib/util/text.h"
#include "lib/util/xmalloc.h"

enum { IDENTITY_BYTES_MAX = 1 << 20, CHILD_FDS = 4 };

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

static int finish(struct age *a, struct io_error *e)
{
    int status = reap(a);
    char text[400] = "";
    const char *why = text;

    if (status == 0 && a->has_all_input)
        return 0;
    if (!WIFEXITED(status) || pread(a->errors, text, sizeof(text) - 1, 0) <= 0)
        return io_fail(e, IO_TRANSIENT, "age ended early (wait status %d)", status);
    text[strcspn(text, "\n")] = '\0';
    if (starts_with(why, "age: error: "))
        why += strlen("age: error: ");
    if (!a->decrypts)
        return io_fail(e, IO_FAILED, "age cannot encrypt: %s", why);
    /* age has one exit status for all failures. Its text about a key file may quote the key. */
    if (strstr(why, "/dev/fd/3") != NULL)
        return io_fail(e, IO_DENIED,
                       "the identity is not an age or SSH private key that age reads");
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
static int spawn(const char *const *argv, const int fds[CHILD_FDS], pid_t *ret)
{
    const char *path = getenv("PATH");
    CLEANUP(freep) char *variable = xasprintf("PATH=%s", path != NULL ? path : "/usr/bin:/bin");
    char *const environment[] = {variable, NULL};
    posix_spawn_file_actions_t actions;
    int error, spare = CHILD_FDS;

    /* In two steps, because one of `fds` may itself be a low number. */
    for (int i = 0; i < CHILD_FDS; i++)
        spare = MAX(spare, fds[i] + 1);
    error = posix_spawn_file_actions_init(&actions);
    for (int i = 0; i < CHILD_FDS && error == 0; i++)
        error = posix_spawn_file_actions_adddup2(&actions, fds[i], spare + i);
    for (int i = 0; i < CHILD_FDS && error == 0; i++)
        error = posix_spawn_file_actions_adddup2(&actions, spare + i, i);
    if (error == 0)
        error = posix_spawn_file_actions_addclosefrom_np(&actions, CHILD_FDS);
    if (error == 0)
        error = posix_spawnp(ret, argv[0], &actions, NULL, (char *const *)argv, environment);
    posix_spawn_file_actions_destroy(&actions);
    return -error;
}

/* The child finds `keys` in /dev/fd/3. */
static struct source *age_start(struct source *in, const char *const *argv, struct bytes keys,
                                struct io_error *e)
{
    struct age *a = xcalloc(1, sizeof(*a));
    CLEANUP(closep) int keys_fd = memfd_create("keys", MFD_CLOEXEC);
    int r, pair[2] = {-1, -1};

    a->source = (struct source){.read = read_age, .free = free_age};
    a->in = in;
    a->decrypts = strcmp(argv[1], "--decrypt") == 0;
    a->errors = memfd_create("errors", MFD_CLOEXEC);
    if (keys_fd < 0 || a->errors < 0 || socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair))
        r = -errno;
    else
        r = file_write_all(keys_fd, keys);
    if (r == 0)
        r = spawn(argv, (const int[]){pair[1], pair[1], a->errors, keys_fd}, &a->pid);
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

static int check_form(const char *recipient, struct io_error *e)
{
    if (strcasestr(recipient, "AGE-SECRET-KEY-") != NULL ||
        strstr(recipient, "PRIVATE KEY") != NULL || starts_with(recipient, "AGE-PLUGIN-"))
        return io_fail(e, IO_FAILED,
                       "the recipient is a private key, which must stay off the cluster; "
                       "`age-keygen -y` or `ssh-keygen -y` prints its public key");
    if (strchr(recipient, '\n') != NULL ||
        !(starts_with(recipient, "age1") || starts_with(recipient, "ssh-ed25519 ") ||
          starts_with(recipient, "ssh-rsa ")))
        return io_fail(e, IO_FAILED,
                       "a recipient must be one public key that starts with age1, ssh-ed25519 or "
                       "ssh-rsa");
    return 0;
}

struct source *pack(struct source *in, const struct pack_options *o, struct io_error *e)
{
    CLEANUP(freep) const char **argv = xcalloc(2 * o->recipient_count + 3, sizeof(char *));
    size_t argc = 0;

    if (o->compress) /* Both levels are fast ones, because this runs beside a member. */
        in = source_compress(in, o->is_hurried ? -7 : 1);
    if (o->recipient_count == 0)
        return in;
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

int pack_check_recipient(const char *recipient, struct io_error *e)
{
    const struct pack_options o = {.recipients = &recipient, .recipient_count = 1};
    CLEANUP(source_freep) struct source *s = pack(source_of_bytes(BYTES_LIT("probe")), &o, e);

    if (s == NULL)
        return -1;
    if (source_copy(s, -1, "", e) == 0)
        return 0;
    if (e->code != IO_FAILED)
        return -1;
    return io_fail(e, IO_FAILED, "age does not accept the recipient; is the public key complete?");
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
    if (source_read_all(in, IDENTITY_BYTES_MAX, ret, e) < 0)
        return -1;
    return ret->len != 0 ? 0 : io_fail(e, IO_DENIED, "the file is empty");
}

int pack_read_identity(const char *path, struct buf *ret, struct io_error *e)
{
    if (strcasestr(path, "AGE-SECRET-KEY-1") != NULL || strstr(path, "PRIVATE KEY") != NULL)
        return io_fail(e, IO_DENIED, "the identity must be the name of a file, not the key itself");
    if (read_keys(path, ret, e) < 0)
        return io_fail(e, IO_DENIED, "cannot read the identity %s: %s", path, e->text);
    return 0;
}

struct source *unpack(struct source *in, const char *name, struct bytes identity,
                      struct io_error *e)
{
    static const char *const argv[] = {"age", "--decrypt", "--identity", "/dev/fd/3", NULL};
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
