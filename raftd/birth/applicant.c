/* See applicant.h. The member at place i of the wanted list is dialed as peer i + 1. */
#include "raftd/birth/applicant.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>
#include "lib/daemon/daemon.h"
#include "lib/datadir/member_files.h"
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/util/clock.h"
#include "lib/util/text/go_text.h"
#include "lib/util/cluster/member_id.h"
#include "lib/util/text/text.h"
#include "lib/util/net/url_match.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/advice.h"
#include "raftd/birth/join_match.h"
#include "raftd/consensus/disk.h"
#include "raftd/identity/identity.h"
#include "raftd/members/wanted.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"

enum {
    ASK_MS = 100,
    QUIET_MS = 5000, /* A replacement that takes less reports no wait in the log. */
    REMIND_MS = 30000,
    CLAIM_PAUSE_MS = 10000,
};

struct applicant {
    struct applicant_args args;
    struct loop_timer *timer;
    size_t dialed_count;
    const char *obstacles[RAFT_MEMBERS_MAX]; /* by place, as of the last query from there */
    bool is_id_inherited;                    /* from an earlier process */
    uint64_t founder; /* the first member's ID, if this one's was drawn for its bootstrap */
    uint64_t start_ms;
    struct log_pace status_pace, log_pace;
};

/* ---- the ID ---- */

static void draw_id(struct applicant *a, uint64_t founder)
{
    struct raftd_self *self = a->args.self;
    const char *dir = disk_member_dir(a->args.disk);
    CLEANUP(freep) char *text = NULL;
    uint64_t id = 0;
    int e;

    while (id <= RAFT_MEMBERS_MAX) /* The small numbers stand for places. */
        if (getrandom(&id, sizeof(id), 0) < 0 && errno != EINTR)
            daemon_fatal(self->daemon, "getrandom: %s", strerror(errno));
    text = xasprintf("%016" PRIx64 "\n", id);
    finding_remove(dir, DATA_APPLICANT);
    e = finding_write(dir, DATA_APPLICANT, text, !self->conf->unsafe_no_fsync);
    if (e != 0)
        daemon_fatal(self->daemon, "cannot write %s/" DATA_APPLICANT ": %s", dir, strerror(-e));
    self->member_id = id;
    a->founder = founder;
    a->is_id_inherited = false;
    peers_set_identity(a->args.peers, 0, id);
}

/* ---- the others ---- */

static int own_place(const struct applicant *a)
{
    const struct wanted *w = a->args.wanted;
    int place = wanted_find(w, &a->args.self->advertise_urls);

    return place >= 0 && strcmp(w->list.list[place].name, a->args.self->name) == 0 ? place : -1;
}

/* A damaged file gives another ID, which costs one more replacement at most. The first member's ID
 * names one attempt to bootstrap, so an older copy of its disk must not repeat it. */
static void load_id(struct applicant *a)
{
    CLEANUP(freep) char *text = finding_read(disk_member_dir(a->args.disk), DATA_APPLICANT);

    a->args.self->member_id = text != NULL && own_place(a) != 0 ? strtoull(text, NULL, 16) : 0;
    a->is_id_inherited = true;
    if (a->args.self->member_id <= RAFT_MEMBERS_MAX)
        draw_id(a, 0);
    peers_set_identity(a->args.peers, 0, a->args.self->member_id);
}

/* While another member may have data, the present ID may be one that its quorum needs. */
static void follow_founder(struct applicant *a)
{
    uint64_t founder = peers_applicant_at(a->args.peers, 1);
    int own = own_place(a);

    for (size_t i = 0; i < a->dialed_count; i++)
        if (i != (size_t)own && peers_applicant_at(a->args.peers, i + 1) == 0)
            return;
    if (own > 0 && founder != a->founder)
        draw_id(a, founder);
}

static void hang_up(struct applicant *a)
{
    while (a->dialed_count != 0)
        peers_remove(a->args.peers, a->dialed_count--);
}

void applicant_on_reload(struct applicant *a)
{
    const struct boot_cluster *list = &a->args.wanted->list;
    int own = own_place(a);

    hang_up(a);
    memset(a->obstacles, 0, sizeof(a->obstacles));
    a->dialed_count = own >= 0 ? list->count : 0;
    for (size_t i = 0; i < a->dialed_count; i++)
        if (i != (size_t)own)
            peers_set(a->args.peers, i + 1, &list->list[i].urls);
}

