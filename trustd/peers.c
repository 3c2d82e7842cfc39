/* The map of observations: a sorted array, because hosts are added rarely and looked up often. */
#include "trustd/peers.h"

#include <stdlib.h>
#include <string.h>
#include "lib/util/xmalloc.h"

/* Returns whether the map has `id`. *ret is its index, or where it belongs. */
static bool find(const struct peer_map *map, const char *id, size_t *ret)
{
    size_t low = 0, high = map->count;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (strcmp(map->entries[middle]->id, id) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    *ret = low;
    return low < map->count && strcmp(map->entries[low]->id, id) == 0;
}

const struct peer_observation *peers_get(const struct peer_map *map, const char *id)
{
    static const struct peer_observation empty;
    size_t at;

    return find(map, id, &at) ? map->entries[at] : &empty;
}

struct peer_observation *peers_edit(struct peer_map *map, const char *id)
{
    size_t at;

    if (find(map, id, &at))
        return map->entries[at];
    map->entries = xrealloc(map->entries, (map->count + 1) * sizeof(*map->entries));
    memmove(map->entries + at + 1, map->entries + at, (map->count - at) * sizeof(*map->entries));
    map->count++;
    map->entries[at] = xcalloc(1, sizeof(**map->entries));
    map->entries[at]->id = xstrdup(id);
    return map->entries[at];
}

void peer_set_introduction(struct peer_observation *peer, const struct introduction *introduction)
{
    struct introduction *old = TAKE(peer->introduction);

    if (introduction != NULL) {
        peer->introduction = xmalloc(sizeof(*peer->introduction));
        *peer->introduction = *introduction;
        json_incref(introduction->json);
    }
    if (old != NULL)
        json_decref(old->json);
    free(old);
}

static void peer_free(struct peer_observation *peer)
{
    peer_set_introduction(peer, NULL);
    free(peer->successor);
    free(peer->sightings);
    free(peer->id);
    free(peer);
}

static bool is_empty(const struct peer_observation *p)
{
    return !p->is_unlisted && !p->is_revoked_in_raft && p->unknown_ca_since_ms == 0 &&
           p->introduction == NULL && p->refreshed_ms == 0 && p->roll_call.began_ms == 0 &&
           !p->has_taken_over && p->notice_ms == 0 && !p->survives && p->successor == NULL &&
           p->sightings == NULL;
}

void peers_prune(struct peer_map *map)
{
    size_t kept = 0;

    for (size_t i = 0; i < map->count; i++) {
        if (is_empty(map->entries[i]))
            peer_free(map->entries[i]);
        else
            map->entries[kept++] = map->entries[i];
    }
    map->count = kept;
}

void peers_fini(struct peer_map *map)
{
    for (size_t i = 0; i < map->count; i++)
        peer_free(map->entries[i]);
    free(map->entries);
    *map = (struct peer_map){0};
}
