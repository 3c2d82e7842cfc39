/* Finds audit logs and reads their lines: files with their rotated and compressed predecessors,
 * directories, pipes and the journal. */
#ifndef CONCLAVE_CTL_AUDIT_LOG_FILES_H
#define CONCLAVE_CTL_AUDIT_LOG_FILES_H

#include "lib/util/buf.h"
#include "lib/util/containers/hmap.h"

/* The caller sets the first three fields, and zeroes the others. */
struct log_files {
    bool (*take_line)(void *user, struct bytes line); /* false: it is not a line of an audit log */
    void *user;
    struct buf *warnings;
    size_t read_count, failed_count;
    struct hmap seen; /* by inode */
};

/* `place` is a path, "-" or "journal". What cannot be read becomes a warning. */
void log_files_read(struct log_files *f, const char *place);
void log_files_fini(struct log_files *f);

/* The value of audit-log in a configuration file (free()). Dies if the log is off. */
char *log_files_configured(const char *config_path);

#endif
