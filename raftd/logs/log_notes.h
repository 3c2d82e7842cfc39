/*
 * This member's notes on the logs of all members, kept durable in member/known-logs.
 */
#ifndef CONCLAVE_RAFTD_LOGS_LOG_NOTES_H
#define CONCLAVE_RAFTD_LOGS_LOG_NOTES_H

#include <stdbool.h>
#include <stdint.h>

struct disk;
struct known_logs;
struct log_notes;
struct raftd_self;

struct log_notes_args {
    const struct raftd_self *self;
    struct disk *disk;
    void (*on_saved)(void *user);
    void *user;
};

/* Reads the file, and therefore blocks. */
struct log_notes *log_notes_new(const struct log_notes_args *args);
/* Writes unsaved notes, and therefore blocks. */
void log_notes_free(struct log_notes *n);

/* The caller may change the notes, and calls log_notes_save sooner or later. */
struct known_logs *log_notes_known(struct log_notes *n);
/* Begins to write the file if that is due. */
void log_notes_save(struct log_notes *n);
/* Declares that the moves so far are no reason to write the file. */
void log_notes_skip_moves(struct log_notes *n);
bool log_notes_is_saving(const struct log_notes *n);
/* Whether the notes are durable up to this value of known_logs.changes. */
bool log_notes_are_durable(const struct log_notes *n, uint64_t changes);

#endif
