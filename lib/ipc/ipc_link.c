/*
 * The state of a link.
 *
 *         connection            HELLO, accepted
 *   DOWN ------------> GREETING ---------------> UP
 *     ^ ------------ its end, or we ended it ---- '
 *
 * The listener greets first: it says HELLO to whoever connects. The dialer answers with its own,
 * and is up; the listener is with that answer. So a dialer that waits for its turn has said nothing
 * that could be out of date when it comes.
 *
 * A listener that is up takes nobody else; one that is greeting prefers who came last, so somebody
 * who connects and says nothing is in nobody's way.
 *
 * A connection is one byte stream, so what was queued for it ends with it.
 *
 * Credits count the bytes of frames, not of HELLO or batch headers. Every batch reports what its
 * sender has consumed; when nothing is to be sent, an empty batch does, once a quarter of the
 * smaller credit is unreported. The same count frees the places of the ring, whose descriptor comes
 * with the listener's HELLO.
 */
#include "lib/ipc/ipc.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/ipc/ipc_internal.h"
#include "lib/ipc/ipc_ring.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/containers/list.h"
#include "lib/util/xmalloc.h"

enum {
    REDIAL_MIN_MS = 5,
    REDIAL_MAX_MS = 25,
    STABLE_MS = 1000, /* a connection that lived so long was no flapping */
    /* A batch leaves early with so many frames in so many bytes, so that its receiver starts before
     * the sender is done. A few large frames are not worth a system call and a wake-up. */
    EARLY_FRAMES = 16,
    EARLY_BYTES = 16 << 10,
    IN_BYTES = 64 << 10,       /* the least room for a read */
    KEEP_BYTES = 2 << 20,      /* of each buffer, while the link is in use */
    OUT_QUIET_BYTES = 4 << 10, /* when there was nothing for half a second */
    QUIET_CHECK_MS = 500,
    HALF_CLOSED_MS = 100,
    LATE_AGAIN_MS = 60000,
    DRAIN_PAUSE_US = 500,
};

enum link_state { DOWN, GREETING, UP };

/* A batch that the kernel has not taken whole. */
struct chunk {
    struct list node;
    struct buf bytes;
    size_t sent;
    bool secret;
};

struct ipc_link {
    struct loop *loop;
    char *name;
    const struct ipc_link_ops *ops;
    void *user;
    size_t credit_bytes;
    bool listening;

    struct ipc_wall *wall;
    struct loop_hook *flush_hook;
    struct loop_timer *connect_timer;
    struct loop_timer *quiet_check;
    uint64_t batches_seen; /* sent, as of the last look */
    bool in_was_needed;    /* since then, a batch was longer than IN_BYTES */

    enum link_state state;
    bool broken; /* sending failed */
    uint64_t up_since_ms;
    uint32_t redial_ms;
    bool stopping;

    char *url;
    struct loop_timer *late_timer; /* runs while the link is not up */
    uint32_t late_ms;
    uint64_t down_since_ms;
    bool told_late;
    const char *trouble; /* why it is not up */
    int trouble_errno;   /* 0: none */
    bool unreachable;    /* that was before any connection */

    struct buf in; /* what arrived of a batch that is not complete; the rest is the wall's */
    size_t in_len; /* of that batch; 0: not known yet */

    struct buf out;    /* the batch being gathered: room for the header, then frames */
    struct bytes tail; /* its end, borrowed within ipc_link_end_with */
    uint32_t out_frames;
    size_t frame_start;
    bool in_frame;
    bool secret;         /* `out` has one */
    struct list backlog; /* of chunks; `out` gathers until it is empty */

    struct ipc_ring *ring; /* NULL: everything goes through the stream */
    bool may_share;        /* the dialer has mapped ours */
    bool ring_unreported;  /* batches were taken from the listener's */
    bool told_no_ring;

    uint64_t sent, peer_consumed; /* frame bytes of this connection: queued; consumed there */
    uint64_t consumed, reported;  /* frame bytes consumed here; told to the peer */
    uint64_t held;                /* of consumed: taken, but not worked off */
    uint64_t report_every;
    bool report_now;
    bool full; /* credit was used up and not half of it is back */

