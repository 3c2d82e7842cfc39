/* Derives from the WAL what the core otherwise learns from stored's HELLO. */
#ifndef CONCLAVE_RAFTD_REPAIR_LOGGED_STATE_H
#define CONCLAVE_RAFTD_REPAIR_LOGGED_STATE_H

struct buf;
struct disk;
struct proto_hello;

/* Fills `ret` as if a keyspace had applied all committed entries. Its member list is in `members`,
 * and may lack names. Blocks, and ends the process if the WAL cannot be read. */
void logged_state_read(struct disk *disk, struct buf *members, struct proto_hello *ret);

#endif
