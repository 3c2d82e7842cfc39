/* Compares the head of the WAL with member/identity and member/db.id. */
#include "raftd/identity/pairing.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/util/cluster/advice.h"
#include "lib/util/macros.h"
#include "lib/datadir/member_files.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/xmalloc.h"
#include "lib/datadir/identity_record.h"
#include "raftd/wal/wal.h"

static bool peek(const char *dir, struct wal_head *ret)
{
    return wal_peek(&(struct wal_options){.wal_dir = dir}, ret) == 0;
}

/* A restore without --wal-dir puts the WAL there, and so did a member before it got the setting. */
static char *check_default_place(const char *member_dir, const char *wal_dir,
                                 const struct identity_record *record, bool has_owner)
{
    CLEANUP(freep) char *usual = xasprintf("%s/" DATA_WAL, member_dir);
    CLEANUP(freep) char *command = NULL;
    struct wal_head there, configured;
    bool has_other = peek(wal_dir, &configured);

    if (paths_are_same_file(usual, wal_dir) || !peek(usual, &there))
        return NULL;
    if (record != NULL && (wal_head_number(&there) != record->log ||
                           (has_other && wal_head_number(&configured) == record->log)))
        return NULL;
    if (record == NULL && has_owner && has_other)
        return NULL; /* The directory is from before there were records. */
    command = advice_move_wal(usual, wal_dir);
    return xasprintf("the WAL of the keyspace in %s is in %s, but wal-dir is %s%s, as after a "
                     "restore without --wal-dir. Nothing was changed. Run `%s` and start again",
                     member_dir, usual, wal_dir, has_other ? ", which holds another WAL" : "",
                     command);
}

char *pairing_check(const char *member_dir, const char *wal_dir,
                    const struct identity_record *record)
{
    struct db_id owner;
    struct wal_head head;
    bool has_owner = db_id_read(member_dir, &owner) == 0;
    char *why = check_default_place(member_dir, wal_dir, record, has_owner);

    if (why != NULL || !peek(wal_dir, &head))
        return why;
    if (!has_owner && record != NULL)
        owner = (struct db_id){.cluster_id = record->cluster_id, .member_id = record->member_id};
    if ((has_owner || record != NULL) && (head.metadata.cluster_id != owner.cluster_id ||
                                          head.metadata.member_id != owner.member_id))
        return xasprintf("the keyspace in %s belongs to member %" PRIx64 " of cluster %" PRIx64
                         ", the log in %s to member %" PRIx64 " of cluster %" PRIx64
                         ": data-dir and wal-dir have to be of one member. Nothing was changed",
                         member_dir, owner.member_id, owner.cluster_id, wal_dir,
                         head.metadata.member_id, head.metadata.cluster_id);
    if (record != NULL && record->log != 0 && wal_head_number(&head) != record->log)
        return xasprintf(
            "the keyspace in %s belongs to WAL %" PRIx64 ", but %s holds WAL %" PRIx64
            ": one of them is from before a restore or a new bootstrap. Nothing was "
            "changed. Set wal-dir and data-dir to directories that were written together",
            member_dir, record->log, wal_dir, wal_head_number(&head));
    return NULL;
}