    struct ipc_link_stats stats;
};

static void out_reset(struct ipc_link *l)
{
    if (l->secret)
        buf_wipe(&l->out);
    l->secret = false;
    buf_clear(&l->out);
    buf_trim(&l->out, KEEP_BYTES);
    buf_reserve(&l->out, sizeof(struct ipc_batch_header));
    l->out.len = sizeof(struct ipc_batch_header);
    l->out_frames = 0;
}

static void chunk_free(struct chunk *c)
{
    list_remove(&c->node);
    if (c->secret)
        buf_wipe(&c->bytes);
    buf_fini(&c->bytes);
    free(c);
}

/* ---- a link that does not come up ---- */

static void note_trouble(struct ipc_link *l, const char *what, int r)
{
    l->trouble = what;
    l->trouble_errno = -r;
    l->unreachable = false;
}

static void on_late(void *user)
{
    struct ipc_link *l = user;
    int e = l->trouble_errno;

    log_warn("%s has not been up for %" PRIu64 " s: %s%s%s (%s)", l->name,
             (loop_now_ms(l->loop) - l->down_since_ms) / 1000, l->trouble, e != 0 ? ": " : "",
             e != 0 ? strerror(e) : "", l->url);
    l->told_late = true;
    loop_timer_start(l->late_timer, LATE_AGAIN_MS, 0);
}

static void wait_for_up(struct ipc_link *l)
{
    l->down_since_ms = loop_now_ms(l->loop);
    note_trouble(l, l->listening ? "nobody has called" : "nobody was called", 0);
    l->unreachable = true;
    loop_timer_start(l->late_timer, l->late_ms, 0);
}

static void is_up(struct ipc_link *l)
{
    loop_timer_stop(l->late_timer);
    if (l->told_late)
        log_info("%s is up", l->name);
    l->told_late = false;
}

/* ---- down ---- */

/* What belongs to a connection. */
static void forget_connection(struct ipc_link *l)
{
    if (l->state != DOWN) /* else it was never touched, and takes no memory yet */
        buf_wipe(&l->in);
    l->in_len = 0;
    ipc_ring_free(TAKE(l->ring));
    l->may_share = l->ring_unreported = false;
    l->state = DOWN;
    l->broken = false;
    out_reset(l);
    while (!list_empty(&l->backlog))
        chunk_free(LIST_ENTRY(l->backlog.next, struct chunk, node));
    l->sent = l->peer_consumed = 0;
    l->consumed = l->reported = l->held = 0;
    l->report_now = l->full = false;
}

static void connect_later(struct ipc_link *l)
{
    loop_timer_start(l->connect_timer, l->redial_ms, 0);
    l->redial_ms = MIN(l->redial_ms * 2, (uint32_t)REDIAL_MAX_MS);
}

/* What was queued has an unknown outcome and goes nowhere. */
static void go_down(struct ipc_link *l)
{
    bool was_up = l->state == UP;

    ipc_wall_disconnect(l->wall);
    forget_connection(l);
    if (l->stopping)
        return;
    if (was_up && loop_now_ms(l->loop) - l->up_since_ms >= STABLE_MS)
        l->redial_ms = REDIAL_MIN_MS;
    if (l->listening)
        ipc_wall_wake(l->wall); /* for the next caller */
    else
        connect_later(l);
    if (was_up) {
        wait_for_up(l);
        l->ops->on_down(l->user);
    }
}

/* ---- the ring ---- */

static void tell_no_ring(struct ipc_link *l, int r)
{
    if (!l->told_no_ring)
        log_warn("%s cannot use shared memory, so large values are slower: %s", l->name,
                 strerror(-r));
    l->told_no_ring = true;
}

/* Sends the listener's HELLO, and returns how much of it the kernel took. */
static size_t offer_ring(struct ipc_link *l)
{
    CLEANUP(closep) int fd = -1;
    ssize_t n = ipc_ring_new(&l->ring, &fd);

    if (n == 0)
        n = ipc_wall_send_descriptor(l->wall, buf_bytes(&l->out), fd);
    if (n < 0 && n != -EPIPE && n != -ECONNRESET)
        tell_no_ring(l, (int)n);
    return n < 0 ? 0 : (size_t)n;
}