/* What the members of a new cluster have to agree on. The order decides who bootstraps. */
static char *list_text(const struct applicant *a)
{
    const struct raftd_conf *conf = a->args.self->conf;
    CLEANUP(freep) char *sorted = boot_cluster_text(&a->args.wanted->list);

    return xasprintf("%s\n%s\n%s\n%d", a->args.wanted->list.list[0].name, sorted,
                     conf->bootstrap_snapshot, *conf->root_password_file != '\0');
}

static bool allows_bootstrap(const struct applicant *a)
{
    return clock_unix_ns() < go_text_read_time(a->args.self->conf->bootstrap_until);
}

static void ask_all(struct applicant *a)
{
    CLEANUP(freep) char *urls = url_list_join(&a->args.self->advertise_urls);
    CLEANUP(freep) char *list = list_text(a);

    for (size_t i = 0; i < a->dialed_count; i++) {
        struct buf *b = peers_begin(a->args.peers, i + 1, PEER_LANE_MAIN, PEER_MEMBERS_QUERY);

        if (b == NULL)
            continue;
        wire_put_str(b, urls);
        if (peers_applicant_at(a->args.peers, i + 1) != 0) {
            wire_put_str(b, list);
            wire_put_u64(b, a->founder);
            wire_put_u8(b, allows_bootstrap(a));
        }
        peers_end(a->args.peers);
    }
}

int applicant_on_query(struct applicant *a, uint64_t from, struct bytes body)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};
    CLEANUP(freep) char *own = list_text(a);
    struct wire_reader reader = wire_reader(body);
    struct bytes list;
    uint64_t founder;
    bool is_allowed;
    int place;

    url_list_split(wire_get_bytes(&reader), &urls);
    if (wire_reader_done(&reader) == 0)
        return 0; /* The caller is no applicant, and learns nothing here. */
    list = wire_get_bytes(&reader);
    founder = wire_get_u64(&reader);
    is_allowed = wire_get_u8(&reader) != 0;
    if (wire_reader_done(&reader) != 0)
        return -EBADMSG;
    place = wanted_find(a->args.wanted, &urls);
    if (place < 0 || from == 0 || peers_applicant_at(a->args.peers, (uint64_t)place + 1) != from)
        return 0;
    if (!bytes_eq(list, bytes_str(own)))
        a->obstacles[place] = "another initial-cluster, bootstrap-snapshot or root-password-file";
    else if (own_place(a) == 0 && founder != a->args.self->member_id)
        a->obstacles[place] = "does not reach all others";
    else if (!is_allowed && allows_bootstrap(a))
        a->obstacles[place] = "no bootstrap-until that is in the future by its clock";
    else
        a->obstacles[place] = NULL;
    wanted_note_applicant(a->args.wanted, a->args.self, place,
                          a->obstacles[place] == NULL ? from : 0);
    return 0;
}

/* ---- the end of the wait ---- */

/* `first` gets the wanted list, without IDs. */
static void copy_list(struct applicant *a)
{
    CLEANUP(freep) char *error = NULL;

    boot_cluster_fini(a->args.first);
    if (boot_cluster_parse(a->args.self->conf->wanted_members, a->args.first, &error) != 0)
        PANIC("the wanted list has been parsed before: %s", error);
}

/* The callback may free the applicant. */
static void finish(struct applicant *a, uint64_t cluster_id, uint64_t sponsor)
{
    hang_up(a);
    a->args.self->cluster_id = cluster_id;
    a->args.done(a->args.user, sponsor);
}

/* Returns the result (free()) of the claim for bootstrap-configmap, or NULL before that claim. */
static char *read_permit(const struct applicant *a)
{
    const struct raftd_conf *conf = a->args.self->conf;
    CLEANUP(freep) char *text = NULL, *head = xasprintf(PERMIT_HEAD, conf->bootstrap_configmap,
                                                        conf->bootstrap_until);

    if (*conf->bootstrap_configmap == '\0')
        return xstrdup(PERMIT_GRANTED);
    text = finding_read(disk_member_dir(a->args.disk), DATA_PERMIT);
    return text != NULL && starts_with(text, head) ? xstrdup(text + strlen(head)) : NULL;
}

