/* Compression as filters, and the recognition of file formats by their content. */
#ifndef CONCLAVE_STREAM_COMPRESSION_H
#define CONCLAVE_STREAM_COMPRESSION_H

#include "lib/stream/source.h"

enum format { FORMAT_PLAIN, FORMAT_GZIP, FORMAT_ZSTD, FORMAT_AGE, FORMAT_OTHER };

/* Consumes nothing. Returns 0 or -1. */
int source_format(struct source *s, enum format *ret, struct io_error *e);

/* Filters own their input, also if they fail. */
struct source *source_compress(struct source *in, int level); /* zstd, with its checksum */
/* Decompresses gzip and zstd, and passes plain data on. Refuses other formats (age, xz, tar ...),
 * also inside the compression, and names the command that opens them; it then returns NULL.
 * Truncation or corruption is IO_CORRUPT, from a read. */
struct source *source_decompress(struct source *in, struct io_error *e);

#endif
