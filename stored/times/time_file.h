/*
 * Keeps a record in member/times, by a worker. The file has a header and then the marks in the
 * order of their changes, each with a CRC-32C. It is rewritten when half of it is outdated.
 *
 * No entry depends on the file, so a failure is only logged: the other members have the marks too.
 */
#ifndef CONCLAVE_STORED_TIMES_TIME_FILE_H
#define CONCLAVE_STORED_TIMES_TIME_FILE_H

#include <stdbool.h>
#include <stdint.h>

struct loop;
struct time_file;
struct time_record;

struct time_file_args {
    struct loop *loop;
    const char *member_dir;     /* copied */
    struct time_record *record; /* empty; outlives the file, which follows its changes */
    bool no_fsync;
};

/* Fills the record. *ret_uptime_ms is the highest uptime in the file. */
struct time_file *time_file_open(const struct time_file_args *args, int64_t *ret_uptime_ms);
/* Writes what is left and the uptime, and blocks for that. Accepts NULL. */
void time_file_close(struct time_file *f, int64_t uptime_ms);

/* Names the history that the member is in. Nothing is written before that. If the file is of
 * another history, the record is emptied and the result is false. */
bool time_file_claim(struct time_file *f, uint64_t cluster_id, uint64_t incarnation);
/* Saves the uptime without a mark. */
void time_file_note_uptime(struct time_file *f, int64_t uptime_ms);

#endif
