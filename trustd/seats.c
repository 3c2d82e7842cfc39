/*
 * Which Raft member each keeper is, and why that member has gone. Of a removed member, Raft keeps only
 * the ID, so the registry notes it while the keeper votes.
 */
#include <time.h>
#include "trustd/trustd.h"

/* Covers the time until a majority acts on the removal, and a difference between the clocks. */
enum { KEEP_KEY_S = 120 };

void seats_note(struct trustd *t)
{
    const char *id;
    json_t *host;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        const char *member = field_text(cluster_member_of(t, host), "id");

        if (cluster_votes(t, id) &&
            !field_is(registry_get(t->registry, "seats", id), "member", member))
            registry_put(t->registry, "seats", id, json_pack("{ss}", "member", member), time(NULL));
    }
}

/* It needs no majority, because `leave` does not. A keeper that misses it only grants less. */
int seats_keep_key(struct trustd *t, struct request *r)
{
    const json_t *member = cluster_member_of(t, registry_get(t->registry, "hosts", r->caller));
    int64_t now = time(NULL);
    struct sync_result sync;

    if (!cluster_votes(t, r->caller) || strcmp(r->caller, t->self.key_id) == 0 ||
        field_number(registry_get(t->registry, "seats", r->caller), "keeps_key_until") >
            now + KEEP_KEY_S * 3 / 4)
        return 0;
    registry_put(t->registry, "seats", r->caller,
                 json_pack("{ss sI}", "member", field_text(member, "id"), "keeps_key_until",
                           (json_int_t)now + KEEP_KEY_S),
                 now);
    if (sync_save(t, &r->error) < 0)
        return -1;
    return exchange_with_keepers(t, &(struct sync_args){.request = r, .push = true}, &sync,
                                 &r->error);
}

enum departure seats_departure(const struct trustd *t, const char *id, const json_t *view,
                               const struct sync_result *sync)
{
    const json_t *seat = registry_get(t->registry, "seats", id);
    const json_t *host = registry_get(t->registry, "hosts", id);
    const json_t *removed = json_object_get(view, "removed");
    const char *member = field_text(seat, "member");
    json_t *listed;
    size_t i;

    if (!registry_is_keeper(host) || cluster_member_of(t, host) != NULL)
        return DEPARTURE_NONE;
    /* The view may be a moment behind the list. */
    json_array_foreach(json_object_get(view, "members"), i, listed) {
        if (seat != NULL && field_is(listed, "id", member))
            return DEPARTURE_NONE;
    }
    if (field_is(removed, member, "replaced"))
        return DEPARTURE_KEEPS_KEY;
    if (!field_is(removed, member, "requested"))
        return DEPARTURE_UNKNOWN;
    if (field_number(seat, "keeps_key_until") > time(NULL))
        return DEPARTURE_KEEPS_KEY;
    /* A host may have left through a trustd of release 0.3.0, or through none, to keep its proxy. */
    return sync->all_note_seats && json_is_true(registry_setting(t->registry, "secured"))
               ? DEPARTURE_FINAL
               : DEPARTURE_UNKNOWN;
}
