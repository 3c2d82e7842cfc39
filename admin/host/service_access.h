/* Which paths conclave.service can use. */
#ifndef CONCLAVE_ADMIN_HOST_SERVICE_ACCESS_H
#define CONCLAVE_ADMIN_HOST_SERVICE_ACCESS_H

#include <stdbool.h>
#include <sys/types.h>

/* Whether `path` is `dir` or below it, as written or with links resolved. Neither has to exist. */
bool path_is_within(const char *path, const char *dir);
/* The longest prefix of an absolute path that exists; free(). */
char *path_existing_part(const char *path);
/* Whether the unit's sandbox hides it, or it ends with etcd's process. */
bool path_is_hidden(const char *path);
/* Whether the unit's sandbox hides it, with the drop-ins that this host has. */
bool sandbox_hides(const char *path);
/* Whether that sandbox leaves the directory writable. */
bool sandbox_allows_writes(const char *dir);
/* The group's name if `unit`, which runs as `user`, has it as a supplementary group, or else NULL. */
const char *supplementary_group(const char *unit, const char *user, gid_t gid);
/* access(2) as the user conclave, with `group` as a supplementary group unless that is NULL. */
bool service_can_access(const char *path, int mode, const gid_t *group);
/* Whether the member could enter the directory once admin_make_dir has made it. */
bool service_can_reach(const char *dir);

#endif
