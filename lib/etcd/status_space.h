/* Conclave's additions to Status, which a response has only if the request asks for them. */
#ifndef CONCLAVE_ETCD_STATUS_SPACE_H
#define CONCLAVE_ETCD_STATUS_SPACE_H

/* A bool in the request, and in the response a message with the fields below. */
enum { STATUS_FIELD_SPACE = 1000 };

enum {
    STATUS_SPACE_HISTORY_BYTES = 1, /* the part of dbSizeInUse that a compaction can free */
    STATUS_SPACE_COMPACTS,          /* quota-auto-compaction */
};

#endif
