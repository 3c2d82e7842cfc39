/* Keeps the set of peers in step with the member table, and sends the member list on request. */
#include "raftd/members/contacts.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/log/log.h"
#include "lib/util/buf.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/macros.h"
#include "lib/util/cluster/member_id.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"
#include "raftd/identity/identity.h"
#include "raftd/members/boot_cluster.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"

enum {
    LINGER_MS = 3000, /* a removed member stays connected, so that it can hear of its removal */
    TOLD_MS = 1000, /* if it is still there then, it is sent the list and stays this much longer */
    GUEST_MS = 10000, /* a stranger that asked for the list stays connected */
    PLACES_MS = 1000,
    HEARTBEAT_MS =
        100, /* those times are for this heartbeat interval, and grow with a longer one */
};

struct contacts {
    struct contacts_args args;
    struct {
        uint64_t id, at_ms;
        bool told; /* of its removal */
    } leaving[PEERS_MAX];
    size_t leaving_count;
    struct buf places; /* the trust directory's file `members`, as a C string */
    uint64_t places_due_ms;
    uint64_t knock_due_ms;
};

struct contacts *contacts_new(const struct contacts_args *args)
{
    struct contacts *c = xcalloc(1, sizeof(*c));

    c->args = *args;
    return c;
}

void contacts_free(struct contacts *c)
{
    if (c != NULL)
        buf_fini(&c->places);
    free(c);
}

/* ---- following the table ---- */

static bool wanted(const struct contacts *c, uint64_t id)
{
    const struct raftd_member *m = raftd_members_find(c->args.members, id);

    return m != NULL && !m->removed && id != c->args.self->member_id &&
           !identity_is_former_peer(c->args.identity, id);
}

/* A joining member replays the addresses that members had before a `member update`, and would lose
 * the leader that it needs for the update. Until it reaches its own addition, it keeps those it has joined with. */
static const struct url_list *urls_of(const struct contacts *c, const struct raftd_member *m)
{
    const struct raftd_member *own = raftd_members_find(c->args.members, c->args.self->member_id);

    for (size_t i = 0; i < c->args.first->count && own == NULL; i++)
        if (c->args.first->list[i].id == m->id)
            return &c->args.first->list[i].urls;
    return &m->peer_urls;
}

static void set_peer(struct contacts *c, uint64_t id, const struct url_list *urls)
{
    int e = peers_set(c->args.peers, id, urls);

    if (e != 0)
        log_error("cannot dial member %016" PRIx64 ": %s", id, strerror(-e));
    for (size_t i = 0; i < c->leaving_count;) {
        if (c->leaving[i].id == id)
            c->leaving[i] = c->leaving[--c->leaving_count];
        else
            i++;
    }
}

static uint64_t deadline_after(const struct contacts *c, uint64_t ms)
{
    return self_now_ms(c->args.self) +
           MAX(ms, ms * c->args.self->conf->heartbeat_ms / HEARTBEAT_MS);
}

/* Returns false if too many peers are leaving already. */
static bool drop_later(struct contacts *c, uint64_t id, uint64_t after_ms)
{
    for (size_t i = 0; i < c->leaving_count; i++)
        if (c->leaving[i].id == id)
            return true;
    if (c->leaving_count == ARRAY_LEN(c->leaving))
        return false;
    c->leaving[c->leaving_count].id = id;
    c->leaving[c->leaving_count].told = false;
    c->leaving[c->leaving_count++].at_ms = deadline_after(c, after_ms);
    return true;
}

/* Returns whether the file has changed. */
static bool read_places(struct contacts *c)
{
    const struct peer_tls_conf *tls = &c->args.self->conf->tls;
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(freep) char *path = NULL;

    if (tls->trust_dir == NULL || *tls->trust_dir == '\0' || tls->securing)
        return false;
    path = xasprintf("%s/members", tls->trust_dir);
    buf_append_u8(&text, '\n');
    if (small_file_read(path, &text) < 0)
        return false;
    buf_append_u8(&text, '\0');
    if (bytes_eq(buf_bytes(&text), buf_bytes(&c->places)))
        return false;
    buf_clear(&c->places);
    buf_append_bytes(&c->places, buf_bytes(&text));
    return true;
}

/* The entry that changes a member's URL needs a quorum, which may only exist at the new addresses. So a
 * managed member is also dialled where its trustd says that it is (lib/trust/renumber.h). */
