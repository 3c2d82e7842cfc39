/* The file member/identity, which says what a member directory belongs to. */
#ifndef CONCLAVE_DATADIR_IDENTITY_RECORD_H
#define CONCLAVE_DATADIR_IDENTITY_RECORD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* How the directory entered its incarnation. */
enum identity_origin {
    ORIGIN_UNKNOWN, /* A release without this file made it, so incarnation 0 is only presumed. */
    ORIGIN_BOOTSTRAP,
    ORIGIN_MIGRATION,
    ORIGIN_JOIN,
    ORIGIN_RESTORE,
    ORIGIN_FORCE,
    ORIGIN_COUNT,
};

/* The state of force-new-cluster. */
enum identity_force {
    FORCE_ARMED,   /* The setting acts when it is next set. */
    FORCE_PENDING, /* The new incarnation has begun, but the WAL may still list the former peers. */
    FORCE_SPENT,   /* The setting has been set ever since it acted, or since the first start. */
    FORCE_COUNT,
};

enum { IDENTITY_FORMER_MAX = 64 };

struct identity_record {
    uint64_t cluster_id, member_id;
    uint64_t incarnation; /* 0 until the first restore or forced start */
    uint64_t log;         /* the WAL's wal_number; 0 while a WAL is being created */
    enum identity_origin origin;
    enum identity_force force;
    uint64_t former[IDENTITY_FORMER_MAX]; /* the members that forced starts left, oldest first */
    size_t former_count;
};

const char *identity_origin_name(enum identity_origin origin);
/* Returns 0, -ENOENT, -EBADMSG if the file is corrupt, or another negative errno. */
int identity_record_read(const char *member_dir, struct identity_record *ret);
int identity_record_write(const char *member_dir, const struct identity_record *record, bool sync);

#endif
