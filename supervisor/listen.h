/*
 * The listening sockets of clients and of other members. They belong to the supervisor for its
 * whole life, so a quick restart of gatewayd or raftd refuses no connection: those that arrive meanwhile
 * wait in the backlog.
 */
#ifndef CONCLAVE_SUPERVISOR_LISTEN_H
#define CONCLAVE_SUPERVISOR_LISTEN_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

struct settings;

struct listener {
    int fd;
    const char *daemon;  /* that gets it, "gatewayd" or "raftd" */
    const char *setting; /* that names the URL */
    char *url;
    char *path; /* of a socket in the file system, which is removed in the end; else NULL */
    ino_t inode;
};

struct listener_set {
    struct listener *items;
    size_t count;
};

/* For raftd, one socket per URL of listen-peer-urls. For gatewayd, one per distinct URL of
 * listen-client-urls, listen-client-http-urls and listen-metrics-urls.
 * A URL gets none if another of its list covers it, as 0.0.0.0 does 127.0.0.1.
 * 0.0.0.0 adds [::]; http:// and https:// at one address get descriptors of one socket.
 * Marks say what one is for alone: "metrics+http://..."; "grpc+..." and "http+..." when clients'
 * HTTP has URLs of its own. Negative errno, and what
 * failed in *ret_why (free()); nothing stays open then. */
int listener_set_open(struct listener_set *set, const struct settings *s, char **ret_why);
/* Refuses URLs that overlap and cannot share a socket, without opening any. Errors are as above. */
int listener_set_check(const struct settings *s, char **ret_why);
void listener_set_close(struct listener_set *set);
/* As tcp_set_listening, for the sockets of that daemon. */
void listener_set_listen(const struct listener_set *set, const char *daemon, bool listens);

/* The admin socket exists only while gatewayd runs, so that a standby's callers do not wait for
 * nobody. Both functions are idempotent, and opening succeeds if the settings name no socket. */
int listener_set_open_admin(struct listener_set *set, const struct settings *s, char **ret_why);
void listener_set_close_admin(struct listener_set *set);

#endif
