/* Explains a paused or unfinished way back in `status` and `doctor`. */
#include "admin/adopt/return_describe.h"

#include "admin/adopt/members.h"
#include "admin/adopt/return_job.h"
#include "admin/adopt/steps.h"
#include "lib/util/xmalloc.h"

char *return_describe_outage(const char *socket)
{
    CLEANUP(adoption_fini) struct adoption a = {0};
    CLEANUP(vote_fini) struct vote vote = {.socket = socket};
    CLEANUP(admin_settings_fini) struct admin_settings settings = {0};
    CLEANUP(adopt_members_fini) struct adopt_members foreign = {0};
    CLEANUP(freep) char *why = NULL;

    /* The record outlasts a move to another cluster. */
    if (!adoption_peek(&a) || admin_settings_try(NULL, &settings, &why) < 0 ||
        settings.is_managed || !vote_read(&vote))
        return NULL;
    if (vote_has_any(&vote, FREEZE_FINAL))
        return xstrdup(RETURN_TOO_LATE);
    if (!adopt_has_leader(socket))
        foreign = adopt_members_in(&a, MEMBER_FOREIGN);
    if (foreign.count > 0 || !vote_has_any(&vote, FREEZE_FROZEN))
        return adopt_members_advise(&foreign);
    return xstrdup("writes are paused for the way back to etcd, and `conclave adopt` cancels it");
}

/* The members whose hosts are not ready although this one is, or ""; free(). */
static char *list_awaited(const char *socket)
{
    CLEANUP(vote_fini) struct vote vote = {.socket = socket};
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct etcd_members members = {0};
    struct texts awaited = {0};

    if (vote_read(&vote) && vote_has_own(&vote, FREEZE_READY))
        members = vote_list_members(&vote, &pool);
    for (size_t i = 0; i < members.count; i++)
        if (!vote_has(&vote, FREEZE_READY, members.items[i].id))
            texts_add(&pool, &awaited, members.items[i].name);
    return texts_describe(&awaited);
}

char *return_describe_next(const struct adoption *a, const char *socket)
{
    const char *next = adoption_next_command(a);
    CLEANUP(freep)
    char *names = a->way_back.has_begun && !a->way_back.is_canceling ? list_awaited(socket) : NULL;

    if (names != NULL && *names != '\0')
        return xasprintf("%s. This host is ready, and waits for %s: run " RETURN_COMMAND " there",
                         next, names);
    return next != NULL ? xstrdup(next) : NULL;
}
