/* Compares a snapshot that was just fetched with what the cluster serves. */
#ifndef CONCLAVE_CTL_BACKUP_COMPARE_H
#define CONCLAVE_CTL_BACKUP_COMPARE_H

struct backup_file;
struct ctl;
struct grpc_channel;

/* Returns NULL if they agree, or else how they differ or why they could not be compared (free()). */
char *backup_compare(const struct ctl *c, struct grpc_channel *channel,
                     const struct backup_file *f);

#endif
