/*
 * The life of the process: it opens the disk and the peer port, and makes and frees the objects
 * (raftd_objects.c).
 *
 * The birth settles the member's ids, then the links are opened, and stored's first HELLO starts
 * the core (raftd_ipc.c). From then on raftd_turn.c drives the objects.
 */
#include "raftd/raftd_internal.h"

#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/clock.h"
#include "lib/util/macros.h"
#include "lib/util/net/tcp.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"
#include "raftd/birth/applicant.h"
#include "raftd/birth/birth.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/links/gateways.h"
#include "raftd/links/stored_link.h"
#include "raftd/members/boot_cluster.h"
#include "raftd/peer/peers.h"
#include "raftd/raftd_peer.h"
#include "raftd/raftd_turn.h"
#include "raftd/repair/rejoin.h"
#include "raftd/replication/readies.h"
#include "raftd/upkeep/leadership.h"
#include "raftd/wal/wal.h"

enum { REQUEST_TIMEOUT_BASE_MS = 5000 }; /* etcd: 5 s + 2 election timeouts */

static int parse_urls(const char *key, const char *text, struct url_list *ret)
{
    CLEANUP(freep) char *error = NULL;
    int e = url_list_parse(bytes_str(text), ret, &error);

    if (e != 0)
        log_error("%s: %s", key, error);
    return e;
}

static int raftd_init(void *state, struct daemon *d)
{
    struct raftd *r = state;
    struct wal_metadata owner;
    int e;

    r->self.daemon = d;
    r->self.loop = daemon_loop(d);
    r->self.conf = daemon_conf(d);
    r->self.started_ns = clock_unix_ns();
    r->self.name = daemon_common(d)->member_name;
    r->self.generation = daemon_common(d)->generation;
    r->self.request_timeout_ms = REQUEST_TIMEOUT_BASE_MS + 2 * r->self.conf->election_ms;
    e = raftd_conf_check(r->self.conf);
    if (e == 0)
        e = parse_urls("listen-peer-urls", r->self.conf->listen_peer_urls, &r->listen_urls);
    if (e == 0)
        e = parse_urls("initial-advertise-peer-urls", r->self.conf->initial_advertise_peer_urls,
                       &r->self.advertise_urls);
    if (e == 0)
        e = wanted_load(&r->wanted, &r->self);
    if (e != 0)
        return e;
    r->disk = disk_new(&(struct disk_args){.self = &r->self});
    e = disk_open(r->disk);
    if (e != 0)
        return e;
    repair_history_init(&r->history, disk_member_dir(r->disk));
    ancestry_init(&r->ancestry, &r->self, r->disk);
    if (disk_loss(r->disk, &owner) != NULL) {
        r->self.cluster_id = owner.cluster_id;
        r->self.member_id = owner.member_id;
    } else {
        birth_identify(&r->self, disk_wal(r->disk), &r->first);
    }
    return 0;
}

/* ---- the peer port ---- */

static int open_listener(struct raftd *r, const char *text)
{
    CLEANUP(url_fini) struct url url = {0};
    CLEANUP(freep) char *error = NULL;
    const char *step;
    int fd = -1, e = url_parse(bytes_str(text), &url, &error);

    if (e != 0)
        daemon_fatal(r->self.daemon, "%s", error);
    e = tcp_listen(&url, false, &fd, &step);
    if (e != 0)
        daemon_fatal(r->self.daemon, "cannot listen on %s: %s: %s", text, step, strerror(-e));
    return fd;
}

/* The supervisor hands the sockets down. Without a supervisor they are opened here. */
static void get_listeners(struct raftd *r)
{
    size_t given = daemon_listen_count(r->self.daemon),
           count = given != 0 ? given : r->listen_urls.count;

    r->listeners = xcalloc(count, sizeof(*r->listeners));
    for (size_t i = 0; i < count; i++) {
        struct peers_listener *l = &r->listeners[r->listener_count++];

        if (given != 0) {
            l->fd = daemon_listen_fd(r->self.daemon, i, &l->url);
        } else {
            l->url = r->listen_urls.items[i];
            l->fd = open_listener(r, l->url);
        }
    }
}

