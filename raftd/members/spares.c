/* The list of spares and their offers; spares.h has the contract. */
#include "raftd/members/spares.h"

#include <stdlib.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/url.h"
#include "lib/util/xmalloc.h"
#include "raftd/members/table.h"

const struct spare *spares_offer(struct spares *s, struct bytes peer_urls, uint64_t now_ms)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};
    CLEANUP(freep) char *why = NULL;
    CLEANUP(freep) char *text = NULL;

    if (url_list_parse(peer_urls, &urls, &why) != 0)
        return NULL;
    text = url_list_join(&urls);
    for (size_t i = 0; i < s->count; i++) {
        if (strcmp(s->list[i].peer_urls, text) == 0) {
            s->list[i].offered_ms = now_ms;
            return NULL;
        }
    }
    if (s->count == SPARES_MAX)
        return NULL;
    s->list[s->count] = (struct spare){.peer_urls = TAKE(text), .offered_ms = now_ms};
    return &s->list[s->count++];
}

void spares_expire(struct spares *s, uint64_t now_ms)
{
    size_t kept = 0;

    for (size_t i = 0; i < s->count; i++) {
        if (now_ms - s->list[i].offered_ms < SPARES_OFFER_MS)
            s->list[kept++] = s->list[i];
        else
            free(s->list[i].peer_urls);
    }
    s->count = kept;
}

size_t spares_usable(const struct spares *s, const struct raftd_members *members,
                     const struct spare *ret[SPARES_MAX])
{
    size_t count = 0;

    for (size_t i = 0; i < s->count; i++)
        if (raftd_members_urls_are_free(members, bytes_str(s->list[i].peer_urls)))
            ret[count++] = &s->list[i];
    return count;
}

void spares_fini(struct spares *s)
{
    while (s->count > 0)
        free(s->list[--s->count].peer_urls);
}
