/* The reasons why the answer of a search may be incomplete. */
#ifndef CONCLAVE_CTL_AUDIT_WARNINGS_H
#define CONCLAVE_CTL_AUDIT_WARNINGS_H

#include "lib/util/buf.h"

/* Appends a sentence and a NUL to a struct buf. */
#define WARN(warnings, ...) (buf_appendf(warnings, __VA_ARGS__), buf_append_u8(warnings, 0))

#endif