static void start_peers(struct raftd *r)
{
    CLEANUP(freep) char *error = NULL;
    CLEANUP(freep) char *self_urls = url_list_join(&r->self.advertise_urls);
    struct peers_args args = {.loop = r->self.loop,
                              .self_urls = self_urls,
                              .cluster_id = r->self.cluster_id,
                              .member_id = r->self.member_id,
                              .generation = r->self.generation,
                              .round_trip_ms = r->self.conf->heartbeat_ms,
                              .tls = &r->self.conf->tls,
                              .run_dir = daemon_common(r->self.daemon)->run_dir,
                              .member_dir = disk_member_dir(r->disk),
                              .ops = &raftd_peers_ops,
                              .user = r};
    int e;

    get_listeners(r);
    args.listeners = r->listeners;
    args.listener_count = r->listener_count;
    e = peers_start(&args, &r->peers, &error);
    if (e != 0)
        daemon_fatal(r->self.daemon, "%s", error);
    if (getrandom(&r->self.process, sizeof(r->self.process), 0) != (ssize_t)sizeof(r->self.process))
        r->self.process = loop_clock_ns() ^ r->self.generation;
    peers_set_process(r->peers, r->self.process);
}

static int raftd_start(void *state, struct daemon *d)
{
    struct raftd *r = state;

    r->consensus = consensus_new(&(struct consensus_args){
        .self = &r->self,
        .disk = r->disk,
        .turn = raftd_turn,
        .user = r,
    });
    r->tick = loop_timer_new(r->self.loop, "raftd_tick", raftd_tick, r);
    start_peers(r);
    raftd_make_objects(r);
    if (disk_loss(r->disk, NULL) != NULL) {
        raftd_on_born(r);
        rejoin_start(r->rejoin);
    } else {
        birth_start(r->birth);
    }
    return 0;
}

static int raftd_reload(void *state, struct daemon *d)
{
    struct raftd *r = state;
    int e = wanted_load(&r->wanted, &r->self);

    if (e == 0 && birth_applicant(r->birth) != NULL)
        applicant_on_reload(birth_applicant(r->birth));
    return e;
}

/* ---- the end ---- */

static void raftd_handover(void *state)
{
    struct raftd *r = state;

    r->state.is_stopping = true;
    leadership_hand_over(r->leadership);
}

static void raftd_stop(void *state)
{
    struct raftd *r = state;

    /* The next process delivers the committed entries that stored lacks. Only queued frames need
     * a drain, and raftd_fini flushes them. */
    r->self.stopping = true;
    if (r->tick != NULL)
        loop_timer_stop(r->tick);
    daemon_stopped(r->self.daemon);
}

static void raftd_fini(void *state)
{
    struct raftd *r = state;

    r->self.stopping = true;
    /* The sources of events end first, and the disk with its lock goes last. */
    readies_stop(r->readies);
    raftd_state_close(r);
    stored_link_free(r->stored);
    gateways_free(r->gateways);
    peers_stop(r->peers);
    raftd_free_objects(r);
    for (size_t i = 0; i < r->listener_count && daemon_listen_count(r->self.daemon) == 0; i++)
        close(r->listeners[i].fd);
    free(r->listeners);
    loop_timer_free(r->tick);
    boot_cluster_fini(&r->first);
    wanted_fini(&r->wanted);
    url_list_fini(&r->listen_urls);
    url_list_fini(&r->self.advertise_urls);
    disk_free(r->disk);
}

const struct daemon_info raftd_info = {
    .name = "raftd",
    .summary = "consensus and write-ahead log",
    .conf = raftd_conf_fields,
    .conf_size = sizeof(struct raftd_conf),
    .state_size = sizeof(struct raftd),
    .init = raftd_init,
    .start = raftd_start,
    .reload = raftd_reload,
    .handover = raftd_handover,
    .stop = raftd_stop,
    .fini = raftd_fini,
};
