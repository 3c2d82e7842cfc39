/* The quotas of all members. Any of them can raise NOSPACE, and they differ while being raised. */
#ifndef CONCLAVE_CTL_MEMBER_QUOTAS_H
#define CONCLAVE_CTL_MEMBER_QUOTAS_H

#include "ctl/ctl.h"

/* Sizes are in bytes. A quota of 0 is unknown, and a negative one is no limit. */
struct member_quotas {
    int64_t smallest;
    int64_t largest_file; /* etcd defragments each member's by itself */
    bool is_complete;     /* together with the endpoint's own */
};

/* From the cluster's status, or else from the metrics at the members' client URLs. */
struct member_quotas member_quotas_read(struct ctl *c, bool has_endpoint_quota);

int64_t member_quotas_smaller(int64_t a, int64_t b);
int64_t member_quotas_of_metrics(const char *metrics);

#endif
