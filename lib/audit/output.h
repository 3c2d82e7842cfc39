/*
 * The file or the journal that audit lines go to. Everything here may block, and is for the thread
 * of queue.h. Several processes may append to one file: each write holds whole lines.
 */
#ifndef CONCLAVE_AUDIT_OUTPUT_H
#define CONCLAVE_AUDIT_OUTPUT_H

#include <stdbool.h>
#include <sys/stat.h>
#include "lib/log/log_output.h"
#include "lib/util/buf.h"

struct audit_output {
    char *path; /* NULL: the journal */
    int fd;     /* of the file; -1: not open yet */
    struct stat opened;
    bool syncs;   /* a line of a file counts as written only when it is durable */
    bool is_torn; /* the file ends within a line */
    struct log_output journal;
    struct buf entry;
};

/* `path` is copied. A file is opened by the first write. */
void audit_output_init(struct audit_output *o, const char *path, bool syncs);
void audit_output_fini(struct audit_output *o);
/* The file's disk has less than a tenth free, and less than 1 GiB. */
bool audit_output_is_low_on_space(const struct audit_output *o);
/* Opens the path again. Returns 0, or a negative errno and keeps the old file. */
int audit_output_reopen(struct audit_output *o);
/* Writes lines from the front of *lines and removes them from it. Returns 0 when none is left, or a
 * negative errno; -EAGAIN means that the reader is slow. */
int audit_output_write(struct audit_output *o, struct bytes *lines);

#endif
