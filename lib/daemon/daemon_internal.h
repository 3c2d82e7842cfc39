/*
 * The state that daemon.c, daemon_options.c and daemon_control.c share.
 */
#ifndef CONCLAVE_LIB_DAEMON_DAEMON_INTERNAL_H
#define CONCLAVE_LIB_DAEMON_DAEMON_INTERNAL_H

#include "lib/daemon/daemon.h"

#include <signal.h>
#include "lib/util/containers/list.h"

enum {
    LISTEN_MAX = 64,
    CONTROL_BYTES_MAX = 4096, /* one control message */
};

struct control_packet {
    struct list node;
    size_t len;
    char text[];
};

struct daemon {
    const struct daemon_info *info;
    struct loop *loop;
    void *state;
    void *conf;
    struct daemon_common common;

    const char *conf_path;
    int conf_fd;
    int listen_fds[LISTEN_MAX];
    const char *listen_urls[LISTEN_MAX];
    size_t listen_count;

    int control_fd; /* -1: run by hand */
    struct loop_io *control_io;
    struct list control_queue;
    size_t control_queued;

    struct daemon_quiet *quiet;
    struct loop_timer *log_timer;
    struct loop_signal *sigterm;
    struct loop_signal *sigint;
    bool is_blocked;
    bool ready;
    bool stopping, stopped;
};

/* daemon_options.c */
int daemon_parse_options(struct daemon *d, int argc, char **argv);
void daemon_set_up_log(const struct daemon *d);
int daemon_first_conf(struct daemon *d);
void daemon_reload(struct daemon *d, int fd);
extern const struct conf_field daemon_common_fields[];

/* daemon.c */
void daemon_begin_stop(struct daemon *d);

/* daemon_control.c */
int daemon_control_try_send(const struct daemon *d, const char *text, size_t len);
void daemon_control_send(struct daemon *d, const char *text);
void daemon_set_up_control(struct daemon *d);

#endif
