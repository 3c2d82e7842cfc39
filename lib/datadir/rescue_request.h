/* What `conclave rescue` leaves for the member: in a pod the file rescue-requested, which asks for one
 * forced start, and everywhere a mark that tells its forced start from a plain one, which is like etcd's. */
#ifndef CONCLAVE_DATADIR_RESCUE_REQUEST_H
#define CONCLAVE_DATADIR_RESCUE_REQUEST_H

#include "lib/datadir/identity_record.h"

#define DATA_RESCUE_MARK "rescuing" /* an empty directory in member/ */

struct rescue_request {
    uint64_t member_id, incarnation; /* as they were before the command looked at the cluster */
    int64_t until_s;                 /* Unix time */
};

/* Both return 0 or a negative errno, which is -EBADMSG for a corrupt file. */
int rescue_request_read(const char *data_dir, struct rescue_request *ret);
/* The deadline counts from now. */
int rescue_request_write(const char *data_dir, const struct identity_record *member);

/* Returns 0 or a negative errno. Root may call it: it follows no link below the data directory. */
int rescue_mark_write(const char *data_dir);

/* Whether raftd has begun to act on it, or it is of another member. */
bool rescue_request_is_spent(const struct rescue_request *r, const struct identity_record *member);
bool rescue_request_has_expired(const struct rescue_request *r);

#endif
