/* See removal.h. */
#include "admin/cluster/removal.h"

#include "admin/cli/output.h"
#include "admin/cluster/cluster.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

enum { NAMES_SHOWN = 10, OVERVIEW_MS = 5000 };

/* `former` has those of the names that belong to other hosts now, or is NULL. */
static void put_names(struct buf *b, const char *before, const struct texts *names,
                      const struct texts *former)
{
    for (size_t i = 0; i < MIN(names->count, (size_t)NAMES_SHOWN); i++)
        buf_appendf(b, "%s%s%s", i == 0 ? before : ", ",
                    former != NULL && texts_have(former, names->items[i]) ? "the former " : "",
                    names->items[i]);
    if (names->count > NAMES_SHOWN)
        buf_appendf(b, " and %zu more in conclave status -w json", names->count - NAMES_SHOWN);
}

char *removal_describe(const struct removal *removal)
{
    struct buf b = BUF_INIT;

    if (removal->state != REMOVAL_INCOMPLETE)
        return NULL;
    buf_appendf(&b, "the removal");
    put_names(&b, " of ", removal->members.count > 0 ? &removal->members : &removal->unrevoked,
              &removal->succeeded);
    buf_appendf(&b, " is incomplete");
    put_names(&b, "; not revoked yet, and so trusted by all: ", &removal->unrevoked, NULL);
    put_names(&b, "; hosts that have not confirmed it, and may still trust that member: ",
              &removal->hosts, NULL);
    put_names(&b, "; clients that trust that member by the old ca.pem: ", &removal->clients, NULL);
    if (removal->is_ca_trusted)
        buf_appendf(&b, "; the old CA stays trusted until its rotation ends");
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}

/* No command is spelled out, because each is right only under its condition. */
char *removal_advise(const struct removal *removal)
{
    struct buf b = BUF_INIT;

    if (removal->state != REMOVAL_INCOMPLETE)
        return NULL;
    buf_appendf(
        &b,
        "A removed member can pose as the cluster to whoever still trusts it, so keep it off, unless it has joined again with a new key.");
    if (removal->unrevoked.count > 0)
        buf_appendf(&b, " Unless its host is leaving or joining again, revoke it now with conclave "
                        "remove.");
    if (removal->hosts.count > 0)
        buf_appendf(&b, " A host confirms within seconds if it reaches a member; bring the others "
                        "back, or take them out with conclave remove and keep them off too.");
    if (removal->clients.count > 0)
        buf_appendf(&b, " Give each client a new certificate and the new ca.pem with conclave cert "
                        "issue, or revoke it.");
    if (removal->is_ca_trusted)
        buf_appendf(&b, removal->clients.count > 0
                            ? " Then drop the old CA with conclave ca rotate --finish."
                            : " The rotation ends by itself once all hosts have confirmed.");
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}

void removal_warn(const struct removal *removal)
{
    CLEANUP(freep) char *text = removal_describe(removal), *advice = removal_advise(removal);

    if (text != NULL)
        admin_warn("%s. %s Until it is complete, conclave status reports it.", text, advice);
}

void removal_ask_and_warn(const char *trust_dir)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct overview overview;
    struct trust_error e;

    if (cluster_try_overview(trust_dir, OVERVIEW_MS, &pool, &overview, &e) < 0)
        admin_warn("cannot tell whether a member's removal is incomplete; see conclave status: %s",
                   e.text);
    removal_warn(&overview.removal);
}

void removal_ask_and_mention(const char *trust_dir)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct overview o;
    struct trust_error e;

    if (cluster_try_overview(trust_dir, OVERVIEW_MS, &pool, &o, &e) < 0 ||
        o.removal.unrevoked.count + o.removal.hosts.count + o.removal.clients.count > 0)
        admin_warn(
            "some hosts or clients may still trust the former members. Running hosts follow "
            "by themselves; in a minute, conclave status says whether anything is left to do.");
}
