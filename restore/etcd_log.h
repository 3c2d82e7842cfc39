/*
 * Reader of etcd's write-ahead log (etcd server/wal), with its checks: the files from the one that holds an
 * entry on, or all of them. A last record that a crash tore is left out, as etcd does; any other damage is an
 * error that names file and offset.
 *
 * A file holds frames {u64, little-endian: 56 bits of length and, when the top bit is set, 3 bits of padding;
 * walpb.Record {1: type, 2: crc, 3: data}; padding} and zeros behind them. The CRC-32C runs over the data of all
 * records so far; each file begins with what it was.
 */
#ifndef CONCLAVE_RESTORE_ETCD_LOG_H
#define CONCLAVE_RESTORE_ETCD_LOG_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"

enum etcd_entry_type { ETCD_ENTRY_NORMAL = 0, ETCD_ENTRY_CONF = 1, ETCD_ENTRY_CONF_V2 = 2 };

struct etcd_entry {
    uint64_t index, term;
    enum etcd_entry_type type;
    struct bytes data; /* borrowed from the log */
};

struct etcd_log {
    uint64_t cluster_id, member_id;
    uint64_t term, vote, commit;
    struct etcd_entry *entries; /* without gaps */
    size_t count, cap;
    uint64_t snapshot_index; /* of the newest snapshot it knows of; 0: none */
    uint64_t torn_bytes;     /* that were left out at the end */
    struct bytes *files;     /* mapped */
    size_t file_count;
    struct etcd_log_live *live; /* where reading continues; NULL: no etcd writes it */
};

/* from: the newest entry that need not be there. 0, or negative with *ret_error (free()). */
int etcd_log_open(const char *dir, uint64_t from, struct etcd_log *ret, char **ret_error);
/* The same for the log of a running etcd, which ends before the first record that is not whole yet. */
int etcd_log_open_live(const char *dir, uint64_t from, struct etcd_log *ret, char **ret_error);
/* Adds what etcd has written since. `is_final`: it has stopped, and the end is checked as usual. */
int etcd_log_follow(struct etcd_log *log, bool is_final, char **ret_error);
/* Whether an etcd has the followed file open. It lets go for a moment when it begins a new one. */
bool etcd_log_is_locked(const struct etcd_log *log);
/* May drop the entries before this one, and releases their files. */
void etcd_log_forget_before(struct etcd_log *log, uint64_t index);
/* One file's bytes, the last one of the log. For tests. */
int etcd_log_read(struct etcd_log *log, struct bytes file, char **ret_error);
void etcd_log_close(struct etcd_log *log); /* accepts a zeroed one */
/* NULL: not in there. */
const struct etcd_entry *etcd_log_find(const struct etcd_log *log, uint64_t index);
/* "%016x-%016x.wal"; false: no such name. */
bool etcd_log_file_name(const char *name, uint64_t *ret_sequence, uint64_t *ret_index);

#endif
