/*
 * The number in <data-dir>/format. A release refuses a directory with a higher number than it knows,
 * and its package does so before it unpacks. The number rises only when the directory gets content
 * that needs it, so that a downgrade stays possible until then.
 */
#ifndef CONCLAVE_DATADIR_FORMAT_H
#define CONCLAVE_DATADIR_FORMAT_H

#define DATADIR_FORMAT_INITIAL 3
/* A lease may have a reserved ID (lib/proto/entry.h). */
#define DATADIR_FORMAT_RESERVED_LEASES 4
/* The log or the keyspace may hold a recovery (lib/proto/recovery.h). */
#define DATADIR_FORMAT_RECOVERY 5
/* The highest that this release reads. debian/rules needs it as a plain number. */
#define DATADIR_FORMAT 5

/* Returns 0 if the file is missing or has no number. */
unsigned long datadir_format_read(const char *dir);
/* Durably, and in place, which works on a full disk. Returns 0 or a negative errno. */
int datadir_format_write(const char *dir, unsigned int format);

#endif
