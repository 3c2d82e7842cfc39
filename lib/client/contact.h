/* How far a request to one port has come. Only REACH_NONE and REACH_UNTRIED are no sign of a host. */
#ifndef CONCLAVE_CLIENT_CONTACT_H
#define CONCLAVE_CLIENT_CONTACT_H

#include <stdbool.h>

/* In rising order of evidence. */
enum reach {
    REACH_UNTRIED,  /* Nothing was sent: the URL or this host's TLS files cannot be used. */
    REACH_NONE,     /* No address, no route, or no response to the connection attempt. */
    REACH_CLOSED,   /* Connection refused: nothing listens there, or a firewall rejects. */
    REACH_SILENT,   /* The connection was accepted, but no response came in time. */
    REACH_REFUSES,  /* A server is there, but one side does not accept the other. */
    REACH_RESPONDS, /* with any HTTP status */
};

enum refusal {
    REFUSAL_NONE,
    REFUSAL_CLOCK,         /* The two hosts disagree about whether a certificate is current. */
    REFUSAL_EXPIRED,       /* Its certificate has expired by this host's clock. */
    REFUSAL_OTHER_CLUSTER, /* One side does not know the other's CA, or the cluster IDs differ. */
    REFUSAL_REMOVED,       /* It says that this host's key is revoked. */
    REFUSAL_CERTIFICATE,   /* any other defect of a certificate, or a missing one */
    REFUSAL_PROTOCOL,      /* It hangs up, or speaks something else. */
};

struct contact {
    enum reach reach;
    enum refusal refusal; /* with REACH_REFUSES */
    bool is_unresolved;   /* with REACH_NONE: the name has no address */
    bool is_unsent;       /* with REACH_NONE: this host has no route or socket, or forbids it */
    char why[512];        /* for people; "" only after a response with a status of 2xx */
};

/* Whether the request was sent, and no byte came back. */
static inline bool contact_is_unanswered(const struct contact *c)
{
    return c->reach >= REACH_NONE && c->reach <= REACH_SILENT;
}

#endif
