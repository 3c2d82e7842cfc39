/* Compression as filters, and the recognition of file formats by their content. */
#ifndef CONCLAVE_STREAM_COMPRESSION_H
#define CONCLAVE_STREAM_COMPRESSION_H

#include "lib/stream/source.h"

enum format { FORMAT_PLAIN, FORMAT_GZIP, FORMAT_ZSTD, FORMAT_ZIP, FORMAT_AGE, FORMAT_OTHER };

/* Consumes nothing. Returns 0 or -1. */
int source_format(struct source *s, enum format *ret, struct io_error *e);

/* Filters own their input, also if they fail. */
struct source *source_compress(struct source *in, int level); /* zstd, with its checksum */
/* Decompresses gzip, zstd and a zip of one file, and passes plain data on. Refuses other formats (age,
 * xz, tar ...), also inside the compression, with NULL and the command that opens them.
 * Truncation or corruption is IO_CORRUPT, from a read. */
struct source *source_decompress(struct source *in, struct io_error *e);

#endif
