/*
 * With auto-membership, the daemons may end so that the data directory can be changed, and then start
 * again. The data of a removed member is set aside, so that the host applies as a new one. The first
 * member of a new cluster gets its data from bootstrap-snapshot.
 */
#ifndef CONCLAVE_SUPERVISOR_AUTO_MEMBER_H
#define CONCLAVE_SUPERVISOR_AUTO_MEMBER_H

struct datadir;
struct settings;

/* `founder_ids` is NAME=ID,... for all members of the new cluster, or NULL for a removed member.
 * Returns 0, or a negative errno that was logged. A start after a crash continues from any point. */
int auto_member_prepare(struct datadir *d, const struct settings *s, const char *founder_ids,
                        const char *libexec_dir);

#endif
