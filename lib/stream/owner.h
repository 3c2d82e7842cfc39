/*
 * Lets root use files as their owner. An NFS server treats root as nobody (root_squash in exports(5)),
 * but accepts any other user ID. The ID is taken from the files, so this host needs no such user.
 * For callers other than root, nothing changes.
 */
#ifndef CONCLAVE_STREAM_OWNER_H
#define CONCLAVE_STREAM_OWNER_H

#include <fcntl.h>
#include <stdbool.h>
#include <sys/stat.h>

/* As openat without O_CREAT, and as fstatat. What is denied to root is repeated as the owner. */
int owner_open(int at, const char *path, int flags);
int owner_stat(int at, const char *path, struct stat *ret);
/* As realpath, but a path that the caller may not search stays unresolved. free() */
char *owner_absolute_path(const char *path);

struct owner_scope {
    bool is_active;
    uid_t uid; /* to return to */
    gid_t gid;
};

/* Until owner_leave, this thread accesses and creates files with these IDs. */
struct owner_scope owner_enter(uid_t uid, gid_t gid);
void owner_leave(struct owner_scope *s); /* accepts a zeroed one, and keeps errno */

#endif
