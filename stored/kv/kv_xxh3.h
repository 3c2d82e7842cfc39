/* XXH3_64bits_withSeed, but faster for long inputs. With seed 0 it equals XXH3_64bits. */
#ifndef CONCLAVE_STORED_KV_XXH3_H
#define CONCLAVE_STORED_KV_XXH3_H

#include <stdint.h>
#include "lib/util/bytes.h"

uint64_t kv_xxh3(struct bytes data, uint64_t seed);

#endif