static void dial_member(struct contacts *c, const struct raftd_member *m)
{
    const struct url_list *listed = urls_of(c, m);
    CLEANUP(freep) char *key = xasprintf("\n%s=", m->name);
    const char *line = c->places.len != 0 ? strstr((const char *)c->places.data, key) : NULL;
    CLEANUP(url_list_fini) struct url_list all = {0};
    CLEANUP(url_fini) struct url url = {0};
    CLEANUP(freep) char *why = NULL;

    for (size_t i = 0; i < listed->count; i++)
        url_list_add(&all, bytes_str(listed->items[i]));
    if (line != NULL && listed->count != 0 &&
        url_parse(bytes_str(listed->items[0]), &url, &why) == 0) {
        const char *start = line + strlen(key);
        CLEANUP(freep) char *address = xstrndup(start, strcspn(start, "\n"));
        CLEANUP(freep) char *place = host_url(url.scheme, address, strtoull(url.port, NULL, 10));

        if (!host_same_address(url.host, address))
            url_list_add(&all, bytes_str(place));
    }
    set_peer(c, m->id, &all);
}

void contacts_sync(struct contacts *c)
{
    for (size_t i = 0; i < c->args.members->count; i++) {
        const struct raftd_member *m = &c->args.members->list[i];

        if (wanted(c, m->id))
            dial_member(c, m);
        else if (m->removed && m->id != c->args.self->member_id && peers_has(c->args.peers, m->id))
            drop_later(c, m->id, LINGER_MS);
    }
    if (c->args.members->count != 0)
        return;
    for (size_t i = 0; i < c->args.first->count; i++) {
        if (c->args.first->list[i].id != c->args.self->member_id)
            set_peer(c, c->args.first->list[i].id, &c->args.first->list[i].urls);
    }
}

static void dial_briefly(struct contacts *c, uint64_t id, const struct url_list *urls)
{
    if (!peers_has(c->args.peers, id) && drop_later(c, id, LINGER_MS))
        peers_set(c->args.peers, id, urls);
}

void contacts_knock(struct contacts *c, const struct boot_cluster *listed, bool has_leader)
{
    bool is_rescued = identity_is_rescued_member(c->args.identity);
    /* The leader usually calls before long. */
    bool is_patient = !is_rescued && c->knock_due_ms == 0;

    if (has_leader && !is_rescued) {
        c->knock_due_ms = 0;
        return;
    }
    if (self_now_ms(c->args.self) < c->knock_due_ms)
        return;
    c->knock_due_ms = deadline_after(c, is_patient ? LINGER_MS : 2 * LINGER_MS);
    for (size_t i = 0; i < listed->count && !is_patient; i++) {
        CLEANUP(freep) char *urls = url_list_join(&listed->list[i].urls);

        if (strcmp(listed->list[i].name, c->args.self->name) != 0 &&
            raftd_members_urls_are_free(c->args.members, bytes_str(urls)))
            dial_briefly(c, i + 1, &listed->list[i].urls);
    }
}

int contacts_on_hello(struct contacts *c, const struct peer_header *h, struct bytes body)
{
    const struct raftd_member *known = raftd_members_find(c->args.members, h->from);
    struct peer_hello hello;
    struct url_list urls;

    /* A removed member may know only the predecessor at this address. */
    if (h->from == 0 || h->cluster_id != c->args.self->cluster_id ||
        peers_has(c->args.peers, h->from) ||
        (h->to != c->args.self->member_id && (known == NULL || !known->removed)))
        return 0;
    if (peer_hello_decode(body, &hello) != 0)
        return -EBADMSG;
    url_list_split(hello.peer_urls, &urls);
    /* A member that was away when it was removed is dialled once more, to be sent the list. */
    if (urls.count != 0 && known != NULL && known->removed)
        dial_briefly(c, h->from, &urls);
    else if (urls.count != 0 && peers_set(c->args.peers, h->from, &urls) == 0)
        log_info("learned of member %016" PRIx64 " from its own message", h->from);
    url_list_fini(&urls);
    return 0;
}

/* The schemes of one address differ while a cluster is being secured. */
static bool has_address(const struct url_list *urls, const char *url)
{
    for (size_t i = 0; i < urls->count; i++)
        if (strcmp(strchrnul(urls->items[i], ':'), strchrnul(url, ':')) == 0)
            return true;
    return false;
}

