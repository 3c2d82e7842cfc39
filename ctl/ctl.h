/*
 * What the commands of conclavectl share: the run (struct ctl), how it ends, its client.
 *
 * The program does one command and exits, so a command that fails ends the process with
 * ctl_die; exit codes are etcdctl's.
 */
#ifndef CONCLAVE_CTL_CTL_H
#define CONCLAVE_CTL_CTL_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>
#include "lib/cli/ctl_flags.h"
#include "lib/grpc/grpc_channel.h"
#include "lib/util/macros.h"

enum ctl_exit {
    CTL_EXIT_SUCCESS = 0,
    CTL_EXIT_ERROR = 1,
    CTL_EXIT_BAD_CONNECTION = 2,
    CTL_EXIT_INVALID_INPUT = 3,
    CTL_EXIT_BAD_FEATURE = 4,
    CTL_EXIT_INTERRUPTED = 5,
    CTL_EXIT_LOCK_TIMEOUT = 75, /* These three are our own, and rare among other programs. */
    CTL_EXIT_LOCK_LOST = 76,
    CTL_EXIT_KEYS_LEFT = 77,
    CTL_EXIT_BAD_ARGS = 128,
};

enum ctl_format {
    CTL_FORMAT_SIMPLE,
    CTL_FORMAT_JSON,
    CTL_FORMAT_FIELDS,
    CTL_FORMAT_TABLE,
    CTL_FORMAT_PROTOBUF,
};

struct loop;
struct tls_context;
struct ctl_secure; /* TLS files and choices, see ctl_secure.h */

struct ctl {
    struct loop *loop;
    struct ctl_args *args;
    const struct ctl_help_conf *help;
    int argc; /* the whole command line, for messages */
    char **argv;
    /* from the global flags, once ctl_globals or ctl_connect was called */
    bool globals_read;
    enum ctl_format format;
    bool hex;
    bool is_quiet;     /* set by a command that reports unreachable endpoints itself */
    bool defers_login; /* set by a command that must start while the cluster is unreachable */
    bool
        is_socket_implied; /* the only endpoint is the admin socket, which the user has not named */
    char **endpoints;
    size_t endpoint_count;
    uint64_t dial_ns, command_ns; /* 0: no limit */
    uint64_t keepalive_ms, keepalive_timeout_ms;
    uint64_t request_bytes_max, answer_bytes_max; /* 0: not given */
    char *user, *password;
    struct tls_context *tls;
    const char *tls_name; /* what certificates must be for; NULL: the host of the endpoint */
    struct grpc_channel *client;
    bool is_offline; /* etcdutl: of the global flags only write-out exists, and no variables */
};

/* "Error: text" on standard error, and the end. */
NORETURN void ctl_die(enum ctl_exit code, const char *fmt, ...) PRINTF_LIKE(2, 3);
NORETURN void ctl_exit(int code);
/* What was printed goes out now. Ends the program when it cannot: by SIGPIPE when its reader has
 * left, so that "watch ... | head -1" ends. */
void ctl_flush(void);

extern const struct ctl_flag ctl_global_flags[];
extern const struct ctl_command ctl_root;
extern const struct ctl_help_conf ctl_help;
extern const struct ctl_help_conf etcdutl_help; /* etcdutl.c */

/* ctl_globals.c: environment, formats, endpoints, TLS files, user. Dies when they are wrong. */
void ctl_globals(struct ctl *c);
/* Instead of that, for a run without a cluster: only the environment and the formats. */
void ctl_output_globals(struct ctl *c);
/* NULL: plain text. Dies (exit code 128) when the files do not do. */
struct tls_context *ctl_secure_context(const struct ctl_secure *secure);
/* Appends those of a list that is separated by commas. */
void ctl_add_endpoints(struct ctl *c, const char *text);
/* The client of all endpoints, authenticated where a user is given. */
struct grpc_channel *ctl_connect(struct ctl *c);
/* Another client, of one endpoint; NULL and *ret_error instead of dying. */
struct grpc_channel *ctl_connect_one(struct ctl *c, char *endpoint, struct grpc_error *ret_error);

/* A command's answer (protobuf_c_message_free_unpacked), within --command-timeout; dies with the
 * server's words and CTL_EXIT_ERROR. */
void *ctl_ask(struct ctl *c, const struct etcd_method *method, const void *request);
/* The same, but returns the code instead of dying; *ret is set on 0. */
int ctl_try(struct ctl *c, const struct etcd_method *method, const void *request,
            ProtobufCMessage **ret, struct grpc_error *ret_error);
void ctl_answer_free(void *answer);

/* The only positional argument; dies with `error` when there is none, or another one. */
const char *ctl_only_arg(const struct ctl_args *a, const char *error);
/* For a message to be sent, whose strings are not const; still the caller's. */
char *ctl_string(const char *text);
/* The same as bytes. */
ProtobufCBinaryData ctl_data(const char *text);
/* The end of the range of all keys with this prefix: free(data) when not the one byte zero. */
ProtobufCBinaryData ctl_prefix_end(ProtobufCBinaryData prefix);
/* "from key" and "everything" are the one byte zero. */
ProtobufCBinaryData ctl_zero_byte(void);
/* Reads all of standard input. */
char *ctl_read_stdin(size_t *ret_len);
/* Words of a line: blanks separate, "..." with escapes, '...' as it is. *ret: free items and list.
 * 0 or -EINVAL. */
int ctl_split_words(const char *line, char ***ret, size_t *ret_count);
void ctl_words_free(char **words, size_t count);
/* Runs a command with these extra "NAME=value" and waits, turning the loop meanwhile (NULL: not):
 * its exit code, or 128 + signal. -1 and *ret_error when it could not be started. */
int ctl_run(struct loop *loop, const char *const *argv, const char *const *env, size_t env_count,
            char **ret_error);
enum {
    CTL_SPAWN_NO_INPUT = 1,
    CTL_SPAWN_NO_OUTPUT = 2, /* standard error stays */
    CTL_SPAWN_OWN_GROUP = 4,
    CTL_SPAWN_TIED = 8, /* it starts with no signal blocked, and is killed when this process dies */
};
/* The same without waiting: its process id, or -1 and *ret_error. */
pid_t ctl_spawn(const char *const *argv, const char *const *env, size_t env_count, unsigned flags,
                char **ret_error);
/* The same, and `hook` runs in the new process just before the program; false ends that process. */
struct ctl_spawn_hook {
    bool (*run)(void *user);
    void *user;
};
pid_t ctl_spawn_hooked(const char *const *argv, const char *const *env, size_t env_count,
                       unsigned flags, struct ctl_spawn_hook hook, char **ret_error);
char *ctl_libexec_path(const char *name); /* of one of our programs; free() */
/* conclave-restore with the arguments from argv[1] on, ended by NULL: its exit code. */
int ctl_run_restore(const char **argv);
char *ctl_signal_text(int signum); /* "signal: killed"; free() */
/* Reads one line of standard input (free()); with a prompt, a terminal does not echo it. NULL at
 * the end of the input. Dies if the line cannot be taken whole. */
char *ctl_read_password(const char *prompt);

#endif
