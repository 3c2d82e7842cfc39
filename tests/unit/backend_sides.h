/*
 * raftd and stored as a test plays them for gatewayd's backend: what they get is noted, or goes to
 * on_frame.
 */
#ifndef CONCLAVE_TESTS_BACKEND_SIDES_H
#define CONCLAVE_TESTS_BACKEND_SIDES_H

#include <criterion/criterion.h>
#include <stdio.h>
#include <unistd.h>
#include "lib/ipc/ipc.h"
#include "lib/loop/loop.h"
#include "lib/proto/member_state.h"
#include "lib/proto/messages.h"

enum { MEMBER = 7, CLUSTER = 9, FRAMES_MAX = 64 };

struct side {
    enum proto_daemon daemon;
    void (*on_frame)(struct side *s, const struct ipc_frame *f);
    char url[96];
    struct ipc_link *link;
    bool up;
    bool holds_service; /* The test calls side_serve. */
    struct {
        uint16_t type;
        uint64_t id;
    } frames[FRAMES_MAX]; /* in order */
    size_t frame_count;
};

static inline void side_fill_hello(void *user, struct buf *body)
{
    struct side *s = user;

    proto_hello_encode(body, &(struct proto_hello){.daemon = s->daemon,
                                                   .generation = 3,
                                                   .cluster_id = CLUSTER,
                                                   .member_id = MEMBER});
}

static inline int side_on_hello(void *user, struct bytes body)
{
    struct proto_hello hello;

    return proto_hello_decode(body, &hello);
}

static inline void side_serve(struct side *s, enum member_service service)
{
    proto_u64_encode(ipc_link_begin(s->link, PROTO_SERVICE, 0),
                     &(struct proto_u64){.value = service});
    ipc_link_end(s->link);
}

static inline void side_on_up(void *user)
{
    struct side *s = user;

    s->up = true;
    if (s->daemon == PROTO_DAEMON_STORED && !s->holds_service)
        side_serve(s, MEMBER_SERVES_ALL);
}

static inline void side_on_down(void *user)
{
    ((struct side *)user)->up = false;
}

static inline void side_on_frame(void *user, const struct ipc_frame *f)
{
    struct side *s = user;

    if (s->on_frame != NULL) {
        s->on_frame(s, f);
        return;
    }
    cr_assert_lt(s->frame_count, (size_t)FRAMES_MAX);
    s->frames[s->frame_count].type = f->type;
    s->frames[s->frame_count++].id = f->id;
}

static const struct ipc_link_ops side_ops = {.fill_hello = side_fill_hello,
                                             .on_hello = side_on_hello,
                                             .on_up = side_on_up,
                                             .on_down = side_on_down,
                                             .on_frame = side_on_frame};

#define WAIT(loop, cond)                                                                           \
    do {                                                                                           \
        uint64_t until_ = loop_clock_ns() + 20000000000u;                                          \
                                                                                                   \
        while (!(cond)) {                                                                          \
            loop_run_once(loop, 20);                                                               \
            cr_assert(loop_clock_ns() < until_, "not within 20 s: %s", #cond);                     \
        }                                                                                          \
    } while (0)

/* dir: the backend's run_dir. */
static inline void side_start(struct side *s, struct loop *loop, enum proto_daemon daemon,
                              const char *dir)
{
    const char *name = daemon == PROTO_DAEMON_RAFTD ? "raftd" : "stored";

    s->daemon = daemon;
    snprintf(s->url, sizeof(s->url), "ipc://%s/%s.gw0", dir, name);
    s->up = false;
    s->frame_count = 0;
    cr_assert_eq(ipc_link_start(&(struct ipc_link_args){.loop = loop,
                                                        .name = name,
                                                        .url = s->url,
                                                        .listen = true,
                                                        .ops = &side_ops,
                                                        .user = s},
                                &s->link),
                 0);
}

static inline void side_stop(struct side *s)
{
    ipc_link_stop(s->link, 0);
    unlink(s->url + 6);
    s->up = false;
}

#endif