/* False: nothing has arrived yet. */
static bool accept_ring(struct ipc_link *l)
{
    CLEANUP(closep) int fd = ipc_wall_peek_descriptor(l->wall);
    int r = fd < 0 ? fd : ipc_ring_map(fd, &l->ring);

    if (r < 0 && fd != -EAGAIN && fd != -ENOENT)
        tell_no_ring(l, r);
    return fd != -EAGAIN;
}

/* Moves the closed batch to the ring, if it belongs there, and leaves its place in `out`. */
static bool share_batch(struct ipc_link *l)
{
    struct ipc_batch_header h = {.magic = IPC_BATCH_MAGIC,
                                 .version = IPC_BATCH_VERSION,
                                 .flags = IPC_BATCH_IN_RING,
                                 .frames_len = sizeof(struct ipc_ring_place)};
    struct ipc_ring_place place;

    if (!l->may_share || l->secret || l->out.len + l->tail.len < IPC_RING_BATCH_BYTES_MIN ||
        !ipc_ring_put(l->ring, buf_bytes(&l->out), l->tail, l->sent, &place))
        return false;
    l->stats.batches_shared++;
    buf_clear(&l->out);
    buf_append(&l->out, &h, sizeof(h));
    buf_append(&l->out, &place, sizeof(place));
    return true;
}

/* The batch that `batch` stands for; empty if that is invalid. */
static struct bytes resolve_batch(struct ipc_link *l, struct bytes batch)
{
    struct ipc_ring_place place;

    if ((ipc_batch_flags(batch) & IPC_BATCH_IN_RING) == 0)
        return batch;
    if (l->listening || l->ring == NULL ||
        batch.len != sizeof(struct ipc_batch_header) + sizeof(place))
        return BYTES_EMPTY;
    memcpy(&place, batch.data + sizeof(struct ipc_batch_header), sizeof(place));
    l->ring_unreported = true;
    batch = ipc_ring_get(l->ring, place);
    return (ipc_batch_flags(batch) & (IPC_BATCH_IN_RING | IPC_BATCH_SECRET)) == 0 ? batch
                                                                                  : BYTES_EMPTY;
}

/* ---- sending ---- */

/* What may be reported: never less than before. */
static uint64_t reportable(const struct ipc_link *l)
{
    return MAX(l->reported, l->consumed - MIN(l->held, l->consumed));
}

static void close_batch(struct ipc_link *l)
{
    struct ipc_batch_header h = {
        .magic = IPC_BATCH_MAGIC,
        .version = IPC_BATCH_VERSION,
        .flags =
            (uint16_t)((l->stopping ? IPC_BATCH_REPORT : 0) | (l->secret ? IPC_BATCH_SECRET : 0) |
                       (l->ring != NULL && !l->listening ? IPC_BATCH_MAPPED : 0)),
        .frames_len = (uint32_t)(l->out.len + l->tail.len - sizeof(h)),
        .frame_count = l->out_frames,
        .consumed = reportable(l),
        .sent_ns = loop_clock_ns(),
    };

    memcpy(l->out.data, &h, sizeof(h));
    l->stats.batches_sent++;
    l->stats.frames_sent += l->out_frames;
    l->stats.bytes_sent += l->out.len + l->tail.len;
    l->reported = h.consumed;
    l->report_now = false;
}

/* How much of it is done with: sent, or lost with the connection. */
static size_t send_some(struct ipc_link *l, const uint8_t *data, size_t len)
{
    ssize_t n = l->broken ? -ECONNRESET : ipc_wall_send(l->wall, data, len);

    if (n >= 0)
        return (size_t)n;
    if (n == -EAGAIN)
        return 0;
    /* Its end comes in order, behind what arrived; not when the peer closed this half alone. */
    if (!l->broken)
        loop_timer_start(l->connect_timer, HALF_CLOSED_MS, 0);
    l->broken = true;
    return len;
}