/* The supervisor builds the directory, and starts the daemons again (supervisor/auto_member.h). */
static void request_restore(struct applicant *a)
{
    CLEANUP(buf_fini) struct buf ids = BUF_INIT;

    for (size_t i = 0; i < a->args.first->count; i++)
        buf_appendf(&ids, "%s%s=%" PRIx64, i != 0 ? "," : "", a->args.first->list[i].name,
                    a->args.first->list[i].id);
    buf_append_u8(&ids, '\0');
    loop_timer_stop(a->timer);
    daemon_change_role(a->args.self->daemon, DAEMON_ROLE_FOUNDER, (const char *)ids.data);
}

static void bootstrap(struct applicant *a)
{
    const struct raftd_self *self = a->args.self;
    CLEANUP(freep) char *permit = read_permit(a);
    uint64_t ids[RAFT_MEMBERS_MAX];

    if (permit == NULL || strcmp(permit, PERMIT_GRANTED) != 0) {
        log_info("auto-membership: no listed member has data, so this one asks whether a cluster "
                 "has existed, and starts its daemons again");
        loop_timer_stop(a->timer);
        daemon_change_role(self->daemon, DAEMON_ROLE_CLAIMANT, self->name);
        return;
    }
    copy_list(a);
    for (size_t i = 0; i < a->args.first->count; i++)
        ids[i] = a->args.first->list[i].id =
            i == 0 ? self->member_id : wanted_applicant(a->args.wanted, self, i);
    log_info("auto-membership: no listed member has data, so this one creates the cluster");
    if (*self->conf->bootstrap_snapshot != '\0')
        request_restore(a);
    else
        finish(a, cluster_id_derive(ids, a->args.first->count), 0);
}

void applicant_on_members(struct applicant *a, uint64_t from, uint64_t cluster_id,
                          const struct raftd_members *members)
{
    struct raftd_self *self = a->args.self;
    const struct raftd_member *own = raftd_members_find(members, self->member_id);
    CLEANUP(url_resolver_fini) struct url_resolver resolver = {0};
    CLEANUP(freep) char *error = NULL;

    /* The incarnation is known only from the introduction of a member that has a log. */
    if (own == NULL || cluster_id == 0 || own_place(a) < 0 || !loop_timer_active(a->timer) ||
        !identity_peer_has_log(disk_identity(a->args.disk), from))
        return;
    /* An ID with client URLs has had a log, so this disk is an older copy. That of a learner may have
     * had one, and is cheap to replace. */
    if (own->removed || *own->client_urls != '\0' || (own->is_learner && a->is_id_inherited) ||
        !url_list_eq(&own->peer_urls, &self->advertise_urls)) {
        draw_id(a, 0);
        return;
    }
    copy_list(a);
    if (join_adopt(a->args.first, self->name, members, &resolver, &error) != 0)
        PANIC("the table has this member's URLs: %s", error);
    finish(a, cluster_id, from);
}

/* ---- the reason for the wait ---- */

struct census {
    size_t with_data, ready; /* of the others; a ready one is an applicant with the same list */
    struct buf text;
};

static void census_fini(struct census *c)
{
    buf_fini(&c->text);
}

static void count_member(const struct applicant *a, size_t place, struct census *c)
{
    uint64_t applicant = peers_applicant_at(a->args.peers, place + 1);
    const char *why;

    buf_appendf(&c->text, "%s%s ", c->text.len != 0 ? "; " : "",
                a->args.wanted->list.list[place].name);
    if (applicant != 0 && wanted_applicant(a->args.wanted, a->args.self, place) == applicant) {
        c->ready++;
        buf_appendf(&c->text, "has no data");
    } else if (applicant != 0) {
        buf_appendf(&c->text, "has no data, and %s",
                    a->obstacles[place] != NULL ? a->obstacles[place]
                                                : "does not reach this member");
    } else if (peers_is_up(a->args.peers, place + 1)) {
        bool has_log = identity_peer_has_log(disk_identity(a->args.disk),
                                             peers_responder(a->args.peers, place + 1));

        c->with_data += has_log;
        buf_appendf(&c->text, "%s", has_log ? "has data" : "runs without auto-membership");
    } else {
        peers_get_failure(a->args.peers, place + 1, &why);
        buf_appendf(&c->text, "does not respond%s%s", *why != '\0' ? " at " : "", why);
    }
}