void contacts_find_leader(struct contacts *c, uint64_t leader, struct bytes hello_body)
{
    const struct raftd_member *m = raftd_members_find(c->args.members, leader);
    CLEANUP(url_list_fini) struct url_list said = {0}, all = {0};
    const struct url_list *listed;
    struct peer_hello hello;

    if (!wanted(c, leader) || peer_hello_decode(hello_body, &hello) != 0)
        return;
    listed = urls_of(c, m);
    for (size_t i = 0; i < listed->count; i++)
        url_list_add(&all, bytes_str(listed->items[i]));
    url_list_split(hello.peer_urls, &said);
    for (size_t i = 0; i < said.count; i++)
        if (!has_address(listed, said.items[i]))
            url_list_add(&all, bytes_str(said.items[i]));
    if (all.count > listed->count)
        set_peer(c, leader, &all);
}

/* ---- sending the list ---- */

/* Without a cluster ID, the answer means "not known yet". */
static void tell_members(struct contacts *c, uint64_t id, enum peer_lane lane, bool has_empty_log)
{
    CLEANUP(buf_fini) struct buf list = BUF_INIT;
    struct peer_members answer = {0};
    struct buf *b;

    if (c->args.members->count != 0 || has_empty_log) {
        answer.cluster_id = c->args.self->cluster_id;
        raftd_members_encode(c->args.members, &list);
        answer.members = buf_bytes(&list);
    }
    b = peers_begin(c->args.peers, id, lane, PEER_MEMBERS);
    if (b == NULL)
        return; /* The peer asks again. */
    peer_members_encode(b, &answer);
    peers_end(c->args.peers);
}

/* Returns the id of the member with one of these URLs, or else of a guest that is dialled there. */
static uint64_t find_asker(struct contacts *c, const struct url_list *urls)
{
    uint64_t id;

    for (size_t i = 0; i < c->args.members->count; i++) {
        const struct raftd_member *m = &c->args.members->list[i];

        for (size_t a = 0; a < m->peer_urls.count && !m->removed; a++) {
            for (size_t b = 0; b < urls->count; b++) {
                if (strcmp(m->peer_urls.items[a], urls->items[b]) == 0)
                    return m->id;
            }
        }
    }
    for (size_t i = 0; i < c->args.first->count; i++) {
        const struct boot_member *listed = &c->args.first->list[i];
        const struct raftd_member *m = raftd_members_find(c->args.members, listed->id);

        if (listed->id != 0 && url_list_eq(&listed->urls, urls) && (m == NULL || !m->removed))
            return listed->id;
    }
    id = member_id_derive((const char *const *)urls->items, urls->count, "guest", NULL);
    if (!peers_has(c->args.peers, id) && drop_later(c, id, GUEST_MS))
        peers_set(c->args.peers, id, urls);
    return id;
}

uint64_t contacts_on_query(struct contacts *c, const struct url_list *urls, bool has_empty_log)
{
    uint64_t id = find_asker(c, urls);

    if (id != c->args.self->member_id)
        tell_members(c, id, PEER_LANE_MAIN, has_empty_log);
    return id;
}

bool contacts_tell_removed(struct contacts *c, uint64_t id)
{
    const struct raftd_member *m = raftd_members_find(c->args.members, id);

    if (m == NULL || !m->removed || !peers_is_up(c->args.peers, id))
        return false;
    /* The notice ends the member, so it follows the entries that its clients may be waiting for. */
    tell_members(c, id, PEER_LANE_ENTRIES, false);
    return true;
}

void contacts_tick(struct contacts *c)
{
    uint64_t now = self_now_ms(c->args.self);

    if (now >= c->places_due_ms) {
        c->places_due_ms = now + PLACES_MS;
        if (read_places(c) && c->args.members->count != 0 && !c->args.self->stopping)
            contacts_sync(c);
    }
    for (size_t i = 0; i < c->leaving_count;) {
        uint64_t id = c->leaving[i].id;

        if (now < c->leaving[i].at_ms) {
            i++;
            continue;
        }
        if (!c->leaving[i].told && contacts_tell_removed(c, id)) {
            c->leaving[i].told = true;
            c->leaving[i++].at_ms = deadline_after(c, TOLD_MS);
            continue;
        }
        c->leaving[i] = c->leaving[--c->leaving_count];
        peers_remove(c->args.peers, id);
    }
}
