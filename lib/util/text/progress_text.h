/* How sizes and the progress of a transfer are shown to operators. */
#ifndef CONCLAVE_UTIL_PROGRESS_TEXT_H
#define CONCLAVE_UTIL_PROGRESS_TEXT_H

#include <stdint.h>

/* "1.5 GiB". The caller frees it. */
char *size_text(int64_t bytes);
/* "1.5 GiB of 4.0 GiB, about 3 min left". A total or a time of 0 is unknown. The caller frees it. */
char *progress_text(uint64_t bytes, uint64_t total, uint64_t remaining_s);

#endif
