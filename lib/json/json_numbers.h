/* Integers as protobuf's JSON mapping has them: decimal, whole in any notation, 1.5e1 too. */
#ifndef CONCLAVE_JSON_JSON_NUMBERS_H
#define CONCLAVE_JSON_JSON_NUMBERS_H

#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

/* As a varint of that type has it; an enum is an int32. False: no such number, or out of range. */
bool json_parse_integer(struct bytes text, ProtobufCType type, uint64_t *ret);

#endif
