/* Compares the kind of a payload with the abilities that a peer's header announced. */
#include "raftd/members/abilities.h"

#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/datadir/format.h"
#include "lib/log/log.h"
#include "lib/proto/entry.h"
#include "raftd/core/raft.h"
#include "raftd/peer/peer_msg.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"

uint32_t abilities_needed(struct bytes payload)
{
    switch (proto_payload_kind(payload)) {
    case PROTO_KIND_V2_BEGIN:
    case PROTO_KIND_V2_WRITE:
    case PROTO_KIND_V2_AUTH:
    case PROTO_KIND_V2_EXPIRE:
        return PEER_HEADER_KNOWS_V2;
    case PROTO_KIND_LEASE_GRANT_RESERVED:
        return PEER_HEADER_KNOWS_RESERVED_LEASES;
    case PROTO_KIND_RECOVERY:
        return PEER_HEADER_KNOWS_RECOVERY;
    default:
        return 0;
    }
}

bool abilities_may_send(struct peers *peers, const struct raft_msg *m)
{
    for (uint32_t i = 0; m->type == RAFT_MSG_APPEND && i < m->entry_count; i++) {
        uint32_t ability = abilities_needed(raft_entry_bytes(m->entries[i]));

        if (ability != 0 && peers_lacks(peers, m->to, ability)) {
            peers_require(peers, ability);
            return false;
        }
    }
    return true;
}

void abilities_raise_format(const struct raftd_self *self, uint32_t ability)
{
    unsigned int format = ability == PEER_HEADER_KNOWS_RECOVERY ? DATADIR_FORMAT_RECOVERY
                          : ability == PEER_HEADER_KNOWS_RESERVED_LEASES
                              ? DATADIR_FORMAT_RESERVED_LEASES
                              : 0;
    const char *dir = self->conf->data_dir;
    int r;

    if (format == 0 || datadir_format_read(dir) >= format)
        return;
    r = datadir_format_write(dir, format);
    if (r < 0)
        daemon_fatal(self->daemon, "cannot raise the format of %s: %s", dir, strerror(-r));
    if (format == DATADIR_FORMAT_RECOVERY)
        log_info(
            "the cluster was restored or rescued, so releases up to 0.4.0 can no longer open %s",
            dir);
    else
        log_warn(
            "a lease has an ID that releases up to 0.3.0 reserve for the v2 API, so they can no "
            "longer open %s",
            dir);
}