static void send_backlog(struct ipc_link *l)
{
    while (!list_empty(&l->backlog)) {
        struct chunk *c = LIST_ENTRY(l->backlog.next, struct chunk, node);
        size_t n = send_some(l, c->bytes.data + c->sent, c->bytes.len - c->sent);

        if (n == 0)
            return;
        c->sent += n;
        if (c->sent == c->bytes.len)
            chunk_free(c);
    }
}

static void push_backlog(struct ipc_link *l, size_t sent)
{
    struct chunk *c = xcalloc(1, sizeof(*c));

    c->bytes = l->out;
    c->sent = sent;
    c->secret = l->secret;
    list_init(&c->node);
    list_push_back(&l->backlog, &c->node);
    l->out = BUF_INIT;
    l->secret = false;
}

static void flush(struct ipc_link *l)
{
    size_t n = 0;

    assert(!l->in_frame);
    if (l->state == DOWN || (l->out_frames == 0 && !(l->state == UP && l->report_now)))
        return;
    if (!list_empty(&l->backlog) && l->out.len + l->tail.len <= IPC_BATCH_SPLIT_BYTES && !l->secret)
        return;
    close_batch(l);
    if (!share_batch(l))
        buf_append_bytes(&l->out, l->tail);
    l->tail = BYTES_EMPTY;
    if (l->state == GREETING)
        n = offer_ring(l);
    else if (list_empty(&l->backlog))
        n = send_some(l, l->out.data, l->out.len);
    if (n < l->out.len) {
        push_backlog(l, n);
        send_backlog(l);
    }
    out_reset(l);
}

static struct buf *begin_frame(struct ipc_link *l, uint16_t type, uint64_t id)
{
    struct ipc_frame_header f = {.type = type, .id = id};

    assert(!l->in_frame);
    l->in_frame = true;
    l->frame_start = l->out.len;
    buf_append(&l->out, &f, sizeof(f));
    return &l->out;
}

static size_t end_frame(struct ipc_link *l)
{
    size_t len = l->out.len + l->tail.len - l->frame_start - sizeof(struct ipc_frame_header);
    uint32_t body_len = (uint32_t)len;

    assert(l->in_frame);
    assert(len <= IPC_FRAME_BYTES_MAX);
    memcpy(l->out.data + l->frame_start + offsetof(struct ipc_frame_header, body_len), &body_len,
           sizeof(body_len));
    l->in_frame = false;
    l->out_frames++;
    if (l->out_frames == 1)
        loop_hook_arm(l->flush_hook);
    return len + sizeof(struct ipc_frame_header);
}

static void queue_hello(struct ipc_link *l)
{
    struct buf *body = begin_frame(l, IPC_TYPE_HELLO, l->credit_bytes);

    l->ops->fill_hello(l->user, body);
    end_frame(l);
}

struct buf *ipc_link_begin(struct ipc_link *l, uint16_t type, uint64_t id)
{
    assert(type >= IPC_TYPE_RESERVED);
    if (!ipc_link_is_up(l))
        return NULL;
    return begin_frame(l, type, id);
}

void ipc_link_set_secret(struct ipc_link *l)
{
    assert(l->in_frame);
    l->secret = true;
}

void ipc_link_end(struct ipc_link *l)
{
    l->sent += end_frame(l);
    if (l->sent - l->peer_consumed >= l->credit_bytes)
        l->full = true;
    if (l->out.len + l->tail.len >
            (l->out_frames >= EARLY_FRAMES ? EARLY_BYTES : IPC_BATCH_SPLIT_BYTES) ||
        l->secret)
        flush(l);
}

void ipc_link_end_with(struct ipc_link *l, struct bytes rest)
{
    assert(l->in_frame);
    if (rest.len > IPC_BATCH_SPLIT_BYTES)
        l->tail = rest;
    else
        buf_append_bytes(&l->out, rest);
    ipc_link_end(l);
    assert(l->tail.len == 0);
}

bool ipc_link_send(struct ipc_link *l, uint16_t type, uint64_t id, struct bytes body)
{
    if (ipc_link_begin(l, type, id) == NULL)
        return false;
    ipc_link_end_with(l, body);
    return true;
}

bool ipc_link_is_up(const struct ipc_link *l)
{
    return l != NULL && l->state == UP;
}

