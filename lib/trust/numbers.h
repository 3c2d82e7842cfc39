/* Bounds the seconds and counts of a document, so that sums and products of corrupt ones cannot overflow. */
#ifndef CONCLAVE_TRUST_NUMBERS_H
#define CONCLAVE_TRUST_NUMBERS_H

#include <jansson.h>
#include <stdint.h>

#define BOUNDED_MAX (INT64_C(1) << 40) /* as seconds, 35,000 years */

static inline int64_t bounded(int64_t number)
{
    return number > BOUNDED_MAX ? BOUNDED_MAX : number < -BOUNDED_MAX ? -BOUNDED_MAX : number;
}

static inline int64_t bounded_value(const json_t *value)
{
    return bounded(json_integer_value(value));
}

static inline int64_t bounded_field(const json_t *object, const char *name)
{
    return bounded_value(json_object_get(object, name));
}

/* Versions are compared as they are, so a record's next one must never be lower. */
static inline int64_t next_version(const json_t *record)
{
    int64_t version = json_integer_value(json_object_get(record, "version"));

    return version < INT64_MAX ? version + 1 : version;
}

#endif
