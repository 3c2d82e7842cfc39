/*
 * Takes over a stopped etcd member's data directory in place: the same member of the same cluster goes on as
 * Conclave. README.md says what becomes of what, and why that is safe for several members.
 */
#ifndef CONCLAVE_RESTORE_TAKEOVER_H
#define CONCLAVE_RESTORE_TAKEOVER_H

#include <stdbool.h>
#include <stdint.h>

struct takeover_args {
    const char *data_dir;
    const char *wal_dir;      /* NULL or "": in there */
    uint64_t election_ms;     /* etcd's election-timeout */
    const char *etcd_version; /* NULL or "": unknown */
    bool force_new_cluster;
    bool awaits_peers; /* etcd_peers.h, which presents the following files ("": none) */
    const char *peer_cert_file, *peer_key_file;
    bool is_json_unset; /* There is a configuration file, and enable-grpc-gateway is not set. */
    /* For follow.h: the new member's directory, which exists, and its WAL's ("": in there). */
    const char *follow_into, *new_wal_dir;
};

/* 0 after reporting what it did (report.h), or negative with *ret_error (free()). After an error the
 * directory is as it was; after a crash the next call goes on. It may return in a child process (scratch.h). */
int takeover(const struct takeover_args *args, char **ret_error);

#endif
