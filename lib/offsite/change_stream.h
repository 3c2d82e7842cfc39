/* The output of `conclave-archive changes`, for `conclavectl history` on the same host. */
#ifndef CONCLAVE_OFFSITE_CHANGE_STREAM_H
#define CONCLAVE_OFFSITE_CHANGE_STREAM_H

#include <stdint.h>

enum change_frame_flag {
    CHANGE_DELETES = 1,
    CHANGE_IS_EARLIER = 2, /* than what was asked for; it only shows the key's lease */
    CHANGE_BEGINS = 4,     /* no change: those before `revision` have been compacted */
};

/* Followed by a KeyValue. */
struct change_frame {
    int64_t revision;
    int64_t time_ms; /* by when it was made; 0: unknown */
    uint32_t flags, record_bytes;
};

#endif
