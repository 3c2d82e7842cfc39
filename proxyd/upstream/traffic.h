/* Classes of calls to members. Two classes never share a connection, so one cannot delay another. */
#ifndef CONCLAVE_PROXYD_TRAFFIC_H
#define CONCLAVE_PROXYD_TRAFFIC_H

#include "lib/util/bytes.h"

struct etcd_method;

enum traffic {
    TRAFFIC_SHORT,      /* writes and other calls with a small request and a small response */
    TRAFFIC_KEEP_ALIVE, /* streams of lease keep-alives */
    TRAFFIC_GET,        /* reads of single keys */
    TRAFFIC_BULK,       /* the response may be large */
    TRAFFIC_UPLOAD,     /* the request is large, so the member may hold it back */
    TRAFFIC_WAIT,       /* open for a long time: watches, observers, long polls */
    TRAFFIC_COUNT,
};

enum { TRAFFIC_SHORT_BYTES_MAX = 16 * 1024 }; /* of a request that is no upload */

/* Of a call that is forwarded as it is. */
enum traffic traffic_of_call(const struct etcd_method *method, struct bytes message);

#endif
