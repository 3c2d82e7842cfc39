/*
 * The CPU's instruction takes three cycles, but a new one can start in every cycle. Long inputs are
 * therefore read in three lanes at once, whose sums are then joined: a CRC is linear, so that of
 * a||b is the one of a, shifted by as many zeros as b is long, xor the one of b.
 */
#include "lib/util/hash/crc32c.h"

#include <stdbool.h>
#include <string.h>
#include <sys/auxv.h>

enum {
    LANE_BYTES = 256,
    ROUND_BYTES = 3 * LANE_BYTES,
    AHEAD_BYTES = 4 * ROUND_BYTES, /* The CPU's own prefetching stops at the end of each page. */
};

static const uint32_t polynomial = 0x82f63b78U; /* reflected Castagnoli */
static uint32_t table[256];
static uint32_t shifted[4][256]; /* each byte of a sum, after LANE_BYTES zeros */

static uint32_t crc_portable(uint32_t crc, const uint8_t *p, size_t len)
{
    for (; len > 0; len--, p++)
        crc = table[(crc ^ *p) & 0xff] ^ (crc >> 8);
    return crc;
}

__attribute__((constructor)) static void fill_tables(void)
{
    static const uint8_t zeros[LANE_BYTES];

    for (uint32_t i = 0; i < 256; i++) {
        uint32_t c = i;

        for (int bit = 0; bit < 8; bit++)
            c = (c >> 1) ^ ((c & 1) != 0 ? polynomial : 0);
        table[i] = c;
    }
    for (int byte = 0; byte < 4; byte++) {
        for (uint32_t bit = 1; bit < 256; bit *= 2) {
            uint32_t c = crc_portable(bit << 8 * byte, zeros, sizeof(zeros));

            for (uint32_t lower = 0; lower < bit; lower++)
                shifted[byte][bit | lower] = c ^ shifted[byte][lower];
        }
    }
}

#if defined(__x86_64__)
#define WITH_INSTRUCTION __attribute__((target("sse4.2")))

static bool has_instruction(void)
{
    return __builtin_cpu_supports("sse4.2");
}

WITH_INSTRUCTION static inline uint64_t add_word(uint64_t crc, uint64_t word)
{
    return __builtin_ia32_crc32di(crc, word);
}

WITH_INSTRUCTION static inline uint32_t add_byte(uint32_t crc, uint8_t byte)
{
    return __builtin_ia32_crc32qi(crc, byte);
}
#elif defined(__AARCH64EL__)
#define WITH_INSTRUCTION

static bool has_instruction(void)
{
    return (getauxval(AT_HWCAP) & HWCAP_CRC32) != 0; /* optional in ARMv8.0 */
}

/* Assembly, because gcc and clang 14 enable and name the intrinsics of this extension differently. */
static inline uint64_t add_word(uint64_t crc, uint64_t word)
{
    __asm__ volatile(".arch_extension crc\ncrc32cx %w0, %w0, %x1" : "+r"(crc) : "r"(word));
    return crc;
}

static inline uint32_t add_byte(uint32_t crc, uint8_t byte)
{
    __asm__ volatile(".arch_extension crc\ncrc32cb %w0, %w0, %w1" : "+r"(crc) : "r"(byte));
    return crc;
}
#endif

#ifdef WITH_INSTRUCTION
static inline uint64_t word_at(const uint8_t *p)
{
    uint64_t word;

    memcpy(&word, p, sizeof(word));
    return word;
}

static inline uint32_t shift(uint64_t crc)
{
    return shifted[0][crc & 0xff] ^ shifted[1][crc >> 8 & 0xff] ^ shifted[2][crc >> 16 & 0xff] ^
           shifted[3][crc >> 24 & 0xff];
}

WITH_INSTRUCTION static uint32_t crc_by_instruction(uint64_t crc, const uint8_t *p, size_t len)
{
    for (; len >= ROUND_BYTES; len -= ROUND_BYTES, p += ROUND_BYTES) {
        const uint8_t *ahead = len >= AHEAD_BYTES + ROUND_BYTES ? p + AHEAD_BYTES : p;
        uint64_t a = 0, b = 0, c = 0;

        for (size_t at = 0; at < LANE_BYTES; at += 16) {
            __builtin_prefetch(ahead + 3 * at);
            a = add_word(add_word(a, word_at(p + at)), word_at(p + at + 8));
            b = add_word(add_word(b, word_at(p + at + LANE_BYTES)),
                         word_at(p + at + LANE_BYTES + 8));
            c = add_word(add_word(c, word_at(p + at + 2 * LANE_BYTES)),
                         word_at(p + at + 2 * LANE_BYTES + 8));
        }
        crc = shift(shift(shift(crc) ^ a) ^ b) ^ c;
    }
    for (; len >= 8; len -= 8, p += 8)
        crc = add_word(crc, word_at(p));
    for (; len > 0; len--, p++)
        crc = add_byte((uint32_t)crc, *p);
    return (uint32_t)crc;
}
#endif

uint32_t crc32c(uint32_t crc, const void *data, size_t len)
{
#ifdef WITH_INSTRUCTION
    if (has_instruction())
        return ~crc_by_instruction(~crc, data, len);
#endif
    return ~crc_portable(~crc, data, len);
}
