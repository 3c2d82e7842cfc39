/* See size.h. */
#include "lib/conf/size.h"

#include <string.h>
#include <strings.h>
#include "lib/util/macros.h"

static const char digits[] = "0123456789";

static uint64_t unit_bytes(const char *name)
{
    static const struct {
        const char *name;
        uint64_t bytes;
    } units[] = {
        {"B", 1},
        {"kB", 1000},
        {"MB", 1000000},
        {"GB", 1000000000},
        {"TB", UINT64_C(1000000000000)},
        {"KiB", 1 << 10},
        {"MiB", 1 << 20},
        {"GiB", 1 << 30},
        {"TiB", UINT64_C(1) << 40},
        /* as Kubernetes writes them */
        {"Ki", 1 << 10},
        {"Mi", 1 << 20},
        {"Gi", 1 << 30},
        {"Ti", UINT64_C(1) << 40},
    };

    for (size_t i = 0; i < ARRAY_LEN(units); i++)
        if (strcasecmp(name, units[i].name) == 0)
            return units[i].bytes;
    return 0;
}

const char *size_parse(const char *text, int64_t *ret_bytes)
{
    const char *point = text + strspn(text, digits);
    const char *end = *point == '.' ? point + 1 + strspn(point + 1, digits) : point;
    const char *name = end + (*end == ' ');
    uint64_t unit = unit_bytes(name), whole = 0, fraction = 0;

    if (point != text && strlen(name) == 1 && strchr("kKmMgGtT", *name) != NULL)
        return "the unit is ambiguous: write GiB for powers of 1024 or GB for powers of 1000, "
               "and likewise for K, M and T";
    if (point == text || end == point + 1 || unit == 0)
        return "parse error: expected a number of bytes, or a size such as 8GiB; the units are "
               "B, KiB, MiB, GiB, TiB, kB, MB, GB and TB";
    for (const char *p = end - 1; p > point; p--)
        fraction = (fraction + (uint64_t)(*p - '0') * unit) / 10;
    for (const char *p = text; p < point; p++)
        if (__builtin_mul_overflow(whole, 10, &whole) ||
            __builtin_add_overflow(whole, (uint64_t)(*p - '0') * unit, &whole))
            return "value out of range";
    if (whole > INT64_MAX - fraction)
        return "value out of range";
    /* 0 stands for a default, which is far from what was asked for. */
    if (whole + fraction == 0 && text + strspn(text, "0.") < end)
        return "the size is less than one byte";
    *ret_bytes = (int64_t)(whole + fraction);
    return NULL;
}
