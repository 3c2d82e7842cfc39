/* Decodes the reports that conclave-archive prints for list, fetch and prune. */
#include "admin/json/archive_messages.h"

static struct archive_timeline decode_timeline(struct arena *pool, const json_t *json)
{
    const json_t *backups = json_object_get(json, "backups");
    size_t count = json_array_size(backups);

    return (struct archive_timeline){
        .id = decode_text(pool, json, "id"),
        .cluster_id = decode_text(pool, json, "cluster_id"),
        .ca = decode_text(pool, json, "ca"),
        .has_ca_copy = field_flag(json, "has_authority"),
        .backup_count = count,
        .is_last_backup_encrypted =
            count > 0 && field_flag(json_array_get(backups, count - 1), "encrypted"),
    };
}

static struct archive_timelines decode_timelines(struct arena *pool, const json_t *json)
{
    struct archive_timelines list;

    DECODE_ARRAY(pool, json_object_get(json, "timelines"), list.items, list.count, decode_timeline);
    return list;
}

struct archive_listing archive_listing_decode(struct arena *pool, const json_t *json)
{
    return (struct archive_listing){.timelines = decode_timelines(pool, json),
                                    .written_ms = field_number(json, "written_ms")};
}

struct archive_fetch archive_fetch_decode(struct arena *pool, const json_t *json)
{
    return (struct archive_fetch){
        .timeline = decode_text(pool, json, "timeline"),
        .cluster_id = decode_text(pool, json, "cluster_id"),
        .ca = decode_text(pool, json, "ca"),
        .revision = field_number(json, "revision"),
        .time_ms = field_number(json, "time_ms"),
        .to_ms = field_number(json, "to_ms"),
        .lease_index = field_number(json, "lease_index"),
        .end_ms = field_number(json, "end_ms"),
        .top_revision = field_number(json, "top_revision"),
        .has_auth = field_flag(json, "auth_enabled"),
        .has_later_users = field_flag(json, "users_changed"),
        .follows_accident = field_flag(json, "follows_accident"),
        .has_ca_copy = field_flag(json, "authority"),
        .is_ca_lost = field_flag(json, "ca_lost"),
        .location = decode_text(pool, json, "location"),
        .own_recipients = decode_texts(pool, json, "own_recipients"),
        .timelines = decode_timelines(pool, json),
        .verbatim = decode_verbatim(pool, json),
    };
}

struct archive_prune archive_prune_decode(struct arena *pool, const json_t *json)
{
    return (struct archive_prune){
        .timeline = decode_text(pool, json, "timeline"),
        .extent = decode_text(pool, json, "extent"),
        .backups = field_number(json, "backups"),
        .objects = field_number(json, "objects"),
        .bytes = field_number(json, "bytes"),
        .may_lose_ca = field_flag(json, "may_lose_ca"),
        .may_be_idle = field_flag(json, "may_be_idle"),
        .verbatim = decode_verbatim(pool, json),
    };
}
