/* Commands that move a member's files, for messages to suggest. lib/util/advice.h has the rules. */
#ifndef CONCLAVE_DATADIR_ADVICE_H
#define CONCLAVE_DATADIR_ADVICE_H

/* The command after which a stopped member has no data. `wal_dir` is the setting, and may be "". */
char *advice_set_aside(const char *data_dir, const char *wal_dir);
/* The command that moves a WAL into `wal_dir`, and sets aside the one that is there. */
char *advice_move_wal(const char *from, const char *wal_dir);

#endif
