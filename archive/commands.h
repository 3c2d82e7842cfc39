/* The commands. Each returns its exit status, and fills `e` unless that is 0. */
#ifndef CONCLAVE_ARCHIVE_COMMANDS_H
#define CONCLAVE_ARCHIVE_COMMANDS_H

#include "lib/stream/source.h"

enum status {
    STATUS_OK,
    STATUS_FAILED,
    STATUS_USAGE,
    STATUS_NOT_RESTORABLE,
    STATUS_NO_IDENTITY,
    STATUS_FOREIGN,
};

/* Fills `e`, and yields the status. */
#define REFUSE(e, status, ...) (io_fail(e, IO_FAILED, __VA_ARGS__), status)

/* What was not given is NULL. */
struct arguments {
    const char *location, *settings, *state, *endpoint;
    const char *durable; /* a directory that outlasts the state directory */
    const char *output, *to, *timeline, *identity, *authority_output;
    const char *credentials_file; /* This and the identity have a path on each line. */
    const char *reason, *since;
    const char *overdue; /* a timeline whose last rehearsal may not have been recorded */
    uint64_t period_ms;
    bool json, guesses_leases, allows_older_users, deletes;
    bool adds_text;   /* A listing has its text after the line of JSON. */
    bool is_for_keys; /* The caller uses no users, leases or v2 keys. */
};

enum status command_run(const struct arguments *a, struct io_error *e);
enum status command_check(const struct arguments *a, struct io_error *e);
enum status command_prune(const struct arguments *a, struct io_error *e);
enum status command_list(const struct arguments *a, struct io_error *e);
enum status command_fetch(const struct arguments *a, struct io_error *e);
enum status command_changes(const struct arguments *a, struct io_error *e);
enum status command_backup(const struct arguments *a, struct io_error *e);   /* run's child */
enum status command_rehearse(const struct arguments *a, struct io_error *e); /* likewise */
enum status command_note_trial(const struct arguments *a, struct io_error *e);

#endif
