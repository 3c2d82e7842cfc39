/*
 * The layout of a data directory: which entries are a member's data, and what
 * moves them aside. Old data is never deleted here. All functions block.
 */
#ifndef CONCLAVE_DATADIR_LAYOUT_H
#define CONCLAVE_DATADIR_LAYOUT_H

#include <stdbool.h>
#include <stddef.h>
#include "lib/datadir/names.h"

enum datadir_place {
    DATADIR_TOP = 1 << 0,
    DATADIR_WAL = 1 << 1, /* member/wal, or wal-dir. */
};

enum datadir_mover {
    DATADIR_RESET = 1 << 0,   /* leave and join, to a new set-aside-*. */
    DATADIR_RESTORE = 1 << 1, /* restore, to the next before-restore-N. */
    DATADIR_UNDO = 1 << 2,    /* adopt --undo, to a new set-aside-*. It takes unknown names too. */
    DATADIR_REPLACE = 1 << 3, /* A member becomes a standby; to replaced-member. */
    DATADIR_DISMISS = 1 << 4, /* A learner becomes a standby; to former-learner. */
    DATADIR_REPAIR = 1 << 5,  /* raftd replaces a corrupt WAL; to corrupt.new. */
};

enum datadir_kind {
    DATADIR_AUXILIARY,
    DATADIR_DATA,     /* A host that has it has a member's data. */
    DATADIR_OLD_DATA, /* It was moved aside, and nothing reads it. */
};

struct datadir_entry {
    const char *glob;    /* Relative to the place. */
    unsigned int places; /* enum datadir_place */
    enum datadir_kind kind;
    unsigned int movers; /* enum datadir_mover. What is in member/ or proxy/ moves with that. */
};
extern const struct datadir_entry datadir_entries[];
extern const size_t datadir_entry_count;

/* What a directory was used for decides, not the flags of a later start. Only a standby that is
 * becoming a member has the files of both. */
enum datadir_use { DATADIR_UNUSED, DATADIR_MEMBER, DATADIR_PROXY, DATADIR_BOTH };
enum datadir_use datadir_use_of(const char *data_dir);

/* Whether `dir`/`path` exists. */
bool datadir_has(const char *dir, const char *path);
bool wal_dir_has_segments(const char *wal_dir);
/* Whether there is a WAL or a keyspace, Conclave's or etcd's. `wal_dir` is the setting, or "". */
bool datadir_has_data(const char *data_dir, const char *wal_dir);
/* Whether it has anything but hidden files, lost+found and old data. */
bool datadir_has_files(const char *dir);
/* Whether a member/, under any name, has files that a repair has set aside or was to keep. */
bool member_dir_has_old_data(const char *member_dir);
/* Whether this name belongs in a data directory. */
bool datadir_knows(const char *name);
/* Whether it has other visible files, and is neither a member's nor a proxy's. */
bool datadir_is_foreign(const char *data_dir);

bool datadir_moves(const char *name, enum datadir_place place, enum datadir_mover mover);
/*
 * Durably moves the entries that `mover` takes to a directory inside `dir`, which may be a mount
 * point. A second call completes an interrupted one. Returns 0 or a negative errno. *ret_aside
 * (free()) is that directory, also after a failure, or NULL if there was nothing to move.
 */
int datadir_move_aside(const char *dir, enum datadir_place place, enum datadir_mover mover,
                       char **ret_aside);
/* Durably moves the entries that a restore has built in `dir`/.restore-stage to `dir`. */
int datadir_move_in(const char *dir, enum datadir_place place);

/* advice.c: commands for messages to suggest (free()), by the rules of lib/util/cluster/advice.h. */
/* The command after which a stopped member has no data. `wal_dir` is the setting, and may be "". */
char *advice_set_aside(const char *data_dir, const char *wal_dir);
/* The command that moves a WAL into `wal_dir`, and sets aside the one that is there. */
char *advice_move_wal(const char *from, const char *wal_dir);

#endif
