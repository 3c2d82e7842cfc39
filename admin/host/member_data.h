/* The files of this host's member, seen from outside. `wal_dir` is the setting, and may be "". */
#ifndef CONCLAVE_ADMIN_MEMBER_DATA_H
#define CONCLAVE_ADMIN_MEMBER_DATA_H

#include <stdbool.h>
#include "admin/json/trustd_messages.h"
#include "lib/cli/ctl_flags.h"
#include "lib/datadir/layout.h"

#define MEMBER_DIRS_FLAGS(data_dir_usage)                                                          \
    {.name = "data-dir", .type = CTL_FLAG_STRING, .initial = "", .usage = data_dir_usage},         \
    {                                                                                              \
        .name = "wal-dir", .type = CTL_FLAG_STRING, .initial = "",                                 \
        .usage = "with --data-dir: the directory of the WAL, if that is elsewhere"                 \
    }

struct member_dirs {
    const char *data, *wal, *trust; /* The last two may be "". */
    bool is_configured;             /* `data` is this host's own, and may be missing. */
};
/* By those flags, or else by this host's configuration. Reports a failure. */
int member_dirs_choose(struct arena *pool, const struct ctl_args *args, struct member_dirs *ret);
/* Whether a member, a proxy or etcd runs on either directory. */
bool member_data_is_locked(const char *data_dir, const char *wal_dir);
/* No member starts until *ret_fd, which must be -1, is closed. Fails, with a report, if one runs. */
int member_data_lock(const char *data_dir, int *ret_fd);

/* Whether the data is that of a current member in `list`. Data
 * that does not name its member yet counts if the list has a member at `address`. */
bool member_data_is_listed(const char *data_dir, const struct raft_members *list,
                           const char *address);
/* Fails, with a report, if the directory holds anything but a member's or a standby's files. */
int member_data_check_dir(const char *data_dir);
/* Moves the files of a stopped member or standby to set-aside-* on the same disk, and says where.
 * A second call completes an interrupted one. Reports a failure. */
int member_data_move_aside(const char *data_dir, const char *wal_dir);
/* The same, after which this host may bootstrap a cluster again. */
int member_data_set_aside(const char *data_dir, const char *wal_dir);

#endif
