/*
 * The number in <data-dir>/format. A release refuses a directory with a higher number than it knows,
 * and its package does so before it unpacks. The number follows the cluster version
 * (lib/proto/cluster_version.h), so a downgrade is possible until that rises.
 */
#ifndef CONCLAVE_DATADIR_FORMAT_H
#define CONCLAVE_DATADIR_FORMAT_H

#define DATADIR_FORMAT_INITIAL 4
/* The highest that this release reads. debian/rules needs it as a plain number. */
#define DATADIR_FORMAT 5

/* Returns 0 if the file is missing or has no number. */
unsigned long datadir_format_read(const char *dir);
/* Durably, and in place, which works on a full disk. Returns 0 or a negative errno. */
int datadir_format_write(const char *dir, unsigned int format);

#endif
