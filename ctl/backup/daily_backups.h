/* Finds a moment among the backups that `snapshot backup` has made. Errors end the program. */
#ifndef CONCLAVE_CTL_DAILY_BACKUPS_H
#define CONCLAVE_CTL_DAILY_BACKUPS_H

#include "ctl/backup/snapshot_keys.h"
#include "lib/cli/moment.h"

struct daily_backup {
    char *path;
    int64_t time_ms;
    struct snapshot_span span; /* zero until daily_backups_trace reads it */
    bool ends_history;         /* The retention or a comparison has found that. */
    bool is_continued;         /* A comparison with the next backup has found that. */
};

struct daily_backups {
    struct daily_backup *list; /* oldest first */
    size_t count;
};

/* None if the path is not such a directory. */
struct daily_backups daily_backups_list(const char *path);
void daily_backups_fini(struct daily_backups *d);

/* The index of the newest backup that has the revision, or that had been made by the time. A zeroed
 * moment means the newest. */
size_t daily_backups_choose(struct daily_backups *d, struct moment to);
/* Refuses a time between two backups of different histories: nothing shows which was current then. */
void daily_backups_check_time(struct daily_backups *d, int64_t time_ms);
/* The index of the oldest backup whose history leads to backup `last` without a restore. */
size_t daily_backups_trace(struct daily_backups *d, size_t last);

#endif
