#include "lib/grpc/grpc_timeout.h"

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

/* 0: there is no such unit. */
static uint64_t unit_ns(uint8_t unit)
{
    switch (unit) {
    case 'H':
        return UINT64_C(3600000000000);
    case 'M':
        return UINT64_C(60000000000);
    case 'S':
        return 1000000000;
    case 'm':
        return 1000000;
    case 'u':
        return 1000;
    case 'n':
        return 1;
    }
    return 0;
}

static char *complain(const char *what, struct bytes text)
{
    return xasprintf("transport: timeout %s: \"%.*s\"", what, (int)text.len,
                     text.len != 0 ? (const char *)text.data : "");
}

char *grpc_timeout_decode(struct bytes text, size_t digits_max, uint64_t *ret_ns)
{
    uint64_t unit, value = 0;

    if (text.len < 2)
        return complain("string is too short", text);
    if (text.len - 1 > digits_max)
        return complain("string is too long", text);
    unit = unit_ns(text.data[text.len - 1]);
    if (unit == 0)
        return complain("unit is not recognized", text);
    for (size_t i = 0; i < text.len - 1; i++) {
        if (text.data[i] < '0' || text.data[i] > '9')
            return complain("is not a number and a unit", text);
        value = MIN(value * 10 + (uint64_t)(text.data[i] - '0'), (uint64_t)INT64_MAX / 10);
    }
    *ret_ns = value > INT64_MAX / unit ? INT64_MAX : value * unit;
    return NULL;
}
