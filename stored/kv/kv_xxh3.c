/*
 * XXH3 of whole values, with AVX2 where the CPU has it. libxxhash's own dispatcher prefers AVX-512,
 * which lowers the clock of many Xeons for everything else that the core does.
 */
#include "stored/kv/kv_xxh3.h"

#include <xxhash.h>

enum { VECTOR_BYTES_MIN = 241 }; /* XXH3 hashes less without vectors */

static uint64_t plain_hash(struct bytes data, uint64_t seed)
{
    return XXH3_64bits_withSeed(data.data, data.len, seed);
}

#if defined(__x86_64__) && !defined(__clang__) /* which has no such pragma */
#pragma GCC push_options
#pragma GCC target("avx2")
#define XXH_INLINE_ALL
#include <xxhash.h>

static uint64_t avx2_hash(struct bytes data, uint64_t seed)
{
    return XXH3_64bits_withSeed(data.data, data.len, seed);
}
#pragma GCC pop_options

uint64_t kv_xxh3(struct bytes data, uint64_t seed)
{
    if (data.len >= VECTOR_BYTES_MIN && __builtin_cpu_supports("avx2"))
        return avx2_hash(data, seed);
    return plain_hash(data, seed);
}
#else
uint64_t kv_xxh3(struct bytes data, uint64_t seed)
{
    return plain_hash(data, seed);
}
#endif