/* Returns why this member cannot create a cluster, although no listed one is known to have data. */
static char *explain_no_bootstrap(const struct applicant *a, bool are_all_ready)
{
    const struct raftd_conf *conf = a->args.self->conf;
    CLEANUP(freep) char *permit = read_permit(a), *advice = raftd_advice_bootstrap(are_all_ready);
    bool has_just_asked =
        permit != NULL && self_now_ms(a->args.self) < a->start_ms + CLAIM_PAUSE_MS;

    if (!allows_bootstrap(a))
        return TAKE(advice);
    if (permit != NULL && starts_with(permit, PERMIT_USED))
        return xasprintf("The ConfigMap %s shows that a cluster existed at about %s. %s",
                         conf->bootstrap_configmap, permit + strlen(PERMIT_USED), advice);
    if (!are_all_ready)
        return xstrdup("A cluster is created only when all listed members respond and have no "
                       "data: start the others");
    if (own_place(a) != 0)
        return xasprintf("%s creates the cluster, or says in its log why it does not",
                         a->args.wanted->list.list[0].name);
    if (identity_names_log(disk_identity(a->args.disk)))
        return xasprintf("%s/" DATA_IDENTITY " shows that this host has been a member: put its WAL "
                         "and keyspace back, or give it a new, empty disk",
                         disk_member_dir(a->args.disk));
    if (*conf->bootstrap_snapshot != '\0' && access(conf->bootstrap_snapshot, R_OK) != 0)
        return xasprintf("The cluster is to be restored from %s (bootstrap-snapshot): %s%s",
                         conf->bootstrap_snapshot, strerror(errno),
                         host_or_pod("", ". Delete this pod, so that it fetches the file"));
    if (has_just_asked && strcmp(permit, PERMIT_ABSENT) == 0)
        return xasprintf(
            "The ConfigMap %s does not exist, or has no permission with the time %s. %s",
            conf->bootstrap_configmap, conf->bootstrap_until, advice);
    if (has_just_asked && starts_with(permit, PERMIT_ASKED))
        return xasprintf(
            "No cluster is created while the ConfigMap %s cannot be read and written. The "
            "log above has the error; see docs/kubernetes.md#install",
            conf->bootstrap_configmap);
    return NULL;
}

/* Returns NULL if this member may bootstrap now. */
static char *explain_wait(const struct applicant *a)
{
    CLEANUP(census_fini) struct census c = {0};
    CLEANUP(freep) char *remedy = NULL;
    int own = own_place(a);

    if (own < 0)
        return xasprintf("initial-cluster does not list %s. Add it on all members, or stop it",
                         a->args.self->name);
    for (size_t i = 0; i < a->dialed_count; i++)
        if (i != (size_t)own)
            count_member(a, i, &c);
    remedy = c.with_data != 0 ? raftd_advice_quorum()
                              : explain_no_bootstrap(a, c.ready + 1 == a->dialed_count);
    if (remedy == NULL || c.text.len == 0)
        return TAKE(remedy);
    return xasprintf("%.*s. %s", (int)c.text.len, (const char *)c.text.data, remedy);
}

static void tick(void *user)
{
    struct applicant *a = user;
    struct daemon *daemon = a->args.self->daemon;
    uint64_t now_ms = self_now_ms(a->args.self);
    CLEANUP(freep) char *why = explain_wait(a);

    if (why == NULL) {
        bootstrap(a);
        return;
    }
    ask_all(a);
    follow_founder(a);
    if (log_pace_allows(&a->status_pace, now_ms, NULL))
        daemon_status(daemon, "no data, waiting to join: %s", why);
    if (log_pace_every(&a->log_pace, REMIND_MS, now_ms, NULL)) {
        log_warn("this member has no data, and waits to join: %s", why);
        daemon_blocked(daemon);
    }
}

struct applicant *applicant_start(const struct applicant_args *args)
{
    struct applicant *a = xcalloc(1, sizeof(*a));

    a->args = *args;
    a->start_ms = self_now_ms(args->self);
    a->log_pace.next_ms = a->start_ms + QUIET_MS;
    load_id(a);
    applicant_on_reload(a);
    a->timer = loop_timer_new(args->self->loop, "raftd_applicant", tick, a);
    loop_timer_start(a->timer, 10, ASK_MS);
    return a;
}

void applicant_free(struct applicant *a)
{
    if (a == NULL)
        return;
    loop_timer_free(a->timer);
    free(a);
}
