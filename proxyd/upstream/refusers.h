/*
 * The members that have lately refused a call which another member may serve, although they report
 * that they serve. They are kept by ID, since one URL can lead to several.
 */
#ifndef CONCLAVE_PROXYD_REFUSERS_H
#define CONCLAVE_PROXYD_REFUSERS_H

#include <stdbool.h>
#include <stdint.h>

enum { REFUSERS_MAX = 16 };

/* Zeroed, it is empty. */
struct refusers {
    struct {
        uint64_t member_id, until_ms;
    } items[REFUSERS_MAX];
};

void refusers_add(struct refusers *r, uint64_t member_id, uint64_t now_ms);
bool refusers_has(const struct refusers *r, uint64_t member_id, uint64_t now_ms);

#endif
