/*
 * While the cluster is being secured: the addresses from which requests come without a managed
 * certificate. `conclave secure --finish` names them, because it is about to cut them off.
 */
#ifndef CONCLAVE_SERVER_UNCERTIFIED_H
#define CONCLAVE_SERVER_UNCERTIFIED_H

#include "lib/server/request.h"

enum { UNCERTIFIED_MAX = 64 }; /* the most recent ones */

struct uncertified {
    struct {
        char address[46]; /* INET6_ADDRSTRLEN; "": unused */
        uint64_t seen_ns;
    } list[UNCERTIFIED_MAX];
};

void uncertified_note(struct uncertified *u, const struct server_request *r);
void uncertified_put_metrics(const struct uncertified *u, uint64_t now_ns, struct buf *out);

#endif
