/* The file rescue-requested, by which `conclave rescue` in a pod asks for one forced start. */
#ifndef CONCLAVE_DATADIR_RESCUE_REQUEST_H
#define CONCLAVE_DATADIR_RESCUE_REQUEST_H

#include "lib/datadir/identity_record.h"

struct rescue_request {
    uint64_t member_id, incarnation; /* as they were before the command looked at the cluster */
    int64_t until_s;                 /* Unix time */
};

/* Both return 0 or a negative errno, which is -EBADMSG for a corrupt file. */
int rescue_request_read(const char *data_dir, struct rescue_request *ret);
/* The deadline counts from now. */
int rescue_request_write(const char *data_dir, const struct identity_record *member);

/* Whether raftd has begun to act on it, or it is of another member. */
bool rescue_request_is_spent(const struct rescue_request *r, const struct identity_record *member);
bool rescue_request_has_expired(const struct rescue_request *r);

#endif
