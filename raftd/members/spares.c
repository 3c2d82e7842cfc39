/* The list of spares and their offers; spares.h has the contract. */
#include "raftd/members/spares.h"

#include <stdlib.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"
#include "raftd/members/table.h"

/* Returns NULL if the URLs are invalid. */
static char *normalize(struct bytes peer_urls)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};
    CLEANUP(freep) char *why = NULL;

    return url_list_parse(peer_urls, &urls, &why) == 0 ? url_list_join(&urls) : NULL;
}

const struct spare *spares_offer(struct spares *s, struct bytes peer_urls, uint64_t now_ms)
{
    CLEANUP(freep) char *text = normalize(peer_urls);

    if (text == NULL)
        return NULL;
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

void spares_withdraw(struct spares *s, struct bytes peer_urls)
{
    CLEANUP(freep) char *text = normalize(peer_urls);

    for (size_t i = 0; i < s->count && text != NULL; i++) {
        if (strcmp(s->list[i].peer_urls, text) == 0) {
            free(s->list[i].peer_urls);
            memmove(&s->list[i], &s->list[i + 1], (--s->count - i) * sizeof(*s->list));
            return;
        }
    }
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