bool ipc_link_writable(const struct ipc_link *l)
{
    return ipc_link_is_up(l) && !l->full;
}

uint64_t ipc_link_backlog(const struct ipc_link *l)
{
    return ipc_link_is_up(l) ? l->sent - l->peer_consumed : 0;
}

void ipc_link_get_stats(const struct ipc_link *l, struct ipc_link_stats *ret)
{
    *ret = l->stats;
}

/* ---- receiving ---- */

static void malformed(struct ipc_link *l)
{
    l->stats.malformed++;
    note_trouble(l, "the other side does not speak as this version does", 0);
    go_down(l);
}

/* The first frame of a connection, and only the first. */
static void take_hello(struct ipc_link *l, const struct ipc_frame *hello)
{
    int r;

    if (hello->type != IPC_TYPE_HELLO) {
        malformed(l);
        return;
    }
    r = l->ops->on_hello(l->user, hello->body);
    if (r != 0) {
        note_trouble(l,
                     r == -EPROTO ? "the other side is of another version"
                                  : "the other side is not who was expected",
                     0);
        go_down(l);
        return;
    }
    l->report_every = MAX(MIN(hello->id, (uint64_t)l->credit_bytes) / 4, (uint64_t)1);
    l->state = UP;
    l->up_since_ms = loop_now_ms(l->loop);
    is_up(l);
    ipc_wall_settle(l->wall);
    if (!l->listening)
        queue_hello(l);
    l->ops->on_up(l->user);
}

static void take_report(struct ipc_link *l, uint64_t consumed)
{
    l->peer_consumed = MAX(l->peer_consumed, consumed);
    if (l->may_share)
        ipc_ring_release(l->ring, consumed);
    if (!l->full || l->sent - l->peer_consumed > l->credit_bytes / 2)
        return;
    l->full = false;
    if (l->ops->on_writable != NULL && !l->stopping)
        l->ops->on_writable(l->user);
}

static void take_frame(struct ipc_link *l, const struct ipc_frame *frame)
{
    if (frame->type == IPC_TYPE_HELLO) {
        malformed(l);
        return;
    }
    l->stats.frames_received++;
    if (!l->stopping)
        l->ops->on_frame(l->user, frame);
    /* Only now: the callback may send a report, after which the ring's place is used again. */
    l->consumed += sizeof(struct ipc_frame_header) + frame->body.len;
}

static void report_if_due(struct ipc_link *l, bool now)
{
    if (l->state != UP || (!now && reportable(l) - l->reported < l->report_every))
        return;
    l->report_now = true;
    loop_hook_arm(l->flush_hook);
}

void ipc_link_set_held(struct ipc_link *l, uint64_t bytes)
{
    l->held = bytes;
    report_if_due(l, false);
}

static void take_batch(struct ipc_link *l, struct bytes batch)
{
    struct ipc_batch_header h;
    struct ipc_batch_reader reader;
    struct ipc_frame frame;

    if (ipc_batch_check(batch, &h) < 0 || h.consumed > l->sent) {
        malformed(l);
        return;
    }
    l->stats.batches_received++;
    l->stats.bytes_received += batch.len;
    if (h.frame_count > 1)
        loop_count_inputs(l->loop, h.frame_count - 1);
    if ((h.flags & IPC_BATCH_MAPPED) != 0)
        l->may_share = l->listening && l->ring != NULL;
    take_report(l, h.consumed);
    reader = ipc_batch_reader(batch);
    frame.sent_ns = h.sent_ns;
    while (l->state != DOWN && ipc_batch_next(&reader, &frame)) {
        if (l->state == GREETING)
            take_hello(l, &frame);
        else
            take_frame(l, &frame);
    }
    if ((h.flags & IPC_BATCH_SECRET) != 0)
        explicit_bzero((void *)(uintptr_t)batch.data, batch.len);
    report_if_due(l, (h.flags & IPC_BATCH_REPORT) != 0);
}

