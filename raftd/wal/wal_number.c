/* Derives a log's public number from its secret salt. Only this part of the WAL needs libcrypto. */
#include "lib/util/hash/sha256.h"
#include "raftd/wal/wal.h"

uint64_t wal_head_number(const struct wal_head *head)
{
    uint64_t number;

    if (head->batch >= WAL_EPOCH_BATCHES)
        return head->salt;
    number = sha256_u64(bytes_of(&head->salt, sizeof(head->salt)));
    return number != 0 ? number : 1;
}

uint64_t wal_number(const struct wal *w)
{
    return wal_head_number(&(struct wal_head){.salt = wal_salt(w), .batch = wal_newest_batch(w)});
}
