/*
 * A table of the proposals whose fate is open, by the gatewayd's generation and request id.
 */
#ifndef CONCLAVE_RAFTD_REQUESTS_RECORDS_H
#define CONCLAVE_RAFTD_REQUESTS_RECORDS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "lib/util/containers/list.h"
#include "raftd/links/gateways.h"

struct gateway_call;
struct records;

enum record_state { RECORD_NEW, RECORD_QUEUED, RECORD_SENT };

struct record {
    struct record *next;      /* belongs to the table */
    struct gateway_call call; /* the key; all fields below belong to the table's user */
    struct list age;
    uint64_t deadline_ms;
    uint64_t taken_ns;    /* when it was first handed over; 0: never */
    uint64_t key_tag;     /* of the client's managed key, or 0 */
    uint64_t term;        /* SENT: the term in which the proposal was handed over */
    struct bytes payload; /* owned; empty in a SENT proposal that cannot be repeated */
    enum record_state state;
    bool is_conf;
    bool is_bound; /* SENT: the proposal can enter the log in that term only */
};

struct records *records_new(void);
void records_free(struct records *p);
struct record *records_add(struct records *p, const struct gateway_call *call);
struct record *records_find(const struct records *p, uint64_t generation, uint64_t request_id);
void records_remove(struct records *p, struct record *rec);
size_t records_count(const struct records *p);

#endif