/* Moves the incomplete batch at `start` to the front of a buffer of `cap` bytes. */
static void keep_rest(struct ipc_link *l, size_t start, size_t cap)
{
    struct bytes rest = bytes_of(l->in.data + start, l->in.len - start);
    bool is_secret = (ipc_batch_flags(rest) & IPC_BATCH_SECRET) != 0;
    uint8_t *data = l->in.data;

    if (cap != l->in.cap) {
        data = malloc(cap);
        if (data == NULL) { /* of a size that the peer chose */
            malformed(l);
            return;
        }
        memcpy(data, rest.data, rest.len);
        if (is_secret)
            buf_wipe(&l->in);
        buf_fini(&l->in);
    } else if (start > 0) {
        memmove(data, rest.data, rest.len);
        if (is_secret)
            explicit_bzero(data + MAX(start, rest.len), MIN(start, rest.len));
    }
    l->in = (struct buf){data, rest.len, cap};
}

/* What is read beyond a batch has to be moved, so a long one is followed only by the next header. */
static size_t read_end(const struct ipc_link *l)
{
    return l->in_len > IN_BYTES / 2 ? l->in_len + sizeof(struct ipc_batch_header) : IN_BYTES;
}

/* All whole batches. */
static void take_input(struct ipc_link *l)
{
    size_t pos = 0;
    ssize_t len;

    for (;;) {
        struct bytes rest = bytes_of(l->in.data + pos, l->in.len - pos);

        len = ipc_batch_len(rest);
        if (len < 0) {
            malformed(l);
            return;
        }
        if (len == 0 || (size_t)len > rest.len)
            break;
        take_batch(l, resolve_batch(l, bytes_of(rest.data, (size_t)len)));
        if (l->state == DOWN)
            return;
        pos += (size_t)len;
    }
    l->in_len = (size_t)len;
    l->in_was_needed = l->in_was_needed || read_end(l) > IN_BYTES;
    keep_rest(l, pos, MAX(read_end(l), l->in.cap <= KEEP_BYTES ? l->in.cap : IN_BYTES));
}

/* One read at a time, so that others get their turn. false: nothing was there. */
static bool receive(struct ipc_link *l)
{
    ssize_t n;

    if (l->state == GREETING && !l->listening && l->in.len == 0 && l->ring == NULL &&
        !accept_ring(l))
        return false;
    n = ipc_wall_recv(l->wall, l->in.data + l->in.len, read_end(l) - l->in.len);
    if (n == -EAGAIN)
        return false;
    if (n < 0) {
        note_trouble(l, "the other side hung up", n == -ECONNRESET ? 0 : (int)n);
        go_down(l);
        return false;
    }
    l->in.len += (size_t)n;
    take_input(l);
    return true;
}

static void on_flush(void *user)
{
    flush(user);
}

/* ---- connecting ---- */

static void connect_next(struct ipc_link *l)
{
    int r = ipc_wall_connect(l->wall);

    if (r == -EAGAIN)
        return;
    if (r < 0) {
        if (!l->listening && (r == -ENOENT || r == -ECONNREFUSED))
            note_trouble(l, "nobody listens", 0);
        else
            note_trouble(l, l->listening ? "cannot take a caller" : "cannot connect", r);
        l->unreachable = true;
        connect_later(l);
        return;
    }
    forget_connection(l); /* one that was greeting */
    if (l->unreachable)   /* else the end of the connection before says more */
        note_trouble(l, "the other side is connected and says nothing", 0);
    l->state = GREETING;
    l->stats.connects++;
    if (!l->listening)
        return;
    queue_hello(l);
    ipc_wall_wake(l->wall); /* for the next caller */
}

static bool wants_connection(const struct ipc_link *l)
{
    return l->state == DOWN || (l->state == GREETING && l->listening);
}

static void on_connect_timer(void *user)
{
    struct ipc_link *l = user;

    if (l->broken)
        go_down(l);
    else if (wants_connection(l))
        connect_next(l);
}

static void on_ready(void *user, unsigned int events)
{
    struct ipc_link *l = user;

    if ((events & (LOOP_READ | LOOP_HANGUP)) != 0 && l->state != DOWN)
        receive(l);
    if ((events & LOOP_WRITE) != 0 && !list_empty(&l->backlog)) {
        send_backlog(l);
        flush(l);
    }
    if (events == 0 && wants_connection(l))
        connect_next(l);
}

