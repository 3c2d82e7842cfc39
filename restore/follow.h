/*
 * Converts the data of a running etcd, and keeps the result current by applying what etcd appends
 * to its WAL. When etcd has stopped, only the last entries are left to carry, and stored starts
 * from a checkpoint. etcd's files are only read. README.md has the reasoning.
 *
 * `conclave adopt` drives it with one byte per request on stdin. Each response is a line of JSON on
 * stdout, after any number of {"progress": TEXT} and {"warning": TEXT}:
 *
 *   a  advance  {"ready": bool, "busy": bool, "locked": bool, "switch": bool, "cluster": HEX,
 *                "member": HEX,
 *                "members": [{"id": HEX, "name", "peer_url", "voter": bool, "ready": bool}]}
 *   f  finish   {"finished": true}: etcd has stopped, and the new member is complete and durable
 *
 * "busy" asks for the next request at once. "locked": an etcd has the followed WAL open.
 * "switch" and each member's "ready" are what the notes in
 * the log say (lib/etcd/adopt_note.h). {"error": TEXT} is the last response. A process that finds
 * the keyspace of an earlier one continues with it. The process exits at the end of its input.
 */
#ifndef CONCLAVE_RESTORE_FOLLOW_H
#define CONCLAVE_RESTORE_FOLLOW_H

#include "lib/util/macros.h"

struct takeover_args;

NORETURN void follow(const struct takeover_args *etcd);

#endif
