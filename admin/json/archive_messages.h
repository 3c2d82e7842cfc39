/* What the subcommands of conclave-archive print as JSON. Each decoder accepts NULL, and then returns
 * an empty report. Cluster IDs and CA IDs stay hexadecimal texts, and are "" if they are unknown. */
#ifndef CONCLAVE_ADMIN_JSON_ARCHIVE_MESSAGES_H
#define CONCLAVE_ADMIN_JSON_ARCHIVE_MESSAGES_H

#include "admin/json/decode.h"

struct archive_timeline {
    const char *id, *cluster_id, *ca;
    bool has_ca_copy;
    size_t backup_count;
    bool is_last_backup_encrypted;
};

struct archive_timelines {
    struct archive_timeline *items;
    size_t count;
};

/* `list` */
struct archive_listing {
    struct archive_timelines timelines;
    int64_t written_ms; /* When any cluster last wrote to the location. */
};

/* `fetch` */
struct archive_fetch {
    const char *timeline, *cluster_id, *ca;
    int64_t revision, time_ms;      /* of the fetched state */
    int64_t to_ms, lease_index;     /* With `revision`, they name that state for another fetch. */
    int64_t end_ms;                 /* of the timeline */
    int64_t top_revision;           /* of the whole location */
    bool has_auth, has_later_users; /* at the end of the timeline */
    bool follows_accident; /* An earlier timeline was wiped or rolled back, and none was chosen. */
    bool has_ca_copy;      /* The stored CA was written to a file. */
    bool is_ca_lost;
    const char *location;        /* With a CA: the given one, without the name of a backup. */
    struct texts own_recipients; /* Those in the CA's settings that match the identity. */
    struct archive_timelines timelines; /* All that the location has. */
    const char *verbatim;               /* NULL if the report is empty. */
};

/* `prune` */
struct archive_prune {
    const char *timeline; /* "" if it is gone already */
    const char *extent;   /* What can be restored from it, for people, or "". */
    int64_t backups, objects, bytes;
    bool may_lose_ca;
    bool may_be_idle; /* Its cluster may still run, although it has written nothing lately. */
    const char *verbatim;
};

struct archive_listing archive_listing_decode(struct arena *pool, const json_t *json);
struct archive_fetch archive_fetch_decode(struct arena *pool, const json_t *json);
struct archive_prune archive_prune_decode(struct arena *pool, const json_t *json);

#endif
