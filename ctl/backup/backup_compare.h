/* Compares a snapshot that was just fetched with what the cluster serves. */
#ifndef CONCLAVE_CTL_BACKUP_COMPARE_H
#define CONCLAVE_CTL_BACKUP_COMPARE_H

#include <stdint.h>

struct backup_compare;
struct backup_file;
struct ctl;
struct grpc_channel;

/* Free it before the channel. */
struct backup_compare *backup_compare_new(const struct ctl *c, struct grpc_channel *channel);
void backup_compare_free(struct backup_compare *cmp);

/* Optional: Begins to ask the cluster about a file that is still being fetched, and forgets an earlier one. */
void backup_compare_begin(struct backup_compare *cmp, int64_t revision, uint64_t file_bytes);
/* Returns NULL if they agree, or else how they differ or why they could not be compared (free()). */
char *backup_compare_finish(struct backup_compare *cmp, const struct backup_file *f);

#endif
