#include "gatewayd/status/debug_vars.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>
#include "gatewayd/gatewayd.h"
#include "lib/server/request.h"
#include "gatewayd/backend/probe.h"
#include "lib/conf/settings_mask.h"
#include "lib/conf/settings_table.h"
#include "lib/json/json_string.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/text/mask.h"
#include "lib/util/xmalloc.h"

enum { RAFTD_WAIT_MS = 1000 };

static void free_probe(struct probe *p)
{
    free(p);
}

/* With authentication, the member list needs a login, and this page has none. */
static bool hides_members(const struct gatewayd *gw, const char *name)
{
    return !backend_auth_is_off(gw->backend) && !gw->conf->auth_open_cluster_info &&
           (strcmp(name, "initial-cluster") == 0 || strcmp(name, "cluster-members") == 0 ||
            strcmp(name, "cluster-spares") == 0);
}

/* Returns the word without secrets. *flag is the setting whose value the next word is, or NULL. */
static char *mask_word(const struct gatewayd *gw, const char *word, const struct setting_def **flag)
{
    const struct setting_def *owner = TAKE(*flag);
    size_t dashes = strspn(word, "-"), len = strcspn(word, "=");
    CLEANUP(freep) char *name = xstrndup(word + dashes, len - dashes);
    int id = dashes > 0 ? settings_find(name) : -1;

    if (owner != NULL)
        return hides_members(gw, owner->name) ? xstrdup(MASK)
                                              : settings_mask_value(owner->name, word);
    if (word[len] == '=' && hides_members(gw, name))
        return xasprintf("%.*s=" MASK, (int)len, word);
    if (id >= 0 && word[len] == '\0' && setting_defs[id].type != SETTING_BOOL &&
        setting_defs[id].type != SETTING_ANY)
        *flag = &setting_defs[id];
    return settings_mask_word(word);
}

/* The supervisor's: it is the one that was started with the member's settings. */
static void put_command_line(const struct gatewayd *gw, struct buf *b)
{
    CLEANUP(freep) char *path = xasprintf("/proc/%d/cmdline", (int)getppid());
    FILE *f = fopen(path, "re");
    const struct setting_def *flag = NULL;
    char *word = NULL;
    size_t cap = 0;
    ssize_t len;

    buf_appendf(b, "\"cmdline\": [");
    for (const char *comma = ""; f != NULL && (len = getdelim(&word, &cap, '\0', f)) > 0;
         comma = ",") {
        CLEANUP(freep) char *shown = mask_word(gw, word, &flag);

        buf_appendf(b, "%s", comma);
        json_put_string(b, bytes_str(shown));
    }
    buf_appendf(b, "]");
    free(word);
    if (f != NULL)
        fclose(f);
}

static void put_raft(struct buf *b, const struct proto_raft_status *raft)
{
    static const char *const states[] = {[PROTO_RAFT_FOLLOWER] = "StateFollower",
                                         [PROTO_RAFT_PRE_CANDIDATE] = "StatePreCandidate",
                                         [PROTO_RAFT_CANDIDATE] = "StateCandidate",
                                         [PROTO_RAFT_LEADER] = "StateLeader"};

    buf_appendf(b,
                "\"raft.status\": {\"id\":\"%" PRIx64 "\",\"term\":%" PRIu64 ",\"commit\":%" PRIu64
                ",\"lead\":\"%" PRIx64 "\",\"raftState\":\"%s\",\"applied\":%" PRIu64 "}",
                raft->member_id, raft->term, raft->commit_index, raft->leader_id,
                states[raft->state], raft->applied_index);
}

static void on_raft(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes)
{
    struct probe *p = CONTAINER_OF(backend, struct probe, backend);
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct proto_raft_status raft;
    struct rlimit limit = {0};

    getrlimit(RLIMIT_NOFILE, &limit);
    buf_appendf(&b, "{\n");
    put_command_line(p->gw, &b);
    buf_appendf(&b, ",\n\"file_descriptor_limit\": %" PRIu64, (uint64_t)limit.rlim_cur);
    if (outcome == OUT_OK && proto_raft_status_decode(part, &raft) == 0) {
        buf_appendf(&b, ",\n");
        put_raft(&b, &raft);
    }
    buf_appendf(&b, "\n}\n");
    server_respond(p->req, 200, "application/json; charset=utf-8", buf_bytes(&b));
}

void debug_vars_serve(struct gatewayd *gw, struct http_req *req)
{
    struct probe *p = xcalloc(1, sizeof(*p));

    probe_begin(p, gw, req, free_probe);
    p->backend.done = on_raft;
    p->backend.deadline_ns = loop_now_ns(gw->loop) + RAFTD_WAIT_MS * UINT64_C(1000000);
    backend_raft_status(gw->backend, &p->backend);
}
