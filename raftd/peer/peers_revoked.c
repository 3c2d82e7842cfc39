/*
 * Passes revoked keys from member to member, so that one whose trustd is stopped or cut off refuses
 * them too. README.md says why that is enough.
 *
 * The set is that of the TLS contexts: the keys of this host's trust directory, and those that other
 * members have sent, which are kept in the run directory for gatewayd, and copied to member/revoked-keys
 * for the next start. Only a leader passes the latter on.
 */
#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/tls/tls_relay.h"
#include "lib/util/xmalloc.h"
#include "raftd/file_saver.h"
#include "raftd/peer/peers_internal.h"

static void send_keys(struct lane *l, struct bytes keys)
{
    size_t start;

    assert(l->peers->current == NULL);
    if (keys.len == 0)
        return;
    /* Unlike other frames, this one is never dropped for a full queue. */
    start = peer_frame_begin(&l->out, PEER_REVOKED);
    buf_append_bytes(&l->out, keys);
    peer_frame_end(&l->out, start);
    loop_hook_arm(l->peers->flush);
}

static void send_news(struct peers *p, struct bytes keys)
{
    for (size_t i = 0; i < p->count; i++) {
        for (int k = 0; k < PEER_LANE_COUNT; k++) {
            if (p->list[i]->lanes[k].has_revoked_keys)
                send_keys(&p->list[i]->lanes[k], keys);
        }
    }
}

/* Both contexts come first: they close the connections of the new keys, so that no member is sent
 * its own. */
static void catch_up(struct peers *p)
{
    CLEANUP(buf_fini) struct buf news = BUF_INIT, hidden = BUF_INIT, all = BUF_INIT;
    struct bytes own;

    tls_context_check_revoked(p->tls.server);
    tls_context_check_revoked(p->tls.client);
    if (tls_context_revoked_version(p->tls.server) == p->revoked_version)
        return;
    p->revoked_version = tls_context_revoked_version(p->tls.server);
    own = tls_context_own_revoked_keys(p->tls.server);
    tls_keys_subtract(buf_bytes(&p->withheld_keys), own, &hidden);
    tls_keys_subtract(p->passes_relayed_keys ? tls_context_revoked_keys(p->tls.server) : own,
                      buf_bytes(&hidden), &all);
    tls_keys_subtract(buf_bytes(&all), buf_bytes(&p->revoked_keys), &news);
    buf_clear(&p->revoked_keys);
    buf_append_bytes(&p->revoked_keys, buf_bytes(&all));
    send_news(p, buf_bytes(&news));
}

static bool relays(const struct peers *p)
{
    return peers_are_managed(p) && p->tls.server != NULL;
}

static void save_copy(struct peers *p)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (p->revoked_copy == NULL)
        p->revoked_copy = file_saver_new(p->loop, p->member_dir, DATA_REVOKED, true);
    tls_context_print_relayed(p->tls.server, &text);
    file_saver_write(p->revoked_copy, buf_bytes(&text));
}

void peers_revoked_start(struct peers *p)
{
    CLEANUP(freep) char *path = NULL, *error = NULL;
    CLEANUP(buf_fini) struct buf relayed = BUF_INIT;
    int r;

    if (!relays(p))
        return;
    path = xasprintf("%s/" DATA_REVOKED, p->member_dir);
    r = tls_context_add_revoked_file(p->tls.server, path, &error);
    if (r < 0 && r != -ENOENT)
        log_error("%s; the other members will send their revoked keys again", error);
    /* The run directory may be ahead, if raftd alone has restarted. */
    tls_context_print_relayed(p->tls.server, &relayed);
    if (relayed.len > 0)
        save_copy(p);
}

void peers_revoked_check(struct peers *p)
{
    if (p->revoked_copy != NULL)
        file_saver_retry(p->revoked_copy);
}

void peers_revoked_stop(struct peers *p)
{
    file_saver_free(TAKE(p->revoked_copy));
}

/* Once in a turn is enough, because the turn's input had arrived when it began. */
static void catch_up_once(struct peers *p)
{
    if (p->revoked_keys_checked)
        return;
    p->revoked_keys_checked = true;
    loop_hook_arm(p->flush);
    catch_up(p);
}

void peers_revoked_before_frame(struct lane *l, enum peer_type type)
{
    struct peers *p = l->peers;

    if (!relays(p))
        return;
    catch_up_once(p);
    /* Only members of this cluster are sent these, and only after the log claim. */
    if ((type != PEER_RAFT && type != PEER_SNAP_META) || l->has_revoked_keys ||
        !l->peer->knows_revoked)
        return;
    l->has_revoked_keys = true;
    send_keys(l, buf_bytes(&p->revoked_keys));
}

int peers_revoked_take(struct peers *p, uint64_t from, struct bytes keys, struct buf *ret_withheld)
{
    CLEANUP(buf_fini) struct buf news = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    int added;

    if (!relays(p))
        return 0;
    if (ret_withheld != NULL) {
        tls_keys_subtract(keys, tls_context_revoked_keys(p->tls.server), &news);
        tls_keys_add(&p->withheld_keys, buf_bytes(&news));
        tls_keys_add(ret_withheld, buf_bytes(&news));
    }
    added = tls_context_add_revoked(p->tls.server, keys, &error);
    if (added < 0 && !p->revoked_keys_failed)
        log_error("cannot keep the revoked keys that member %016" PRIx64
                  " sent, and so cannot follow it: %s",
                  from, error);
    p->revoked_keys_failed = added < 0;
    if (added <= 0)
        return added;
    log_info("member %016" PRIx64 " reports %d revoked %s that this host's trust directory lacks",
             from, added, added == 1 ? "key" : "keys");
    save_copy(p);
    catch_up(p);
    return 0;
}

void peers_revoked_pass(struct peers *p, struct bytes sorted)
{
    struct buf rest = BUF_INIT;

    tls_keys_subtract(buf_bytes(&p->withheld_keys), sorted, &rest);
    buf_fini(&p->withheld_keys);
    p->withheld_keys = rest;
    p->revoked_version = 0;
    catch_up(p);
}

void peers_revoked_lead(struct peers *p, bool leads)
{
    if (!relays(p) || p->passes_relayed_keys == leads)
        return;
    p->passes_relayed_keys = leads;
    p->revoked_version = 0;
    catch_up(p);
}

int peers_revoked_keep(struct peers *p, struct bytes sorted)
{
    CLEANUP(freep) char *error = NULL;
    int dropped = relays(p) ? tls_context_keep_relayed(p->tls.server, sorted, &error) : 0;

    if (dropped < 0 && !p->revoked_keys_failed)
        log_error("cannot drop the revoked keys that the remaining members lack: %s", error);
    p->revoked_keys_failed = dropped < 0;
    if (dropped <= 0)
        return dropped;
    log_warn("dropped %d revoked %s that the remaining members do not confirm", dropped,
             dropped == 1 ? "key" : "keys");
    save_copy(p);
    catch_up(p);
    return 0;
}

bool peers_key_is_revoked(struct peers *p, uint64_t key_tag)
{
    if (key_tag == 0 || !relays(p))
        return false;
    catch_up_once(p);
    return tls_context_has_revoked(p->tls.server, key_tag);
}

bool peers_knows_revoked(const struct peers *p, uint64_t id)
{
    return peers_is_up(p, id) && peers_find(p, id)->knows_revoked;
}
