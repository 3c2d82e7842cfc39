/*
 * member/served: how far an earlier process can have served, for a start without a quorum.
 *
 * A member applies and serves an entry before it has stored that the entry is committed, so after
 * a crash any entry of its log may have been served. The file lowers that bound. It exists only
 * while nothing is applied: after a clean stop, and while the member has no leader. Losing it is
 * always safe.
 */
#ifndef CONCLAVE_RAFTD_STATE_SERVED_H
#define CONCLAVE_RAFTD_STATE_SERVED_H

#include <stdbool.h>
#include <stdint.h>

struct served {
    char *path;
    uint64_t index; /* no process has served a later entry */
    bool is_written;
};

/* Reads the file and removes it durably; blocks. `last_index` is that of the log. Returns 0, or a
 * negative errno if the file cannot be removed. */
int served_open(struct served *s, const char *member_dir, uint64_t last_index, bool sync);
void served_fini(struct served *s);

/* To be called with each index that stored is given. */
void served_note(struct served *s, uint64_t index);
/* Writes the file unless the log's end says as much. Without `is_final` it is not synced, and
 * counts only until the host restarts, because its removal will not be synced either. */
void served_write(struct served *s, uint64_t last_index, bool is_final);
/* To be called before more is applied. Returns 0 or a negative errno. */
int served_withdraw(struct served *s);

#endif