/* ---- life ---- */

/* A quiet link gives its large buffers back. */
static void on_quiet_check(void *user)
{
    struct ipc_link *l = user;

    if (l->out_frames == 0 && !l->in_frame && l->batches_seen == l->stats.batches_sent &&
        l->out.cap > OUT_QUIET_BYTES) {
        buf_fini(&l->out);
        out_reset(l);
    }
    if (!l->in_was_needed && l->in.len == 0)
        keep_rest(l, 0, IN_BYTES);
    l->in_was_needed = false;
    if (l->may_share)
        ipc_ring_rest(l->ring);
    if (l->ring_unreported) /* or the listener could not let the ring rest */
        report_if_due(l, reportable(l) > l->reported);
    l->ring_unreported = l->ring_unreported && l->reported < l->consumed;
    l->batches_seen = l->stats.batches_sent;
    ipc_wall_keep_name(l->wall);
}

int ipc_link_start(const struct ipc_link_args *args, struct ipc_link **ret_link)
{
    struct ipc_link *l = xcalloc(1, sizeof(*l));
    struct ipc_wall_args wall = {.loop = args->loop,
                                 .url = args->url,
                                 .listen = args->listen,
                                 .on_ready = on_ready,
                                 .user = l};
    int r;

    assert(args->ops->fill_hello != NULL && args->ops->on_hello != NULL);
    assert(args->ops->on_up != NULL && args->ops->on_down != NULL && args->ops->on_frame != NULL);
    l->loop = args->loop;
    l->name = xstrdup(args->name);
    l->url = xstrdup(args->url);
    wall.name = l->name;
    l->ops = args->ops;
    l->user = args->user;
    l->credit_bytes = args->credit_bytes != 0 ? args->credit_bytes : IPC_CREDIT_BYTES_DEFAULT;
    l->listening = args->listen;
    l->redial_ms = REDIAL_MIN_MS;
    l->late_ms = args->late_ms != 0 ? args->late_ms : IPC_LATE_MS;
    list_init(&l->backlog);
    out_reset(l);
    l->in = (struct buf){xmalloc(IN_BYTES), 0, IN_BYTES};
    l->flush_hook = loop_hook_new(l->loop, l->name, LOOP_PHASE_FLUSH, on_flush, l);
    l->connect_timer = loop_timer_new(l->loop, l->name, on_connect_timer, l);
    l->quiet_check = loop_timer_new(l->loop, l->name, on_quiet_check, l);
    l->late_timer = loop_timer_new(l->loop, l->name, on_late, l);
    r = ipc_wall_open(&wall, &l->wall);
    if (r < 0) {
        ipc_link_stop(l, 0);
        return r;
    }
    loop_timer_start(l->connect_timer, 0, 0);
    loop_timer_start_chore(l->quiet_check, QUIET_CHECK_MS);
    wait_for_up(l);
    *ret_link = l;
    return 0;
}

/* The end of a daemon: blocks, so that nothing else runs between the last frame and the close. */
static void drain(struct ipc_link *l, uint64_t drain_ms)
{
    uint64_t end = loop_clock_ns() / 1000000 + drain_ms;

    while (l->state == UP && !l->broken && l->peer_consumed < l->sent &&
           loop_clock_ns() / 1000000 < end) {
        if (!receive(l))
            usleep(DRAIN_PAUSE_US);
        send_backlog(l);
        flush(l);
    }
}

void ipc_link_stop(struct ipc_link *l, uint64_t drain_ms)
{
    if (l == NULL)
        return;
    assert(!l->in_frame);
    l->stopping = true;
    if (l->state == UP && drain_ms > 0) {
        l->report_now = true; /* a last batch, empty or not, that asks for a report */
        flush(l);
        drain(l, drain_ms);
    }
    ipc_wall_close(l->wall);
    forget_connection(l);
    loop_timer_free(l->late_timer);
    loop_timer_free(l->quiet_check);
    loop_timer_free(l->connect_timer);
    loop_hook_free(l->flush_hook);
    buf_fini(&l->in);
    buf_fini(&l->out);
    free(l->name);
    free(l->url);
    free(l);
}
