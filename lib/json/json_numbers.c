#include "lib/json/json_numbers.h"

#include "lib/util/macros.h"

/* v * 10^places. False: that does not fit. */
static bool shift(uint64_t *v, int64_t places)
{
    for (; places > 0 && *v != 0; places--)
        if (__builtin_mul_overflow(*v, 10, v))
            return false;
    return true;
}

static size_t count_digits(const uint8_t *p, const uint8_t *end)
{
    size_t n = 0;

    while (p + n < end && p[n] >= '0' && p[n] <= '9')
        n++;
    return n;
}

/* Adds digits behind *v. Zeros wait in *zeros for another digit: they may be cut by an exponent. */
static bool add_digits(const uint8_t *digits, size_t count, uint64_t *v, int64_t *zeros)
{
    for (size_t i = 0; i < count; i++) {
        ++*zeros;
        if (digits[i] == '0')
            continue;
        if (!shift(v, *zeros) || __builtin_add_overflow(*v, (uint64_t)(digits[i] - '0'), v))
            return false;
        *zeros = 0;
    }
    return true;
}

/* [+-]digits, at the most what any text of ours could make up for. False: it is none. */
static bool parse_exponent(const uint8_t *p, const uint8_t *end, int64_t *ret)
{
    enum { EXPONENT_MAX = 1 << 30 };
    bool negative = p < end && *p == '-';
    int64_t v = 0;

    if (p < end && (*p == '-' || *p == '+'))
        p++;
    if (p == end || count_digits(p, end) != (size_t)(end - p))
        return false;
    for (; p < end; p++)
        v = MIN(v * 10 + (*p - '0'), (int64_t)EXPONENT_MAX);
    *ret = negative ? -v : v;
    return true;
}

/* The number without its sign. */
static bool parse_whole(struct bytes text, uint64_t *ret)
{
    const uint8_t *p = text.data, *end = bytes_end(text);
    size_t whole = count_digits(p, end), fraction = 0;
    int64_t zeros = 0, exponent = 0;

    *ret = 0;
    if (whole == 0 || !add_digits(p, whole, ret, &zeros))
        return false;
    p += whole;
    if (p < end && *p == '.') {
        fraction = count_digits(++p, end);
        if (fraction == 0 || !add_digits(p, fraction, ret, &zeros))
            return false;
        p += fraction;
    }
    if (p < end && (*p == 'e' || *p == 'E')) {
        if (!parse_exponent(p + 1, end, &exponent))
            return false;
        p = end;
    }
    exponent += zeros - (int64_t)fraction;
    return p == end && (*ret == 0 || exponent >= 0) && shift(ret, exponent);
}

bool json_parse_integer(struct bytes text, ProtobufCType type, uint64_t *ret)
{
    bool is_unsigned = type == PROTOBUF_C_TYPE_UINT32 || type == PROTOBUF_C_TYPE_UINT64;
    bool is_long = type == PROTOBUF_C_TYPE_INT64 || type == PROTOBUF_C_TYPE_UINT64;
    bool negative = text.len > 0 && text.data[0] == '-';
    uint64_t max =
        is_unsigned ? (is_long ? UINT64_MAX : UINT32_MAX) : (is_long ? INT64_MAX : INT32_MAX);

    if (!parse_whole(bytes_of(text.data + negative, text.len - negative), ret))
        return false;
    if (negative) {
        max = is_unsigned ? 0 : max + 1;
        if (*ret > max)
            return false;
        *ret = -*ret;
        return true;
    }
    return *ret <= max;
}
