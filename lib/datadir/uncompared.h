/*
 * member/uncompared exists while the keyspace has yet to be compared with those of the other members
 * (raftd/upkeep/comparison.h). The supervisor creates it in a directory that 0.3.0 or an
 * earlier release has served last. It is empty then, which works on a full disk too.
 */
#ifndef CONCLAVE_DATADIR_UNCOMPARED_H
#define CONCLAVE_DATADIR_UNCOMPARED_H

#include <stdio.h>
#include "lib/proto/recovery.h"

#define DATA_UNCOMPARED "uncompared"
/* With this text, the member serves nothing until then. */
#define UNCOMPARED_MIGRATION "migration\n"
/* Likewise, but equal chain hashes suffice, because they begin with the hash of the restored file. */
#define UNCOMPARED_RESTORE "restore\n"
/* May follow that, with the first three fields of an entry (lib/proto/recovery.h) that comes first. */
#define UNCOMPARED_RECOVERY "recovery %lld %lld %d\n"
/* Likewise asks for a comparison, of a keyspace that was received from another member. */
#define DATA_COPIED "copied"
/* Exists while a comparison has left the keyspace in dispute (raftd/keyspace/differences.h). */
#define DATA_DIFFERS "differs"

/* `text` is the file's, or NULL. The result is all zero if it asks for no such entry. */
static inline struct proto_recovery uncompared_parse_recovery(const char *text)
{
    long long revision, ttl_s;
    int had_logins;

    if (text == NULL ||
        sscanf(text, UNCOMPARED_RESTORE UNCOMPARED_RECOVERY, &revision, &ttl_s, &had_logins) != 3)
        return (struct proto_recovery){0};
    return (struct proto_recovery){
        .revision = revision, .session_ttl_s = ttl_s, .had_logins = had_logins};
}

#endif
