/* Opens a link's socket in the run directory, and writes raftd's HELLO. */
#include "raftd/links/link.h"

#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/ipc/ipc.h"
#include "lib/proto/messages.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/self.h"

struct ipc_link *link_listen(const struct raftd_self *self, const char *socket,
                             const struct ipc_link_args *args)
{
    CLEANUP(freep) char *url =
        xasprintf("ipc://%s/%s", daemon_common(self->daemon)->run_dir, socket);
    struct ipc_link_args all = *args;
    struct ipc_link *link;
    int e;

    all.loop = self->loop;
    all.listen = true;
    all.url = url;
    e = ipc_link_start(&all, &link);
    if (e != 0)
        daemon_fatal(self->daemon, "%s: %s", url, strerror(-e));
    return link;
}

void link_fill_hello(const struct raftd_self *self, struct buf *body)
{
    struct proto_hello h = {.daemon = PROTO_DAEMON_RAFTD,
                            .generation = self->generation,
                            .cluster_id = self->cluster_id,
                            .member_id = self->member_id};

    proto_hello_encode(body, &h);
}
